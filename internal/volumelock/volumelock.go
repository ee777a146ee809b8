// Package volumelock coordinates the users of a member's custom volumes: requests, containers, file sessions and the
// reconciler.
//
// Locks are granted in the order of their requests, so none starves. They exist only in memory.
package volumelock

import (
	"context"
	"slices"
	"sync"
	"time"

	"incusd/api"
)

// timeout bounds Lock. It lets short holders finish, and leaves a request time to report the conflict.
const timeout = 20 * time.Second

// A Mode is the kind of a lock.
type Mode int

const (
	// Shared keeps the volume under its name. It conflicts with Exclusive.
	Shared Mode = iota
	// Exclusive permits creating, renaming, replacing and deleting the volume.
	Exclusive
	// Write permits the holder of a Shared lock to change files, or to give a container access. It conflicts with Quiesce.
	Write
	// Quiesce keeps out writers while the holder of a Shared lock copies the volume file by file.
	Quiesce
)

func (m Mode) conflicts(other Mode) bool {
	switch m {
	case Shared:
		return other == Exclusive
	case Exclusive:
		return other == Exclusive || other == Shared
	case Write:
		return other == Quiesce
	}
	return other == Write
}

// A Request describes a lock.
type Request struct {
	Mode Mode
	// Purpose names the holder's operation in the errors of others, such as "restore".
	Purpose string
	// Interrupt, if set, makes the holder give up its lock for an Exclusive one. It must not block, and may be called
	// more than once. It is not called while a holder without one is in the way, too.
	Interrupt func()
}

type entry struct {
	Request
	granted chan struct{}
	held    bool
}

// A Table holds the locks by volume ID. The zero value is ready to use.
type Table struct {
	mu     sync.Mutex
	queues map[string][]*entry
}

// Lock is Wait with a timeout, after which it fails with api.InUse.
func (t *Table) Lock(ctx context.Context, id string, req Request) (unlock func(), err error) {
	timer := time.NewTimer(timeout)
	defer timer.Stop()
	return t.lock(ctx, id, req, timer.C)
}

// Wait blocks until it holds a lock or ctx ends. unlock may be called more than once.
func (t *Table) Wait(ctx context.Context, id string, req Request) (unlock func(), err error) {
	return t.lock(ctx, id, req, nil)
}

func (t *Table) lock(ctx context.Context, id string, req Request, expired <-chan time.Time) (unlock func(), err error) {
	e := &entry{Request: req, granted: make(chan struct{})}
	t.update(id, func(queue []*entry) []*entry { return append(queue, e) })
	unlock = sync.OnceFunc(func() {
		t.update(id, func(queue []*entry) []*entry {
			return slices.DeleteFunc(queue, func(other *entry) bool { return other == e })
		})
	})
	select {
	case <-e.granted:
		return unlock, nil
	case <-ctx.Done():
		err = context.Cause(ctx)
	case <-expired:
		if err = t.conflict(id, e); err == nil {
			return unlock, nil
		}
	}
	unlock()
	return nil, err
}

// update changes a volume's queue, and grants the locks that no earlier entry conflicts with.
func (t *Table) update(id string, change func([]*entry) []*entry) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.queues == nil {
		t.queues = map[string][]*entry{}
	}
	queue := change(t.queues[id])
	if t.queues[id] = queue; len(queue) == 0 {
		delete(t.queues, id)
	}
	for at, e := range queue {
		if e.held {
			continue
		}
		switch blockers := e.blockers(queue[:at]); {
		case len(blockers) == 0:
			e.held = true
			close(e.granted)
		case e.Mode == Exclusive && !slices.ContainsFunc(blockers, (*entry).isFirm):
			for _, other := range blockers {
				other.Interrupt()
			}
		}
	}
}

func (e *entry) isFirm() bool { return e.Interrupt == nil }

func (e *entry) blockers(earlier []*entry) (all []*entry) {
	for _, other := range earlier {
		if e.Mode.conflicts(other.Mode) {
			all = append(all, other)
		}
	}
	return all
}

// conflict returns the error that names the holder in the way of e, or nil if e has been granted.
func (t *Table) conflict(id string, e *entry) error {
	t.mu.Lock()
	defer t.mu.Unlock()
	if e.held {
		return nil
	}
	queue := t.queues[id]
	blockers := e.blockers(queue[:slices.Index(queue, e)])
	holder := blockers[max(0, slices.IndexFunc(blockers, (*entry).isFirm))]
	return api.Errorf(api.InUse, "The storage volume is busy running a %q operation", holder.Purpose).
		WithHint("see incus operation list; try again when it has ended")
}
