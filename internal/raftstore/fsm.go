package raftstore

import (
	"context"
	"io"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"incusd/internal/base/wait"
	"incusd/internal/raftstore/raftguard"
	"incusd/internal/state"
)

// fsm applies committed entries to the tables.
//
// Only commands and configurations reach it, and only they count for its index. Raft keeps its no-op and barrier
// entries to itself, so nothing must wait for the index of such an entry.
type fsm struct {
	store *Store
	state *state.Store
	// silentUntil is the last index whose events were, or may have been, reported before this process started.
	silentUntil uint64
	// applied is the index of the last command or configuration that the tables hold.
	applied atomic.Uint64
	// restored is the command version of the snapshot that this process began with; 0 if there was none.
	restored int
	backlog  backlog
	marked   markedViews

	mu      sync.Mutex
	changed chan struct{} // closed and replaced after each step
	stepped time.Time     // when the last step ended
	// failed is set when an entry could not be applied. Only Raft's FSM goroutine uses it, and the replay before that
	// starts.
	failed bool
}

var (
	_ raft.BatchingFSM        = (*fsm)(nil)
	_ raft.ConfigurationStore = (*fsm)(nil)
)

func newFSM(s *Store) *fsm {
	return &fsm{store: s, state: state.New(), changed: make(chan struct{}), backlog: backlog{full: make(chan struct{}, 1)}}
}

// Apply implements raft.FSM.
func (f *fsm) Apply(l *raft.Log) any { return f.ApplyBatch([]*raft.Log{l})[0] }

// applied is the answer to a command entry: the result of each command in it.
type applied struct {
	results []state.Result
	term    uint64 // of the entry
}

// ApplyBatch implements raft.BatchingFSM. The answer to a command entry is an applied,
// or an error if the member had to stop.
func (f *fsm) ApplyBatch(logs []*raft.Log) []any {
	out := make([]any, len(logs))
	if err := f.store.ahead.await(logs[len(logs)-1].Index); err != nil {
		f.failed = true
	}
	for i, l := range logs {
		f.lag(l)
		out[i] = f.apply(l)
	}
	f.announce()
	return out
}

// lag delays an entry as Config.ApplyLag asks.
func (f *fsm) lag(l *raft.Log) {
	s := f.store
	if s.cfg.ApplyLag == nil || !s.opened.Load() {
		return
	}
	for time.Since(l.AppendedAt) < s.cfg.ApplyLag() && !s.IsLeader() && !s.isClosed() {
		f.announce() // the earlier entries of the batch
		wait.Sleep(s.ctx, recheckInterval)
	}
}

func (f *fsm) apply(l *raft.Log) any {
	switch {
	case f.failed:
		return errStopped
	case l.Type == raft.LogConfiguration:
		f.StoreConfiguration(l.Index, raft.DecodeConfiguration(l.Data))
		return nil
	case l.Type != raft.LogCommand, l.Index <= f.state.View().Index():
		return nil // it was applied at the start, up to the commit hint
	}
	results, events, err := f.state.Apply(l.Index, l.Term, l.Data)
	if err == nil {
		err = f.state.View().CheckFormat(f.store.cfg.ID)
	}
	if err != nil {
		// If this member skipped an entry, its tables would differ from those of the others. So it stops.
		f.failed = true
		f.store.fail(err)
		return err
	}
	if view := f.state.View(); view.IsMarked() {
		f.marked.add(view)
	}
	_ = f.store.cfg.reach(PointPublished)
	if l.Index > f.silentUntil && len(events) > 0 && f.store.cfg.OnEvents != nil {
		f.store.cfg.OnEvents(events)
	}
	f.applied.Store(l.Index)
	f.backlog.add(len(results), len(l.Data), f.store.cfg.SnapshotEvery, f.store.disk.snapshots.newestExtent().room())
	return applied{results, l.Term}
}

// StoreConfiguration implements raft.ConfigurationStore. Members show who votes, so the tables hold it.
func (f *fsm) StoreConfiguration(index uint64, c raft.Configuration) {
	if index <= f.applied.Load() {
		return // known from the replay at start, and perhaps superseded
	}
	servers := serversOf(c)
	f.state.SetServers(servers)
	f.store.transport.setServers(servers)
	f.applied.Store(index)
}

// Snapshot implements raft.FSM. It only takes a view, so it never holds up writers.
//
// It refuses after a failure. Raft then counts entries as applied that the tables do not hold, and a snapshot would
// hide the gap for ever.
func (f *fsm) Snapshot() (raft.FSMSnapshot, error) {
	if f.failed {
		return nil, errStopped
	}
	return snapshot{f.state.View()}, nil
}

// Restore implements raft.FSM.
func (f *fsm) Restore(r io.ReadCloser) error {
	defer r.Close()
	if err := f.restore(r); err != nil {
		f.failed = true
		f.store.fail(err)
		return err
	}
	f.applied.Store(max(f.state.View().Index(), f.applied.Load()))
	f.store.transport.setServers(f.state.View().Servers()) // Raft reports no configuration that comes with a snapshot
	f.announce()
	return nil
}

// restore replaces the tables, and reconciles the log with them. Raft's main goroutine is waiting, and does not use the log.
func (f *fsm) restore(r io.Reader) error {
	if err := f.state.Restore(r); err != nil {
		return err
	}
	contradicted, err := f.store.dropSuperseded()
	if err == nil && contradicted {
		return errLogSuperseded
	}
	return err
}

func (f *fsm) announce() {
	f.mu.Lock()
	close(f.changed)
	f.changed = make(chan struct{})
	f.stepped = time.Now()
	f.mu.Unlock()
}

// lastApply returns when Raft last had entries or a snapshot applied; zero if it never did.
func (f *fsm) lastApply() time.Time {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.stepped
}

// wait blocks until the entry at index is applied here, or ctx ends.
func (f *fsm) wait(ctx context.Context, index uint64) error {
	for {
		f.mu.Lock()
		changed := f.changed
		f.mu.Unlock()
		if f.applied.Load() >= index {
			return nil
		}
		select {
		case <-changed:
		case <-f.store.closed:
			return errStopped
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

type snapshot struct{ view *state.View }

func (s snapshot) Persist(sink raft.SnapshotSink) error {
	raftguard.MarkLocal(sink)
	if err := s.view.Persist(sink); err != nil {
		sink.Cancel()
		return err
	}
	return sink.Close()
}

func (snapshot) Release() {}
