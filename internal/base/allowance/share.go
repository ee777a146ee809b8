package allowance

import (
	"context"

	"incusd/api"
)

// A Share is the part of a Limiter that one job holds. It is for a job that grows, or that stops counting towards the total. It is
// not safe for concurrent use. Its Release must be called, also after a failure.
type Share struct {
	limiter *Limiter
	owner   string
	// own and total are nil before the first request, and after Release.
	own, total     *gate
	ofOwn, ofTotal int64
}

// Share returns an empty Share of an owner.
func (l *Limiter) Share(owner string) Share { return Share{limiter: l, owner: owner} }

// IsEmpty reports whether the Share has no units.
func (s *Share) IsEmpty() bool { return s.ofOwn == 0 }

// Wait blocks until it has added one unit, or ctx ends. The Share must be empty.
func (s *Share) Wait(ctx context.Context) error {
	return s.add(1, func(g *gate, part int64) error { return g.Acquire(ctx, part) })
}

// TryAdd adds n units, unless that exceeds a limit or overtakes a waiter.
func (s *Share) TryAdd(n int64) bool {
	err := s.add(n, func(g *gate, part int64) error {
		if part < n || !g.TryAcquire(part) {
			return api.TooMany
		}
		return nil
	})
	return err == nil
}

// add passes the owner's gate, and then that of the total. enter takes a part of one gate, or takes nothing and fails.
func (s *Share) add(n int64, enter func(g *gate, part int64) error) error {
	if s.own == nil {
		s.own, s.total = s.limiter.open(s.owner)
	}
	ofOwn, ofTotal := min(n, s.own.capacity), min(n, s.total.capacity)
	if err := enter(s.own, ofOwn); err != nil {
		return err
	}
	if err := enter(s.total, ofTotal); err != nil {
		s.own.Release(ofOwn)
		return err
	}
	s.ofOwn += ofOwn
	s.ofTotal += ofTotal
	return nil
}

// Detach makes the units of a Share that is not empty count only towards the allowance of its owner.
func (s *Share) Detach() {
	s.total.Release(s.ofTotal)
	s.ofTotal = 0
}

// Release empties the Share.
func (s *Share) Release() {
	if s.own == nil {
		return
	}
	s.Detach()
	s.own.Release(s.ofOwn)
	s.limiter.close(s.owner)
	*s = s.limiter.Share(s.owner)
}
