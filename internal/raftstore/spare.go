package raftstore

import (
	"bufio"
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"hash"
	"hash/crc64"
	"io"
	"os"
	"path/filepath"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"incusd/internal/base/durable"
)

// The files of a snapshot, as raft.FileSnapshotStore names them.
const (
	metaFile  = "meta.json"
	stateFile = "state.bin"
	// metaBytes is the space that is allocated to a spare's metaFile.
	metaBytes = 16 << 10
)

// spares are two preallocated snapshot directories. On a full disk a snapshot is written into one of them, and the
// snapshot that it supersedes becomes a spare. Snapshots thus need no new blocks or inodes while the state fits.
type spares struct {
	dirs [2]string
	// mu is held while the spares are allocated, and from the creation of a spareSink until its end.
	mu sync.Mutex
}

func sparesOf(databaseDir string) *spares {
	return &spares{dirs: [2]string{filepath.Join(databaseDir, "spare", "0"), filepath.Join(databaseDir, "spare", "1")}}
}

// allocate prepares both spares for snapshots of size bytes. It does nothing while one is being written.
func (s *spares) allocate(size int64) error {
	if !s.mu.TryLock() {
		return nil
	}
	defer s.mu.Unlock()
	for _, dir := range s.dirs {
		if err := allocateFile(filepath.Join(dir, metaFile), metaBytes); err != nil {
			return err
		}
		if err := allocateFile(filepath.Join(dir, stateFile), size); err != nil {
			return err
		}
	}
	return nil
}

func allocateFile(path string, size int64) error {
	if _, err := durable.Allocate(path, size); !errors.Is(err, os.ErrNotExist) {
		return err
	}
	if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
		return err
	}
	if err := os.WriteFile(path, nil, 0o600); err != nil {
		return err
	}
	_, err := durable.Allocate(path, size)
	return err
}

// largest returns the spare with the most space; "" if there is none.
func (s *spares) largest() (dir string, capacity int64) {
	for _, d := range s.dirs {
		if n, err := durable.Allocate(filepath.Join(d, stateFile), 0); err == nil && n > capacity {
			dir, capacity = d, n
		}
	}
	return dir, capacity
}

// A spareSink overwrites a spare with a snapshot in the format of raft.FileSnapshotStore.
type spareSink struct {
	store    *snapshots
	dir      string
	capacity int64
	meta     raft.SnapshotMeta
	file     *os.File // nil after Close or Cancel
	out      *bufio.Writer
	sum      hash.Hash64
}

// createInSpare returns a sink for a snapshot with that metadata; nil if no spare is available.
func (s *snapshots) createInSpare(meta raft.SnapshotMeta) *spareSink {
	s.spares.mu.Lock()
	dir, capacity := s.spares.largest()
	if dir == "" {
		s.spares.mu.Unlock()
		return nil
	}
	file, err := os.OpenFile(filepath.Join(dir, stateFile), os.O_WRONLY, 0)
	if err != nil {
		s.spares.mu.Unlock()
		return nil
	}
	meta.ID = fmt.Sprintf("%d-%d-%d", meta.Term, meta.Index, time.Now().UnixMilli())
	sum := crc64.New(crc64.MakeTable(crc64.ECMA))
	return &spareSink{
		store: s, dir: dir, capacity: capacity, meta: meta, file: file, out: bufio.NewWriter(io.MultiWriter(file, sum)), sum: sum,
	}
}

func (s *spareSink) ID() string { return s.meta.ID }

func (s *spareSink) Write(p []byte) (int, error) {
	n, err := s.out.Write(p)
	s.meta.Size += int64(n)
	return n, err
}

// Cancel leaves the directory a spare.
func (s *spareSink) Cancel() error {
	if s.file == nil {
		return nil
	}
	defer s.store.spares.mu.Unlock()
	file := s.file
	s.file = nil
	return file.Close()
}

// Close makes the snapshot durable, and then recycles the older ones.
func (s *spareSink) Close() error {
	if s.file == nil {
		return nil
	}
	defer s.Cancel()
	if err := errors.Join(s.finishState(), s.writeMeta(), durable.Sync(s.dir)); err != nil {
		return err
	}
	if err := durable.Rename(s.dir, filepath.Join(s.store.dir, s.meta.ID)); err != nil {
		return err
	}
	return s.store.recycle(s.dir)
}

func (s *spareSink) finishState() error {
	if err := s.out.Flush(); err != nil {
		return err
	}
	info, err := s.file.Stat()
	if err != nil {
		return err
	}
	if info.Size() > s.meta.Size {
		if err := s.file.Truncate(s.meta.Size); err != nil {
			return err
		}
		_, _ = durable.Allocate(s.file.Name(), s.capacity) // takes back the freed blocks, unless another writer is faster
	}
	return s.file.Sync()
}

// writeMeta overwrites the metadata. It pads them with spaces, since truncation would free their blocks.
func (s *spareSink) writeMeta() error {
	text, err := json.Marshal(struct {
		raft.SnapshotMeta
		CRC []byte
	}{s.meta, s.sum.Sum(nil)})
	if err != nil {
		return err
	}
	file, err := os.OpenFile(filepath.Join(s.dir, metaFile), os.O_WRONLY, 0)
	if err != nil {
		return err
	}
	defer file.Close()
	info, err := file.Stat()
	if err != nil {
		return err
	}
	if _, err := file.Write(append(text, bytes.Repeat([]byte(" "), max(int(info.Size())-len(text), 0))...)); err != nil {
		return err
	}
	return file.Sync()
}

// recycle turns a superseded snapshot into the spare named to, and deletes any others. A snapshot that may be open is
// deleted too, because overwriting it would corrupt its transfer to another member.
func (s *snapshots) recycle(to string) error {
	s.readersMu.Lock()
	defer s.readersMu.Unlock()
	list, err := s.List()
	if err != nil || len(list) == 0 {
		return err
	}
	for _, name := range s.finished() {
		path := filepath.Join(s.dir, name)
		if name != list[0].ID && (s.readers > 0 || os.Rename(path, to) != nil) {
			err = errors.Join(err, os.RemoveAll(path))
		}
	}
	return errors.Join(err, durable.Sync(s.dir))
}

// Open implements raft.SnapshotStore. It counts the readers for recycle.
func (s *snapshots) Open(id string) (*raft.SnapshotMeta, io.ReadCloser, error) {
	s.addReaders(1)
	meta, rc, err := s.FileSnapshotStore.Open(id)
	if err != nil {
		s.addReaders(-1)
		return nil, nil, err
	}
	return meta, countedReader{rc, sync.OnceFunc(func() { s.addReaders(-1) })}, nil
}

func (s *snapshots) addReaders(n int) {
	s.readersMu.Lock()
	defer s.readersMu.Unlock()
	s.readers += n
}

type countedReader struct {
	io.ReadCloser
	closed func()
}

func (r countedReader) Close() error {
	defer r.closed()
	return r.ReadCloser.Close()
}
