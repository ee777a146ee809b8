package instances

import (
	"context"
	"errors"

	"incusd/api"
	"incusd/internal/state"
)

// activate completes the promotion of an instance to this member. Autostart then starts the container.
func (r *runner) activate(ctx context.Context, view *state.View, i *state.Instance) error {
	if err := r.removeContainer(ctx); err != nil { // of an earlier time as the owner
		return err
	}
	if err := r.cfg.Replicas.Activate(ctx, view, r.id); err != nil {
		return err
	}
	_, config, err := arrivedRow(view, r.id)
	if err != nil { // the start fails for the same reason, and records it
		config = map[string]string{state.PowerKey: state.PowerStopped}
	}
	r.report(eventUnblocked)
	return r.cfg.Propose(ctx, state.KindReplicaActivate, state.ReplicaActivate{ID: i.ID, Generation: i.Generation, Config: config}, nil)
}

// mayBePromoted reports whether the holder of an instance's replica may have taken over although a stale row does not show it.
// A container that this daemon has seen running may restart, because it would otherwise still be running. A failover
// lease rules a takeover out.
func (r *runner) mayBePromoted() bool {
	replication, ok := r.cfg.Store.Local().Replication(r.id)
	restarts := r.intent.state == intentBackoff // which continues the run
	return ok && replication.Holder != "" && r.run == nil && !restarts && !r.cfg.Leases.Leased(r.id)
}

// isUnconfirmed reports whether a recovery may have forgotten a takeover, so that a start would be refused.
func (r *runner) isUnconfirmed(view *state.View) bool {
	replication, ok := view.Replication(r.id)
	return ok && view.Unconfirmed(replication) != "" && !r.cfg.Leases.Leased(r.id)
}

func errMayBePromoted(i *state.Instance) error {
	return api.Errorf(api.NoQuorum, "No quorum: the replica of instance %q may have been promoted on another member", i.Name).
		WithHint("it can start when this member reaches the cluster again. If you are sure that it runs nowhere else: incus start --force %s", commandTarget(i))
}

// beginFirstStart records that the container of a promoted instance may run from now on, which keeps the former owner from
// taking it back. view is that of i, because the takeover may have been undone since. If the start fails, the caller passes the
// error to the returned function.
func (r *runner) beginFirstStart(ctx context.Context, view *state.View, i *state.Instance) (failed func(error), err error) {
	replication, ok := view.Replication(r.id)
	if !ok || replication.Takeover == nil {
		return func(error) {}, nil
	}
	step := state.ReplicaTakeover{Instance: i.ID, Generation: i.Generation, Step: state.TakeoverStarting}
	if replication.Takeover.Starting { // the outcome of an earlier attempt is unknown
		step.Step = state.TakeoverKeep
	}
	if err := r.cfg.Propose(ctx, state.KindReplicaTakeover, step, nil); err != nil {
		return nil, err
	}
	return func(failure error) {
		// An interrupted start may continue without this daemon.
		if status, err := r.status(r.id); err != nil || isActive(status) || r.run != nil || errors.Is(ctx.Err(), context.Canceled) {
			return
		}
		ctx, cancel := cleanupContext(ctx)
		defer cancel()
		step.Step, step.Failure = state.TakeoverFailed, api.AsError(failure).Message
		if errors.As(failure, new(killedAfterStart)) {
			step.Step = state.TakeoverKeep
		}
		if err := r.cfg.Propose(ctx, state.KindReplicaTakeover, step, nil); err != nil {
			r.cfg.Log.Warn("cannot record a failed start after a takeover", "instance", i.Name, "project", i.Project, "err", err)
		}
	}, nil
}
