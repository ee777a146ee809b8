package raftstore

import (
	"math"
	"sync"

	"github.com/hashicorp/raft"
)

// aheadLog lets a leader send new commands to the other members while its own disk still writes them. Raft would
// write first and send afterwards, so that a change would take the time of two disks.
//
// Raft considers everything written that StoreLogs has accepted, and may find an entry committed before this disk has
// it. An entry that this disk can still lose must have no effect:
//   - The tables apply an entry only once it is written here (fsm.ApplyBatch), so no client gets an answer before
//     that.
//   - The leader tells the others that an entry is committed only once it is written here (transport.AppendEntries).
//   - A later entry, such as the first one of another leader's term, is written after it.
//
// An entry that begins a term or changes who votes is written before it is sent.
type aheadLog struct {
	raft.LogStore
	// leads reports whether this member leads, by Raft's own state.
	leads func() bool
	// spawn runs f in a goroutine of its own. It reports false, and does not run f, when the store is closing.
	spawn  func(f func()) bool
	closed <-chan struct{}

	mu sync.Mutex
	// pending is the last write that runs in the background; nil once it has succeeded.
	pending *write
}

// A write is a group of entries that are being written to the disk.
type write struct {
	logs  []*raft.Log // consecutive entries, at least one
	ended chan struct{}
	err   error // set before ended is closed
}

// StoreLog implements raft.LogStore.
func (a *aheadLog) StoreLog(l *raft.Log) error { return a.StoreLogs([]*raft.Log{l}) }

// StoreLogs implements raft.LogStore. Only one write is in progress at a time. After a write has failed there is no
// other, because the failStopLog below has stopped this member.
func (a *aheadLog) StoreLogs(logs []*raft.Log) error {
	if err := a.flush(); err != nil {
		return err
	}
	if !onlyCommands(logs) || !a.leads() {
		return a.LogStore.StoreLogs(logs)
	}
	w := &write{logs: logs, ended: make(chan struct{})}
	a.mu.Lock()
	a.pending = w
	a.mu.Unlock()
	if !a.spawn(func() { a.writePending(w) }) {
		return errStopped
	}
	return nil
}

func (a *aheadLog) writePending(w *write) {
	defer close(w.ended)
	w.err = a.LogStore.StoreLogs(w.logs)
	if w.err == nil {
		a.mu.Lock()
		a.pending = nil
		a.mu.Unlock()
	}
}

func onlyCommands(logs []*raft.Log) bool {
	for _, l := range logs {
		if l.Type != raft.LogCommand {
			return false
		}
	}
	return true
}

// flush blocks until everything that StoreLogs has accepted is on the disk.
func (a *aheadLog) flush() error { return a.await(math.MaxUint64) }

// await blocks until the entry at index is on the disk. It fails if the write fails, or if the store is closed.
func (a *aheadLog) await(index uint64) error {
	w := a.current()
	if w == nil || index < w.logs[0].Index {
		return nil
	}
	select {
	case <-w.ended:
		return w.err
	case <-a.closed:
		return errStopped
	}
}

func (a *aheadLog) current() *write {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.pending
}

// safe returns the index up to which all entries are on the disk; the highest number if none is being written.
func (a *aheadLog) safe() uint64 {
	if w := a.current(); w != nil {
		return w.logs[0].Index - 1
	}
	return math.MaxUint64
}

// GetLog implements raft.LogStore.
func (a *aheadLog) GetLog(index uint64, l *raft.Log) error {
	if w := a.current(); w != nil && index >= w.logs[0].Index && index-w.logs[0].Index < uint64(len(w.logs)) {
		*l = *w.logs[index-w.logs[0].Index]
		return nil
	}
	return a.LogStore.GetLog(index, l)
}

// LastIndex implements raft.LogStore.
func (a *aheadLog) LastIndex() (uint64, error) {
	if err := a.flush(); err != nil {
		return 0, err
	}
	return a.LogStore.LastIndex()
}

// DeleteRange implements raft.LogStore.
func (a *aheadLog) DeleteRange(from, to uint64) error {
	if err := a.flush(); err != nil {
		return err
	}
	return a.LogStore.DeleteRange(from, to)
}
