package raftstore

import (
	"context"
	"sync/atomic"
	"time"

	"incusd/api"
	"incusd/internal/state"
)

// markLifetime is how long a member keeps the view of a mark. The view holds on to the records that have changed since.
const markLifetime = 30 * time.Second

// markedViews has the views of the latest marks, so that several comparisons can overlap; see DESIGN.md.
type markedViews struct {
	ring   [8]atomic.Pointer[state.View]
	added  int           // only the goroutine that applies entries uses it
	newest atomic.Uint64 // the index of the last mark
}

func (m *markedViews) add(v *state.View) {
	slot, index := &m.ring[m.added%len(m.ring)], v.Index()
	m.added++
	slot.Store(v)
	m.newest.Store(index)
	time.AfterFunc(markLifetime, func() { // it must not refer to v, which a later mark may release sooner
		if kept := slot.Load(); kept != nil && kept.Index() == index {
			slot.CompareAndSwap(kept, nil)
		}
	})
}

// Mark commits a mark, and returns an index for Digest. It blocks like ProbeWrite.
func (s *Store) Mark(ctx context.Context) (uint64, error) {
	err := s.commitProbe(ctx, state.NewMark(s.cfg.Now()))
	return s.fsm.marked.newest.Load(), err // the later mark of another caller serves as well
}

// Digest returns the digest of this member's tables at the mark with that index. It blocks until this member has applied the entry
// and hashed the tables, or ctx ends. It fails with api.Unavailable if the mark is too old, or a snapshot has skipped it.
func (s *Store) Digest(ctx context.Context, index uint64) (state.Digest, error) {
	if err := s.fsm.wait(ctx, index); err != nil {
		return nil, err
	}
	for i := range s.fsm.marked.ring {
		if v := s.fsm.marked.ring[i].Load(); v != nil && v.Index() == index {
			return v.Digest(ctx.Err)
		}
	}
	return nil, api.Errorf(api.Unavailable, "This member does not have the state at log index %d", index)
}
