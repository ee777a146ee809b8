package instances

import (
	"cmp"
	"context"
	"fmt"

	"incusd/api"
	"incusd/internal/state"
)

// A container that awaits an automatic restart is stopped, and its row still says that it should run. The delay is only in the
// memory of package health. The next daemon, or the next owner, therefore starts the container at once.

// observeRestart brings package health up to date with an instance, and sets o.restartDue. i may be nil.
func (r *runner) observeRestart(view *state.View, i *state.Instance, d desired, o *observed) {
	isHere := d.owner == ownedHere || d.owner == ownerless
	switch {
	case o.watched && !o.hasExited() && isHere:
		r.followHealth(view, i)
	case !o.watched && (!isHere || !d.running || d.evacuated):
		r.health.Forget(r.id)
	}
	isPending, isDue := r.health.Restart(r.id)
	if isActive(o.status) {
		o.restartDue = isDue && o.status == api.Running && !probeTargets{r.host, r.set}.IsExempt(r.id)
	} else {
		o.restartDue = isDue || !isPending
	}
}

func (r *runner) scheduleRestart(i *state.Instance, cause string) {
	delay := r.health.ScheduleRestart(r.id, cause)
	r.cfg.Log.Warn("instance restart scheduled", "instance", i.Name, "project", i.Project, "delay", delay, "reason", cause)
}

// restartUnhealthy stops a running container and starts it again. It leaves a container running whose start would be refused.
func (r *runner) restartUnhealthy(ctx context.Context, view *state.View, i *state.Instance) error {
	config, _ := view.Expand(i)
	if err := r.checkRestartable(ctx, view, i); err != nil {
		r.scheduleRestart(i, "it was unhealthy, and could not be restarted: "+err.Error())
		return nil
	}
	// The run is kept: if the start is not reached, the reconciler sees its exit as a reboot.
	err := r.set.halt(ctx, r.op, i, config, stopOrder{cause: causeUnhealthy})
	if err != nil || r.op.forced.Err() != nil { // a forced stop records the result next
		return err
	}
	r.unplug(ctx)
	view, i, err = r.load(ctx, nil) // the shutdown may have taken long
	if err != nil {
		return err
	}
	return r.restartUnattended(ctx, view, i)
}

// mayBeSaving reports whether a container may still be shutting down for planned work or a request that has stopped waiting. A
// container that passes a probe after the time for such a shutdown has ignored its signal.
func (r *runner) mayBeSaving() bool {
	since := r.cfg.Runtime.AwaitedSince(r.id)
	return !since.IsZero() && r.health.PassedAt(r.id).Before(since.Add(defaultStopTimeout))
}

// checkRestartable returns the first known reason for which a container must not be killed, or its start would be refused.
func (r *runner) checkRestartable(ctx context.Context, view *state.View, i *state.Instance) error {
	if r.mayBeSaving() {
		return fmt.Errorf("it may still be shutting down; to kill it: incus restart --force %s", commandTarget(i))
	}
	if err := cmp.Or(r.checkMayRun(view, i), r.CheckRunnable(view, i)); err != nil {
		return err
	}
	if err := r.cfg.Replicas.CheckPools(ctx, view, r.id); err != nil {
		return err
	}
	return r.admit(ctx, i)
}
