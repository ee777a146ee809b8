// Package allowance makes the concurrent work of one owner, such as a project, share a fixed amount of memory or of places.
//
// Each owner has the whole capacity of a Pool, so no owner waits for another. That matters because the owner's client or image
// server decides how long the work takes. An owner's requests are served in order.
//
// Work must not wait for a Pool while it holds a part of the same Pool.
package allowance

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/semaphore"

	"incusd/api"
)

// The default Queue.
const (
	MaxWaiters = 1000
	MaxWait    = time.Hour
)

// A Pool has the allowances of all owners for one kind of work. It is safe for concurrent use.
type Pool struct {
	capacity int64
	work     string

	mu       sync.Mutex
	accounts map[string]*account // of the owners that hold or await a part
}

type account struct {
	*semaphore.Weighted
	// users counts the holders and the waiters. The Pool's mutex guards it.
	users   int
	waiters atomic.Int64
}

// NewPool returns a Pool in which each owner has capacity units. work is a plural for messages, such as "exports of the project".
func NewPool(capacity int64, work string) *Pool {
	return &Pool{capacity: capacity, work: work, accounts: map[string]*account{}}
}

// Take blocks until the owner has n free units. Work that needs more than the capacity runs alone. If Take has to wait, it first
// calls progress, unless that is nil. It fails with api.TooMany beyond the limits of the context's Queue. release may be called
// repeatedly.
func (p *Pool) Take(ctx context.Context, owner string, n int64, progress func(string)) (release func(), err error) {
	n = min(n, p.capacity)
	a := p.open(owner)
	if !a.TryAcquire(n) {
		if progress != nil {
			progress("Waiting for other " + p.work)
		}
		if err := p.await(ctx, a, n); err != nil {
			p.close(owner)
			return nil, err
		}
	}
	return p.releaser(owner, a, n), nil
}

// Wait is Take for one unit, without the limits of a Queue: it fails only if ctx ends. It suits work that may take hours.
func (p *Pool) Wait(ctx context.Context, owner string) (release func(), err error) {
	a := p.open(owner)
	if err := a.Acquire(ctx, 1); err != nil {
		p.close(owner)
		return nil, err
	}
	return p.releaser(owner, a, 1), nil
}

func (p *Pool) releaser(owner string, a *account, n int64) func() {
	return sync.OnceFunc(func() {
		a.Release(n)
		p.close(owner)
	})
}

func (p *Pool) await(ctx context.Context, a *account, n int64) error {
	queue, ok := ctx.Value(queueKey{}).(Queue)
	if !ok {
		queue = Queue{Length: MaxWaiters, Timeout: MaxWait}
	}
	const hint = "try again when they have finished, and start fewer at a time"
	position := a.waiters.Add(1)
	defer a.waiters.Add(-1)
	if position > queue.Length {
		return api.Errorf(api.TooMany, "Too many concurrent %s: %d are waiting", p.work, position-1).WithHint(hint)
	}
	if queue.Waiting != nil {
		defer queue.Waiting()()
	}
	limited, cancel := context.WithTimeout(ctx, queue.Timeout)
	defer cancel()
	err := a.Acquire(limited, n)
	if err != nil && ctx.Err() == nil {
		return api.Errorf(api.TooMany, "Too many concurrent %s: this one has waited for %s", p.work, queue.Timeout).WithHint(hint)
	}
	return err
}

func (p *Pool) open(owner string) *account {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.accounts[owner] == nil {
		p.accounts[owner] = &account{Weighted: semaphore.NewWeighted(p.capacity)}
	}
	p.accounts[owner].users++
	return p.accounts[owner]
}

func (p *Pool) close(owner string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.accounts[owner].users--
	if p.accounts[owner].users == 0 {
		delete(p.accounts, owner)
	}
}

// A Queue limits waiting: a request is refused if Length others of its owner are waiting, and after Timeout.
type Queue struct {
	Length  int64
	Timeout time.Duration
	// Waiting, unless it is nil, is called before a wait, and its result afterwards. It can suspend the deadline of a connection.
	Waiting func() (done func())
}

type queueKey struct{}

// WithQueue returns a context whose work waits within the limits of q.
func WithQueue(ctx context.Context, q Queue) context.Context {
	return context.WithValue(ctx, queueKey{}, q)
}

type payerKey struct{}

type payer struct {
	pool  *Pool
	owner string
}

// WithMemory returns a context in which TakeMemory uses an owner's allowance in a Pool of bytes.
func WithMemory(ctx context.Context, p *Pool, owner string) context.Context {
	return context.WithValue(ctx, payerKey{}, payer{p, owner})
}

// TakeMemory is Take for code that does not know for whom it works, such as a decompressor. Without WithMemory, it has no limit.
func TakeMemory(ctx context.Context, bytes int64) (release func(), err error) {
	by, ok := ctx.Value(payerKey{}).(payer)
	if !ok {
		return func() {}, nil
	}
	return by.pool.Take(ctx, by.owner, bytes, nil)
}
