package raftstore

import (
	"runtime"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"
)

// failStopLog stops this member, with the reason, when a write to the log has failed. Raft by itself would step down
// and stand for election again, for ever. failStopLog also knows how long a write has been in progress, because Raft
// keeps sending heartbeats while the disk hangs.
type failStopLog struct {
	raft.LogStore
	fail func(error)
	// mayDelete, if set, fails if the entries in that range must not be deleted.
	mayDelete func(from, to uint64) error
	writing   atomic.Int64 // monotonic start of the write in progress, in ns since epoch; 0 if none
	epoch     time.Time
	recent    recentTimes
	wrote     func(took time.Duration) // may be nil
}

func (g *failStopLog) StoreLog(l *raft.Log) error { return g.StoreLogs([]*raft.Log{l}) }

func (g *failStopLog) StoreLogs(logs []*raft.Log) error {
	began := time.Now()
	g.writing.Store(int64(began.Sub(g.epoch)) + 1)
	err := g.LogStore.StoreLogs(logs)
	g.writing.Store(0)
	ended := time.Now()
	g.recent.add(ended, ended.Sub(began))
	if g.wrote != nil {
		g.wrote(ended.Sub(began))
	}
	if err != nil {
		g.fail(diskError("write the log", err))
	}
	return err
}

func (g *failStopLog) DeleteRange(from, to uint64) error {
	if g.mayDelete != nil {
		if err := g.mayDelete(from, to); err != nil {
			g.fail(err)
			return err
		}
	}
	err := g.LogStore.DeleteRange(from, to)
	if err != nil {
		g.fail(diskError("compact the log", err))
	}
	return err
}

// stalled reports whether a write has been in progress for longer than bound.
func (g *failStopLog) stalled(bound time.Duration) bool {
	return g.writeElapsed() > bound
}

// writeElapsed returns how long the write in progress has taken so far; 0 if there is none.
func (g *failStopLog) writeElapsed() time.Duration {
	started := g.writing.Load()
	if started == 0 {
		return 0
	}
	return time.Since(g.epoch) - time.Duration(started)
}

// failStopStable stops this member when its term or vote cannot be written. Raft would panic. Instead the goroutine
// that writes ends here, and the member is closed with the reason.
type failStopStable struct {
	raft.StableStore
	fail func(error)
}

func (g *failStopStable) Set(key, val []byte) error {
	return g.check(g.StableStore.Set(key, val))
}

func (g *failStopStable) SetUint64(key []byte, val uint64) error {
	return g.check(g.StableStore.SetUint64(key, val))
}

func (g *failStopStable) check(err error) error {
	if err != nil {
		g.fail(diskError("write term and vote", err))
		runtime.Goexit()
	}
	return nil
}

// persistTerm is persist for the term and the vote.
func (s *Store) persistTerm(write func() error) error {
	return s.persist(func() error {
		if err := s.cfg.reach(PointTerm); err != nil {
			return err
		}
		return write()
	})
}

// persistentLog and persistentStable pass each write through Store.persist.
type (
	persistentLog struct {
		raft.LogStore
		persist func(write func() error) error
	}
	persistentStable struct {
		raft.StableStore
		persist func(write func() error) error
	}
)

func (p persistentLog) StoreLog(l *raft.Log) error { return p.StoreLogs([]*raft.Log{l}) }

func (p persistentLog) StoreLogs(logs []*raft.Log) error {
	return p.persist(func() error { return p.LogStore.StoreLogs(logs) })
}

func (p persistentLog) DeleteRange(from, to uint64) error {
	return p.persist(func() error { return p.LogStore.DeleteRange(from, to) })
}

func (p persistentStable) Set(key, val []byte) error {
	return p.persist(func() error { return p.StableStore.Set(key, val) })
}

func (p persistentStable) SetUint64(key []byte, val uint64) error {
	return p.persist(func() error { return p.StableStore.SetUint64(key, val) })
}
