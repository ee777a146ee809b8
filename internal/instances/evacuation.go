package instances

import (
	"cmp"
	"context"
	"slices"
	"time"

	"incusd/api"
	"incusd/internal/state"
)

// isEvacuated reports whether the owner of an instance is evacuated.
func isEvacuated(view *state.View, i *state.Instance) bool {
	m, ok := view.Member(i.MemberID)
	return ok && m.Maintenance != ""
}

func checkNotEvacuated(view *state.View, i *state.Instance) error {
	if isEvacuated(view, i) {
		return api.Errorf(api.NotAuthorized, "Cluster member is evacuated").WithHint("its instances start again after: incus cluster restore MEMBER")
	}
	return nil
}

// stopForEvacuation stops a container and keeps its desired state, so that it starts again when its member is restored.
func (r *runner) stopForEvacuation(ctx context.Context, view *state.View, i *state.Instance) error {
	config, _ := view.Expand(i)
	action := config["cluster.evacuate"]
	if m, ok := view.Member(i.MemberID); ok {
		action = cmp.Or(m.MaintenanceMode, action)
	}
	r.endRun()
	r.evacuated = true
	return r.halt(ctx, r.op, r.id, config, action)
}

// EvacuationTimeout is how long the instances of an evacuated member may take to stop.
func EvacuationTimeout(view *state.View, member string) time.Duration {
	longest := defaultShutdownTimeout
	for _, i := range view.InstancesOn(member) {
		config, _ := view.Expand(i)
		longest = max(longest, shutdownTimeout(config))
	}
	return longest + 2*retryInterval
}

// CountMovable counts the running instances of a member that an evacuation in that mode should move rather than stop.
func CountMovable(view *state.View, member, mode string) (n int) {
	for _, i := range view.InstancesOn(member) {
		config, _ := view.Expand(i)
		action := config["cluster.evacuate"]
		if mode != "" && mode != "auto" {
			action = mode
		}
		if i.Running && !slices.Contains([]string{"stop", "force-stop", "stateful-stop"}, action) {
			n++
		}
	}
	return n
}
