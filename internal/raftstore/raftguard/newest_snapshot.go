package raftguard

import (
	"errors"
	"sync/atomic"

	"github.com/hashicorp/raft"
)

// An Extent says what a snapshot has: everything up to the entry with an index and term, in that many bytes.
type Extent struct{ Index, Term, Bytes uint64 }

// NewestSnapshot tracks the newest snapshot that was written or read since the start.
type NewestSnapshot struct{ last atomic.Pointer[Extent] }

// Get returns the extent of that snapshot; zero if there was none.
func (n *NewestSnapshot) Get() Extent {
	if e := n.last.Load(); e != nil {
		return *e
	}
	return Extent{}
}

// Set records the newest snapshot on the disk.
func (n *NewestSnapshot) Set(e Extent) { n.last.Store(&e) }

// Track wraps the sink of a new snapshot, which ends with index and term.
func (n *NewestSnapshot) Track(sink raft.SnapshotSink, index, term uint64) raft.SnapshotSink {
	return &extentSink{SnapshotSink: sink, newest: n, extent: Extent{Index: index, Term: term}}
}

// MarkLocal must be called by raft.FSMSnapshot.Persist. It tells a sink of Track that this member is taking the snapshot.
func MarkLocal(sink raft.SnapshotSink) {
	if own, ok := sink.(*extentSink); ok {
		own.local = true
	}
}

// extentSink makes a finished snapshot the newest one.
type extentSink struct {
	raft.SnapshotSink
	newest *NewestSnapshot
	local  bool // this member has taken the snapshot, and not received it
	extent Extent
}

func (s *extentSink) Write(p []byte) (int, error) {
	n, err := s.SnapshotSink.Write(p)
	s.extent.Bytes += uint64(n)
	return n, err
}

// Close fails for a local snapshot if a later one has arrived from the leader. Raft would otherwise take the one that was finished
// last for the newest.
func (s *extentSink) Close() error {
	if err := s.SnapshotSink.Close(); err != nil {
		return err
	}
	for {
		last := s.newest.last.Load()
		if s.local && last != nil && last.Index > s.extent.Index {
			return errors.New("a later snapshot has superseded this one")
		}
		if s.newest.last.CompareAndSwap(last, &s.extent) {
			return nil
		}
	}
}
