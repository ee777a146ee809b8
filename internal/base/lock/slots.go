package lock

import (
	"context"
	"sync"

	"incusd/internal/base/collect"
)

// Slots limits the number of concurrent jobs, and shares the slots among their owners, such as projects. An owner has no more
// jobs in the common queue than there are slots, so however many it submits, the other owners' jobs do not wait for the rest.
type Slots struct {
	all chan struct{}

	mu      sync.Mutex
	byOwner map[string]chan struct{}
}

// NewSlots returns n free slots.
func NewSlots(n int) *Slots { return &Slots{all: make(chan struct{}, n)} }

// Take blocks until a slot is free or ctx ends. free must be called once.
func (s *Slots) Take(ctx context.Context, owner string) (free func(), err error) {
	own := s.queueOf(owner)
	select {
	case own <- struct{}{}:
	case <-ctx.Done():
		return nil, ctx.Err()
	}
	select {
	case s.all <- struct{}{}:
		return func() { <-s.all; <-own }, nil
	case <-ctx.Done():
		<-own
		return nil, ctx.Err()
	}
}

// IsFull reports whether all slots are taken.
func (s *Slots) IsFull() bool { return len(s.all) == cap(s.all) }

func (s *Slots) queueOf(owner string) chan struct{} {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.byOwner[owner] == nil {
		collect.Put(&s.byOwner, owner, make(chan struct{}, cap(s.all)))
	}
	return s.byOwner[owner]
}
