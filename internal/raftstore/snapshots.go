package raftstore

import (
	"errors"
	"io"
	"os"
	"path/filepath"
	"strings"
	"sync"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"

	"incusd/internal/base/collect"
	"incusd/internal/raftstore/raftguard"
)

const (
	// keptSnapshots is how many snapshots stay on the disk.
	keptSnapshots = 2
	// tmpSuffix ends the name of a snapshot that is being written.
	tmpSuffix = ".tmp"
)

// snapshots are the snapshots of one local database. Unlike the library's own store, this one removes a snapshot that could
// not be finished. On a full disk each attempt would otherwise take more of the remaining space.
type snapshots struct {
	*raft.FileSnapshotStore
	dir  string
	last raftguard.NewestSnapshot

	spares *spares
	// diskFull, if set, reports whether new snapshots have to be written into the spares.
	diskFull  func() bool
	readersMu sync.Mutex
	readers   int // of open snapshots
}

// An extent is what compaction needs to know of a snapshot: the index of its last entry, and its size.
type extent struct{ index, bytes uint64 }

// room returns how many bytes of the log are kept beside the snapshot; see compact.go.
func (e extent) room() uint64 { return max(e.bytes, minLogBytes) }

// newestExtent returns the extent of the newest snapshot that was written or read since the start; zero if there was
// none.
func (s *snapshots) newestExtent() extent {
	e := s.last.Get()
	return extent{index: e.Index, bytes: e.Bytes}
}

func snapshotDir(databaseDir string) string { return filepath.Join(databaseDir, "snapshots") }

// openSnapshots opens the snapshots of the local database in dir. It creates their directory if there is none.
func openSnapshots(dir string, logger hclog.Logger) (*snapshots, error) {
	store, err := raft.NewFileSnapshotStoreWithLogger(dir, keptSnapshots, logger)
	if err != nil {
		if cause := tryToWrite(snapshotDir(dir)); cause != nil {
			err = cause
		}
		return nil, diskError("open the snapshots", err)
	}
	return &snapshots{FileSnapshotStore: store, dir: snapshotDir(dir), spares: sparesOf(dir)}, nil
}

// tryToWrite finds out why a directory cannot be written. The library's error has only text, not the system's error.
func tryToWrite(dir string) error {
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return err
	}
	f, err := os.CreateTemp(dir, ".try")
	if err != nil {
		return err
	}
	return errors.Join(f.Close(), os.Remove(f.Name()))
}

// sweep removes the unfinished snapshots that a crash has left. It must not run at the same time as Create.
func (s *snapshots) sweep() error {
	unfinished, err := filepath.Glob(filepath.Join(s.dir, "*"+tmpSuffix))
	for _, path := range unfinished {
		err = errors.Join(err, os.RemoveAll(path))
	}
	return err
}

// Create implements raft.SnapshotStore.
func (s *snapshots) Create(version raft.SnapshotVersion, index, term uint64, conf raft.Configuration,
	confIndex uint64, trans raft.Transport) (raft.SnapshotSink, error) {
	meta := raft.SnapshotMeta{Version: version, Index: index, Term: term, Configuration: conf, ConfigurationIndex: confIndex}
	sink, err := s.createSink(meta, trans)
	if err != nil {
		return nil, err
	}
	return s.last.Track(sink, index, term), nil
}

func (s *snapshots) createSink(meta raft.SnapshotMeta, trans raft.Transport) (raft.SnapshotSink, error) {
	if s.diskFull != nil && s.diskFull() {
		if sink := s.createInSpare(meta); sink != nil {
			return sink, nil
		}
	}
	sink, err := s.FileSnapshotStore.Create(meta.Version, meta.Index, meta.Term, meta.Configuration, meta.ConfigurationIndex, trans)
	if err != nil {
		return nil, err
	}
	return &cleanupSink{SnapshotSink: sink, dir: filepath.Join(s.dir, sink.ID()+tmpSuffix)}, nil
}

// cleanupSink is a snapshot that is being written in the directory dir. The directory is renamed when the snapshot is
// finished.
type cleanupSink struct {
	raft.SnapshotSink
	dir string
}

func (s *cleanupSink) Close() error {
	err := s.SnapshotSink.Close()
	return errors.Join(err, os.RemoveAll(s.dir))
}

func (s *cleanupSink) Cancel() error {
	err := s.SnapshotSink.Cancel()
	return errors.Join(err, os.RemoveAll(s.dir))
}

// newest opens the newest snapshot; nil if there is none.
func (s *snapshots) newest() (*raft.SnapshotMeta, io.ReadCloser, error) {
	list, err := s.List()
	if err != nil {
		return nil, nil, diskError("list the snapshots", err)
	}
	if len(list) == 0 {
		if unreadable := s.finished(); len(unreadable) > 0 {
			return nil, nil, damaged("no snapshot of %s can be read", strings.Join(unreadable, ", "))
		}
		return nil, nil, nil
	}
	meta, rc, err := s.Open(list[0].ID)
	if err != nil {
		return nil, nil, damaged("snapshot %s: %v", list[0].ID, err)
	}
	s.last.Set(raftguard.Extent{Index: meta.Index, Term: meta.Term, Bytes: uint64(meta.Size)})
	return meta, rc, nil
}

// dropBefore removes the snapshots that end before the entry before first. The log begins at first, so they are of no
// use any more. The newest snapshot always stays.
func (s *snapshots) dropBefore(first uint64) error {
	list, err := s.List()
	if err != nil {
		return err
	}
	for _, meta := range list[min(1, len(list)):] {
		if meta.Index+1 < first {
			err = errors.Join(err, os.RemoveAll(filepath.Join(s.dir, meta.ID)))
		}
	}
	return err
}

// finished returns the names of all finished snapshots, readable or not.
func (s *snapshots) finished() []string {
	entries, err := os.ReadDir(s.dir)
	if err != nil {
		return nil
	}
	finished := collect.Filter(entries, func(e os.DirEntry) bool { return e.IsDir() && !strings.HasSuffix(e.Name(), tmpSuffix) })
	return collect.Map(finished, os.DirEntry.Name)
}
