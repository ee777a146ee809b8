package entities

import (
	"errors"
	"sync"

	"incusd/api"
	"incusd/internal/host/network"
)

// Recheck makes the applier start an entity once more, since it may have stopped working or may work again. The result
// is reported like that of any start. Recheck does not block.
func (a *Applier) Recheck(id string) {
	a.rechecks.add(id)
	a.kicks.Notify()
}

// rechecks has the IDs of entities to start once more. The zero value is ready to use.
type rechecks struct {
	mu  sync.Mutex
	ids []string
}

func (r *rechecks) add(id string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.ids = append(r.ids, id)
}

// take removes all IDs and returns them.
func (r *rechecks) take() []string {
	r.mu.Lock()
	defer r.mu.Unlock()
	ids := r.ids
	r.ids = nil
	return ids
}

// isDegraded reports whether err is that of a usable network that lacks a feature.
func isDegraded(err error) bool { return errors.As(err, new(network.DegradedError)) }

// transientError is the error of a created entity that is currently unusable. The applier retries automatically.
type transientError struct{ error }

func (n transientError) Unwrap() error { return n.error }

func (transientError) Is(target error) bool { return target == error(api.Unavailable) }
