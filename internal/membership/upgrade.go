package membership

import (
	"context"

	"incusd/internal/state"
)

// finishUpgrade tells the cluster when all members know the commands of this leader's build. From then on the members
// use what that build has brought. It waits while a rollout holds the format. finishUpgrade returns when ctx ends or
// when that is done, because no server with an older build can join afterwards.
func (t *term) finishUpgrade(ctx context.Context) {
	for {
		view := t.env.Store.Local()
		if view.CommandVersion() >= state.CommandVersion {
			return
		}
		if able := t.upgraded(view.View); able != nil && !view.HoldsFormat() {
			body := state.ClusterUpgrade{Version: state.CommandVersion, Members: able}
			if err := t.propose(ctx, state.KindClusterUpgrade, body); err == nil {
				t.env.Log.Info("All members are upgraded", "command_version", state.CommandVersion)
				return
			}
		}
		if !sleep(ctx, t.set.RetryInterval, view.WatchMembers()) {
			return
		}
	}
}

// upgraded lists all members if each of them answers and runs a build that knows the commands of this one; otherwise it
// returns nil. Members that a recovery has fenced do not count.
func (t *term) upgraded(view *state.View) []string {
	var able []string
	for _, m := range append(view.Members(), view.Joining()...) {
		switch {
		case m.Fenced != 0:
		case !t.answers(m.ID) && m.ID != t.env.Store.ID():
			return nil // it may come back with another build than it had
		case t.raft.BuildKnows(m.ID) < state.CommandVersion:
			return nil
		default:
			able = append(able, m.ID)
		}
	}
	return able
}
