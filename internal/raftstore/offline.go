package raftstore

import (
	"encoding/binary"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"

	"github.com/hashicorp/raft"

	"incusd/internal/base/durable"
	"incusd/internal/raftstore/raftguard"
	"incusd/internal/state"
)

// A Copy is the state that the local database of a stopped member holds. Its snapshot and its whole log are applied, whether
// the entries are known to be committed or not.
type Copy struct {
	// Tables may be changed: they belong to this Copy alone.
	Tables *state.Store
	// Servers is the latest configuration in the log.
	Servers []state.Server
	// Extent says which entries the local database has. LastTerm is the term of the last one.
	Extent   state.LogExtent
	LastTerm uint64
	// Term is the latest term that the member knew of. It is never below LastTerm.
	Term uint64
}

// Ancestry returns the ancestry of the copy.
func (c *Copy) Ancestry() Ancestry { return AncestryOf(c.Tables.View()) }

// ReadCopy reads the local database in dir, which no process may have open. It changes nothing. It fails
// with api.StoreDamaged, api.StoreTooNew, or api.Conflict while another process has it open.
func ReadCopy(dir string) (*Copy, error) {
	d, err := openForReading(dir, newRaftLog(slog.New(slog.DiscardHandler)))
	if err != nil {
		return nil, err
	}
	defer d.close()
	c := &Copy{Tables: state.New()}
	if err := c.readSnapshot(d); err != nil {
		return nil, err
	}
	return c, c.readLog(d)
}

func (c *Copy) readSnapshot(d *disk) error {
	meta, rc, err := d.snapshots.newest()
	if err != nil || rc == nil {
		return err
	}
	defer rc.Close()
	if err := c.Tables.Restore(rc); err != nil {
		return fmt.Errorf("snapshot %s: %w", meta.ID, err)
	}
	c.Servers = serversOf(meta.Configuration)
	c.Extent.Compacted, c.Extent.Last, c.LastTerm = meta.Index, meta.Index, meta.Term
	return nil
}

func serversOf(conf raft.Configuration) []state.Server {
	servers := make([]state.Server, len(conf.Servers))
	for i, s := range conf.Servers {
		servers[i] = state.Server{ID: string(s.ID), Voter: s.Suffrage == raft.Voter}
	}
	return servers
}

func (c *Copy) readLog(d *disk) error {
	last, err := d.verifyExtent(c.Extent.Compacted)
	if err != nil {
		return err
	}
	if raftguard.Contradicts(d.readEntry, c.Extent.Compacted, c.LastTerm) {
		last = 0 // the member was stopped before dropSuperseded
	}
	for i := c.Extent.Compacted + 1; i <= last; i++ {
		if err := c.applyEntry(d, i); err != nil {
			return err
		}
	}
	c.Tables.SetServers(c.Servers)
	c.Term = c.LastTerm
	if v, err := d.db.Get(keyCurrentTerm); err == nil && len(v) == 8 {
		c.Term = max(c.Term, binary.BigEndian.Uint64(v))
	}
	return nil
}

// applyEntry applies one entry.
func (c *Copy) applyEntry(d *disk, index uint64) error {
	var l raft.Log
	if err := d.readEntry(index, &l); err != nil {
		return damaged("entry %d in %s: %v", index, logFile(d.dir), err)
	}
	if n := len(c.Extent.Terms); n == 0 || c.Extent.Terms[n-1].Term != l.Term {
		c.Extent.Terms = append(c.Extent.Terms, state.TermStart{Term: l.Term, Index: index})
	}
	c.Extent.Last, c.LastTerm = index, l.Term
	switch l.Type {
	case raft.LogConfiguration:
		c.Servers = serversOf(raft.DecodeConfiguration(l.Data))
	case raft.LogCommand:
		if _, _, err := c.Tables.Apply(l.Index, l.Term, l.Data); err != nil {
			return err
		}
	}
	return nil
}

// keyCurrentTerm is the key under which Raft keeps the latest term that it knows of.
var keyCurrentTerm = []byte("CurrentTerm")

// Build creates a local database in dir that holds the state in view and nothing else. Index, term and servers are those of
// view. The local database's current term is the given one, if that is later. A directory that is there is replaced, so nothing
// may use it. Build blocks until everything is on the disk. If it is interrupted, what it leaves does no harm, because no
// record names that directory yet.
func Build(dir string, view *state.View, term uint64) error {
	if err := os.RemoveAll(dir); err != nil {
		return diskError("clear the directory of the new store", err)
	}
	d, err := openDisk(&Config{Dir: dir, Create: true, Logger: slog.New(slog.DiscardHandler)})
	if err != nil {
		return err
	}
	if err := errors.Join(d.fill(view, max(term, view.Term())), d.close()); err != nil {
		return diskError("write the new store", err)
	}
	return syncDirs(dir)
}

func (d *disk) fill(view *state.View, term uint64) error {
	if err := d.db.Set(keyCurrentTerm, binary.BigEndian.AppendUint64(nil, term)); err != nil {
		return err
	}
	conf := raft.Configuration{}
	for _, s := range view.Servers() {
		srv := raft.Server{ID: raft.ServerID(s.ID), Address: raft.ServerAddress(s.ID), Suffrage: raft.Nonvoter}
		if s.Voter {
			srv.Suffrage = raft.Voter
		}
		conf.Servers = append(conf.Servers, srv)
	}
	sink, err := d.snapshots.Create(raft.SnapshotVersionMax, view.Index(), view.Term(), conf, view.Index(), idEncoder{})
	if err != nil {
		return err
	}
	return snapshot{view}.Persist(sink)
}

// idEncoder is the part of a transport that a snapshot needs. It uses member IDs as addresses.
type idEncoder struct{ raft.Transport }

func (idEncoder) EncodePeer(id raft.ServerID, _ raft.ServerAddress) []byte { return []byte(id) }

// syncDirs flushes the entries of dir, of its snapshot directory and of its parent.
func syncDirs(dir string) error {
	return diskError("sync the directories of the store", durable.Sync(filepath.Join(dir, "snapshots"), dir, filepath.Dir(dir)))
}
