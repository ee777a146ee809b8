// Package allowance limits concurrent work, and shares the capacity among the owners of that work, such as projects.
//
// A request first waits for the allowance of its owner, and then for the total of all owners. Both queues are first in, first out.
// An owner thus has at most its allowance in the common queue: however many requests it submits, they cannot starve another owner.
// If a client or an image server decides how long the work takes, set no total, so that no owner waits for another.
//
// Work must not wait for a Limiter while it holds a part of the same Limiter. Waiters block on channels, so they do not stop the
// virtual clock of a test.
package allowance

import (
	"cmp"
	"context"
	"math"
	"sync"
	"sync/atomic"

	"golang.org/x/sync/semaphore"

	"incusd/internal/base/collect"
)

// A Limiter limits one kind of work, in units such as jobs or bytes. Work that needs more than a limit counts as that whole limit,
// so it runs alone. The zero value has no limits.
//
// A Limiter is safe for concurrent use, and its fields must not change after the first use. The release functions that its methods
// return may be called repeatedly, and concurrently.
type Limiter struct {
	// PerOwner is the allowance of each owner. 0 means Total.
	PerOwner int64
	// Total limits all owners together. 0 means no limit.
	Total int64
	// Work is a plural for the messages of Take about an owner's allowance, such as "exports of the project". AllWork is the same
	// for the total.
	Work, AllWork string

	mu     sync.Mutex
	total  *gate
	owners map[string]*gate // of the owners that hold or await a part
}

// A gate enforces one limit: the allowance of an owner, or the total.
type gate struct {
	*semaphore.Weighted
	capacity int64
	work     string
	// users counts the holders and the waiters of an owner's gate. The Limiter's mutex guards it.
	users int
	// waiters counts those that a Queue limits.
	waiters atomic.Int64
}

func newGate(capacity int64, work string) *gate {
	capacity = cmp.Or(capacity, math.MaxInt64)
	return &gate{Weighted: semaphore.NewWeighted(capacity), capacity: capacity, work: work}
}

// Take blocks until an owner gets n units. If Take has to wait, it first calls progress, unless that is nil. It fails with
// api.TooMany beyond the limits of the context's Queue, which apply separately to the waits for the allowance and for the total.
func (l *Limiter) Take(ctx context.Context, owner string, n int64, progress func(string)) (release func(), err error) {
	return l.hold(owner, n, func(g *gate, part int64) error {
		if g.TryAcquire(part) {
			return nil
		}
		if progress != nil {
			progress("Waiting for other " + g.work)
		}
		return queueOf(ctx).await(ctx, g, part)
	})
}

// Wait is Take for one unit, without the limits of a Queue: it fails only if ctx ends. It suits work that may take hours.
func (l *Limiter) Wait(ctx context.Context, owner string) (release func(), err error) {
	return l.hold(owner, 1, func(g *gate, part int64) error { return g.Acquire(ctx, part) })
}

func (l *Limiter) hold(owner string, n int64, enter func(g *gate, part int64) error) (release func(), err error) {
	share := l.Share(owner)
	if err := share.add(n, enter); err != nil {
		share.Release()
		return nil, err
	}
	return sync.OnceFunc(share.Release), nil
}

// InUse reports whether any owner holds or awaits a part.
func (l *Limiter) InUse() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return len(l.owners) > 0
}

func (l *Limiter) open(owner string) (own, total *gate) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.total == nil {
		l.total = newGate(l.Total, l.AllWork)
	}
	if l.owners[owner] == nil {
		collect.Put(&l.owners, owner, newGate(cmp.Or(l.PerOwner, l.Total), l.Work))
	}
	l.owners[owner].users++
	return l.owners[owner], l.total
}

func (l *Limiter) close(owner string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.owners[owner].users--
	if l.owners[owner].users == 0 {
		delete(l.owners, owner)
	}
}

// A Payer is one owner of a Limiter, for code that does not know for whom it works, such as a decompressor. It blocks and fails like
// Limiter.Take.
type Payer func(ctx context.Context, n int64) (release func(), err error)

// Payer returns the Payer that takes from the allowance of an owner.
func (l *Limiter) Payer(owner string) Payer {
	return func(ctx context.Context, n int64) (func(), error) { return l.Take(ctx, owner, n, nil) }
}

// Unlimited is the Payer for work whose concurrency is limited by other means.
func Unlimited(context.Context, int64) (release func(), err error) { return func() {}, nil }
