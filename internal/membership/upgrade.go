package membership

import (
	"context"

	"incusd/internal/state"
)

// finishUpgrade raises the store's format to the newest that the builds of all members know. It waits while a rollout holds the
// format. finishUpgrade returns when ctx ends or the format is that of this build, because no older server can join afterwards.
func (t *term) finishUpgrade(ctx context.Context) {
	for {
		view := t.env.Store.Local()
		if view.CommandVersion() >= state.CommandVersion {
			return
		}
		if next := t.nextFormat(view.View); next.Version > view.CommandVersion() && !view.HoldsFormat() {
			if err := t.propose(ctx, state.KindClusterUpgrade, next); err == nil {
				t.env.Log.Info("All members are upgraded", "command_version", next.Version)
			} else if ctx.Err() == nil {
				t.env.Log.Warn("The store's format was not raised; retrying", "err", err)
			}
		}
		if !sleep(ctx, t.set.RetryInterval, view.WatchMembers()) {
			return
		}
	}
}

// nextFormat returns the newest format that all members know; version 0 unless each of them answers. Members that a recovery has
// fenced do not count.
func (t *term) nextFormat(view *state.View) state.ClusterUpgrade {
	next := state.ClusterUpgrade{Version: state.CommandVersion}
	for _, m := range append(view.Members(), view.Joining()...) {
		if m.Fenced != 0 {
			continue
		}
		knows := t.raft.BuildKnows(m.ID)
		// A silent member may come back with another build than it had.
		if !t.answers(m.ID) && m.ID != t.env.Store.ID() || knows < state.MinCommandVersion {
			return state.ClusterUpgrade{}
		}
		next.Version, next.Members = min(next.Version, knows), append(next.Members, m.ID)
	}
	return next
}
