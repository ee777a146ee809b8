package controller

import (
	"context"

	"incusd/internal/base/wait"
	"incusd/internal/state"
)

// A Watch selects tables. It returns a channel that is closed when one of them changes after view.
type Watch func(view *state.View) <-chan struct{}

// Members watches the cluster, its members, its Raft servers and the trusted certificates.
func Members(view *state.View) <-chan struct{} { return view.WatchMembers() }

// Entities watches the tables of Members, and those of the resources, such as pools, instances and moves.
func Entities(view *state.View) <-chan struct{} { return view.WatchEntities() }

// Settings watches the tables of Members, and the cluster's configuration without the keys user.*.
func Settings(view *state.View) <-chan struct{} { return view.WatchSettings() }

// AllTables also watches the tables that Entities omits, such as the configuration and the rounds of replication.
func AllTables(view *state.View) <-chan struct{} { return view.Watch() }

// Await blocks until done accepts the local view, and reports whether that was before ctx ended. It calls done at least
// once, and again after each change of the watched tables.
func (e Env) Await(ctx context.Context, watch Watch, done func(*state.View) bool) bool {
	for {
		view := e.Store.Local().View
		if done(view) {
			return true
		}
		select {
		case <-watch(view):
		case <-ctx.Done():
			return false
		}
	}
}

// A Signal wakes a loop. Notifications that arrive while the loop is busy are merged into one.
type Signal chan struct{}

// NewSignal returns a Signal without a pending notification.
func NewSignal() Signal { return make(Signal, 1) }

// Notify wakes the loop, now or when it next waits. It does not block.
func (s Signal) Notify() {
	wait.Notify(s)
}
