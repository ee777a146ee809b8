package lifecycle

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"incusd/api"
	"incusd/internal/base/wait"
	"incusd/internal/state"
	"incusd/internal/workload/entities"
)

const (
	// settleTimeout limits the wait for the pools and networks of a restored member.
	settleTimeout = 15 * time.Second
	settlePoll    = 100 * time.Millisecond
)

// describeRestored waits until the restored member has set up its pools and networks, and has looked for its data. It adds to out
// what is missing.
func (l *Lifecycle) describeRestored(ctx context.Context, out *api.ClusterRestored) {
	if !l.awaitSettled(ctx) {
		out.Problems = append(out.Problems,
			"The server is still setting up its pools and networks, so more data may be missing: see incus cluster doctor")
	}
	view := l.current.Local()
	for _, p := range view.RecordsWithoutData() {
		out.WithoutData = append(out.WithoutData, view.DescribeRecord(p))
	}
	target := ""
	if view.Cluster().Enabled {
		target = " --target " + out.ServerName
	}
	for _, u := range entities.AllUnfinished(view) {
		if !u.Errored {
			continue
		}
		problem := fmt.Sprintf("The %s %q is not ready: %s", strings.ReplaceAll(u.Kind, "-", " "), u.Name, u.Reason)
		if u.Kind == state.EntityNetwork {
			problem += fmt.Sprintf(". If it names an interface or an address of the former server: incus network set %s KEY=VALUE%s", u.Name, target)
		}
		out.Problems = append(out.Problems, problem)
	}
	forwards := view.ForwardsOn(l.current.ID())
	for _, r := range view.AwaitedMembers() {
		forwards = append(forwards, view.ForwardsOn(r.ID)...)
	}
	if len(forwards) > 0 {
		out.Problems = append(out.Problems, "These forwards work only if their listen address leads to the server that runs their target; "+
			"otherwise create them again with its address: "+strings.Join(forwards, ", "))
	}
}

// awaitSettled reports whether the member has reconciled all entities and surveyed its pools within settleTimeout.
func (l *Lifecycle) awaitSettled(ctx context.Context) bool {
	ctx, cancel := context.WithTimeout(ctx, settleTimeout)
	defer cancel()
	isPending := func(u entities.Unfinished) bool { return !u.Errored }
	for ; ctx.Err() == nil; wait.Sleep(ctx, settlePoll) {
		if !slices.ContainsFunc(entities.AllUnfinished(l.current.Local()), isPending) && l.cfg.Survey(ctx) == nil {
			return true
		}
	}
	return false
}
