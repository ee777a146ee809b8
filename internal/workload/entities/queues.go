package entities

import (
	"cmp"
	"context"
	"slices"

	"golang.org/x/sync/errgroup"

	"incusd/internal/base/collect"
)

// Work on a host waits in queues. There is one queue for each storage pool, with the volumes on it, and one for each
// network. The work of one queue is done in order. Several queues are worked on at the same time, so that a slow disk
// holds up only its own pool.
//
// Some work depends on another queue, such as a network that needs the interface of another network. Then the other
// queue holds a name, such as that of the interface, until its work is done, and steps that need the name wait.

// A queue has the IDs of entities that may need work.
type queue struct {
	// leaving are to be removed. They come before the others, and never wait for another queue. served are being worked
	// on.
	leaving, others, served waiting
	// after is the name that this queue waits for; "" for none.
	after string
}

// waiting has IDs, and the names that the queue holds until the work on them is done.
type waiting struct{ ids, holds []string }

func (w *waiting) add(id string, holds []string) {
	w.ids = append(w.ids, id)
	w.holds = append(w.holds, holds...)
}

// queues has the queues of a host by name. An empty queue is not in it.
type queues struct {
	byName map[string]*queue
	// order has the names of all queues. The first one is served first.
	order []string
	// holders has the queues that hold a name, each as often as it holds it.
	holders map[string][]string
}

func newQueues() queues { return queues{byName: map[string]*queue{}, holders: map[string][]string{}} }

// add puts an ID into a queue. The queue holds the names of holds until the work on the ID is done.
func (q *queues) add(name, id string, leaving bool, holds []string) {
	one, ok := q.byName[name]
	if !ok {
		one = new(queue)
		q.byName[name] = one
		q.order = append(q.order, name)
	}
	if leaving {
		one.leaving.add(id, holds)
	} else {
		one.others.add(id, holds)
	}
	for _, held := range holds {
		q.holders[held] = append(q.holders[held], name)
	}
}

// idle returns the names of the queues that nobody works on, in order. It leaves out those that still wait for another
// queue.
func (q *queues) idle() []string {
	return slices.DeleteFunc(slices.Clone(q.order), func(name string) bool {
		one := q.byName[name]
		return len(one.served.ids) > 0 || len(one.leaving.ids) == 0 && one.after != "" && q.holder(one.after, name) != ""
	})
}

// holder returns a queue other than name that holds the name held; "" if there is none.
func (q *queues) holder(held, name string) string {
	holder, _ := collect.Find(q.holders[held], func(other string) bool { return other != name })
	return holder
}

// next returns the IDs to work on next in a queue, each once. It returns none if the queue is empty.
func (q *queues) next(name string) []string {
	one, ok := q.byName[name]
	if !ok {
		return nil
	}
	ids := one.others.ids
	if len(one.leaving.ids) > 0 {
		ids = one.leaving.ids
	}
	seen := make(map[string]bool, len(ids))
	return slices.DeleteFunc(slices.Clone(ids), func(id string) bool {
		again := seen[id]
		seen[id] = true
		return again
	})
}

// mustWait reports whether a queue has to wait for another one, which holds something that it needs. If queues wait for
// each other in a cycle, one of them does not have to wait.
func (q *queues) mustWait(name string, needs []string) bool {
	one := q.byName[name]
	for _, need := range needs {
		one.after = need
		if q.holder(need, name) != "" && !q.isInCycle(name) {
			return true
		}
	}
	one.after = ""
	return false
}

// isInCycle reports whether a queue is part of a wait cycle.
func (q *queues) isInCycle(name string) bool {
	at := name
	for range q.order {
		one := q.byName[at]
		if len(one.served.ids)+len(one.leaving.ids) > 0 || one.after == "" {
			return false
		}
		at = q.holder(one.after, at)
		if at == "" || at == name {
			return at == name
		}
	}
	return false // the circle is among other queues, and one of those goes first
}

// take takes the IDs that next returns from the queue. The queue is not idle until done is called.
func (q *queues) take(name string) {
	one := q.byName[name]
	one.after = ""
	if len(one.leaving.ids) > 0 {
		one.served, one.leaving = one.leaving, waiting{}
	} else {
		one.served, one.others = one.others, waiting{}
	}
}

// done ends the work on what take has taken from the queue.
func (q *queues) done(name string) {
	one := q.byName[name]
	for _, held := range one.served.holds {
		at := slices.Index(q.holders[held], name)
		q.holders[held] = slices.Delete(q.holders[held], at, at+1)
		if len(q.holders[held]) == 0 {
			delete(q.holders, held)
		}
	}
	one.served = waiting{}
	q.order = slices.DeleteFunc(q.order, func(other string) bool { return other == name })
	if len(one.leaving.ids)+len(one.others.ids) > 0 {
		q.order = append(q.order, name) // behind the queues that have waited meanwhile
	} else {
		delete(q.byName, name)
	}
}

// inQueues calls do for each element of a list: in order within a queue, and concurrently across queues. After the
// first failure it starts nothing more, cancels the calls in progress, and returns that failure.
func inQueues[T any](ctx context.Context, list []T, queue func(T) string, do func(context.Context, T) error) error {
	byQueue := map[string][]T{}
	for _, one := range list {
		byQueue[queue(one)] = append(byQueue[queue(one)], one)
	}
	group, working := errgroup.WithContext(ctx)
	group.SetLimit(workers)
	for _, elements := range byQueue {
		group.Go(func() error {
			for _, one := range elements {
				if working.Err() != nil {
					break
				}
				if err := do(working, one); err != nil {
					return err
				}
			}
			return nil
		})
	}
	return cmp.Or(group.Wait(), context.Cause(ctx))
}
