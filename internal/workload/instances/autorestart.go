package instances

import (
	"cmp"
	"context"
	"fmt"

	"incusd/api"
	"incusd/internal/state"
)

// A container that awaits an automatic restart is stopped, and its row still says that it should run. The delay is only in the
// memory of package health. The next daemon, or the next owner, therefore starts the container at once, as after a boot.

// observeRestart brings package health up to date with an instance, and adds the pending restart to o. i may be nil.
func (r *runner) observeRestart(view *state.View, i *state.Instance, d desired, o *observed) {
	isHere := d.owner == ownedHere || d.owner == ownerless
	switch {
	case o.watched && !o.exited && isHere:
		r.followHealth(view, i)
	case !o.watched && (!isHere || !d.running || d.evacuated):
		r.health.Forget(r.id)
	}
	o.restartPending, o.restartDue = r.health.Restart(r.id)
	if o.restartDue && isActive(o.status) {
		o.restartDue = o.status == api.Running && !probeTargets{r.host, r.set}.IsExempt(r.id)
	}
}

// delayRestart records that a container has stopped, with an event unless that is empty, and schedules its restart.
func (r *runner) delayRestart(ctx context.Context, i *state.Instance, event, cause string) error {
	ctx, cancel := context.WithTimeout(ctx, operationTimeout)
	defer cancel()
	if err := r.recordStop(ctx, i, powerChange{running: true, event: event, failure: i.Failure}); err != nil {
		return err
	}
	r.scheduleRestart(i, cause)
	return nil
}

func (r *runner) scheduleRestart(i *state.Instance, cause string) {
	delay := r.health.ScheduleRestart(r.id, cause)
	r.cfg.Log.Warn("instance restart scheduled", "instance", i.Name, "project", i.Project, "delay", delay, "reason", cause)
}

// exitCause describes the exit of the watched container.
func (r *runner) exitCause() string { return cmp.Or(r.run.exit.Load().Cause, "it exited") }

func startFailureCause(err error) string { return "its start failed: " + err.Error() }

// startOrDelay restarts a stopped container. If the start fails, it schedules another.
func (r *runner) startOrDelay(ctx context.Context, view *state.View, i *state.Instance) error {
	err := r.start(ctx, view, i, "restarted", nil)
	if err == nil || !r.hasStartFailed(ctx, err) {
		return err
	}
	event := ""
	if i.Config[state.PowerKey] == state.PowerRunning { // the end of the previous run is not recorded yet
		event = "shutdown"
	}
	return r.delayRestart(ctx, i, event, startFailureCause(err))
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
	return r.startOrDelay(ctx, view, i)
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
