package lock

import (
	"context"
	"slices"
	"sync"

	"incusd/internal/base/collect"
)

// A Mode is the kind of a lock.
type Mode int

const (
	// Shared keeps the object under its name. It conflicts with Exclusive.
	Shared Mode = iota
	// Exclusive permits creating, renaming, replacing and deleting the object.
	Exclusive
	// Write permits the holder of a Shared lock to change files, or to give a container access. It conflicts with Quiesce and Fill.
	Write
	// Quiesce keeps out writers while the holder of a Shared lock copies a volume file by file.
	Quiesce
	// Fill permits the holder of a Shared lock to write the first files of a volume. It conflicts with Write, Quiesce and Fill.
	Fill
)

func (m Mode) conflicts(other Mode) bool {
	switch m {
	case Shared:
		return other == Exclusive
	case Exclusive:
		return other == Exclusive || other == Shared
	case Write:
		return other == Quiesce || other == Fill
	case Quiesce:
		return other == Write || other == Fill
	}
	return other == Write || other == Quiesce || other == Fill
}

// A Request describes a lock.
type Request struct {
	Mode Mode
	// Purpose names the holder's operation in the errors of others, such as "restore".
	Purpose string
	// Interrupt, if set, makes the holder give up its lock for a request with Preempt. It must not block, and may be called
	// more than once. It is not called while a holder without one is in the way, too.
	Interrupt func()
	// Preempt interrupts the holders in the way, instead of only waiting for them.
	Preempt bool
}

type waiter struct {
	Request
	granted chan struct{}
	held    bool
}

// A Table grants the locks of each key in the order of their requests, so none starves. The zero value is ready to use.
type Table struct {
	mu     sync.Mutex
	queues map[string][]*waiter
}

// Wait blocks until it holds a lock or ctx ends. unlock may be called more than once.
func (t *Table) Wait(ctx context.Context, id string, req Request) (unlock func(), err error) {
	e, unlock := t.enqueue(id, req)
	select {
	case <-e.granted:
	case <-ctx.Done():
	}
	if t.obstacle(id, e) != nil {
		unlock()
		return nil, context.Cause(ctx)
	}
	return unlock, nil
}

// InUse reports whether anybody holds or waits for a lock of the key.
func (t *Table) InUse(id string) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return len(t.queues[id]) > 0
}

// enqueue adds a request. leave withdraws it, or releases its lock.
func (t *Table) enqueue(id string, req Request) (e *waiter, leave func()) {
	e = &waiter{Request: req, granted: make(chan struct{})}
	t.update(id, func(queue []*waiter) []*waiter { return append(queue, e) })
	return e, sync.OnceFunc(func() {
		t.update(id, func(queue []*waiter) []*waiter {
			return slices.DeleteFunc(queue, func(other *waiter) bool { return other == e })
		})
	})
}

// obstacle returns the request that is in the way of e, or nil if e has been granted.
func (t *Table) obstacle(id string, e *waiter) *waiter {
	t.mu.Lock()
	defer t.mu.Unlock()
	if e.held {
		return nil
	}
	queue := t.queues[id]
	blockers := e.blockers(queue[:slices.Index(queue, e)])
	return blockers[max(0, slices.IndexFunc(blockers, (*waiter).isFirm))]
}

// update changes a key's queue, and grants the locks that no earlier request conflicts with.
func (t *Table) update(id string, change func([]*waiter) []*waiter) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.queues == nil {
		t.queues = map[string][]*waiter{}
	}
	queue := change(t.queues[id])
	t.queues[id] = queue
	if len(queue) == 0 {
		delete(t.queues, id)
	}
	for at, e := range queue {
		if e.held {
			continue
		}
		blockers := e.blockers(queue[:at])
		if len(blockers) == 0 {
			e.held = true
			close(e.granted)
			continue
		}
		holders := slices.DeleteFunc(blockers, func(other *waiter) bool { return !other.held })
		if e.Preempt && !slices.ContainsFunc(holders, (*waiter).isFirm) {
			for _, holder := range holders {
				holder.Interrupt()
			}
		}
	}
}

func (e *waiter) isFirm() bool { return e.Interrupt == nil }

func (e *waiter) blockers(earlier []*waiter) []*waiter {
	return collect.Filter(earlier, func(other *waiter) bool { return e.Mode.conflicts(other.Mode) })
}
