package instances

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"

	"incusd/api"
	"incusd/internal/base/collect"
	"incusd/internal/host/network"
	"incusd/internal/state"
	"incusd/internal/workload/instances/idmap"
	"incusd/internal/workload/instances/spec"
	"incusd/internal/workload/instances/validate"
	"incusd/internal/workload/moves"
)

// CheckArrival rejects an instance whose settings after a move do not fit this host. after is the state after the switch.
func (c *Containers) CheckArrival(before, after *state.View, id string) error {
	former, _ := before.Instance(id)
	next, _, err := arrivedRow(after, id)
	if err != nil {
		return err
	}
	if c.shuttingDown.Load() {
		return api.Errorf(api.ShuttingDown, "The target of the move is shutting down")
	}
	known := former.Clone() // a client has no say in volatile keys
	maps.DeleteFunc(known.Config, func(key, _ string) bool { return state.IsVolatile(key) })
	requested := next.Clone()
	requested.Config = state.WithoutVolatile(next.Config)
	if err := validate.Config(after, known, requested); err != nil {
		return err
	}
	if !next.Running && next.MemberID == former.MemberID {
		return validate.ChangedDevices(after, former, next)
	}
	if quiet := slog.New(slog.DiscardHandler); next.Running {
		err = c.checkRunnable(after, next, quiet)
	} else { // its NICs can be changed before its next start
		_, err = checkHostDevices(after, next, func(network.NIC) error { return nil }, quiet)
	}
	if err != nil {
		return api.Errorf(api.BadRequest, "The instance cannot run on member %q: %v", after.MemberName(next.MemberID), err).
			WithHint("%s", cmp.Or(api.AsError(err).Hint, "fix that on the member, change the instance, or choose another member"))
	}
	return nil
}

// arrivedRow returns an instance in the state after its switch, with this host's ID map and without the traces of its last
// run, and the keys that have changed for that. Its MAC addresses stay. Files are not shifted on disk, so any ID map fits them.
func arrivedRow(after *state.View, id string) (next *state.Instance, changed map[string]string, err error) {
	i, ok := after.Instance(id)
	if !ok {
		return nil, nil, errNotFound()
	}
	next = i.Clone()
	setConfig(next, nil)
	maps.DeleteFunc(next.Config, func(key, _ string) bool {
		_, isHostName := hostNameKeyDevice(key)
		return isHostName || key == state.ReadyKey
	})
	if next.Config[state.PowerKey] != "" {
		next.Config[state.PowerKey] = state.PowerStopped
	}
	if _, err := spec.AssignNICs(after, next); err != nil {
		return nil, nil, err
	}
	if err := idmap.Assign(after, next); err != nil {
		return nil, nil, err
	}
	if next.Config["volatile.idmap.current"] != "" {
		next.Config["volatile.idmap.current"] = next.Config["volatile.idmap.next"]
	}
	return next, collect.Changes(i.Config, next.Config), nil
}

// Arrive is the target's part of a move whose data is complete: it proposes the switch, and starts the container if it should
// run. generation is that of the stopped instance. Once it has the instance's lock, the end of ctx does not interrupt it.
func (c *Containers) Arrive(ctx context.Context, m *state.Move, generation uint64) error {
	return c.runners.do(ctx, m.Subject(), opArrive, func(r *runner) error { return r.arrive(m, generation) })
}

func (r *runner) arrive(m *state.Move, generation uint64) error {
	ctx, cancel := context.WithTimeout(r.ctx, operationTimeout)
	defer cancel()
	after, err := r.cfg.Store.Local().AfterSwitch(m)
	if err != nil {
		return err
	}
	next, config, err := arrivedRow(after, r.id)
	if err != nil {
		return err
	}
	if m.Source != m.Target || next.Running { // from here on, runtime files mean that the new root volume may have been in use
		if err := r.removeContainer(ctx); err != nil {
			return err
		}
	}
	if err := r.cfg.Failpoint.At(moves.PointPrepared); err != nil {
		return err
	}
	r.offline = false
	r.report(eventUnblocked)
	body := state.MoveSwitch{ID: m.ID, Generation: generation, Config: config}
	if err := r.cfg.Propose(ctx, state.KindMoveSwitch, body, nil); err != nil {
		return err
	}
	if err := r.cfg.Failpoint.At(moves.PointSwitched); err != nil {
		return err
	}
	return r.startArrived(ctx, false)
}

// resumeArrival completes a move that has switched to this member, after a crash or a failed proposal.
func (r *runner) resumeArrival(ctx context.Context, i *state.Instance) error {
	// A rollback whose outcome is unknown must not take effect after the start.
	supersede := state.InstancePower{ID: i.ID, Generation: i.Generation, Running: i.Running, Supersede: true}
	if err := r.cfg.Propose(ctx, state.KindInstancePower, supersede, nil); err != nil {
		return err
	}
	hasRun, err := r.hasRun(r.id)
	if err != nil {
		return err
	}
	r.awaitPending(ctx, r.id)
	return r.startArrived(ctx, hasRun)
}

// startArrived starts the container if its move is in the phase MoveStarting, and records the outcome of the move. A failed
// start returns the instance to the source unless the container may have run here, because its writes would be lost. One that
// had failed to start on the source stays too, and is tried again here.
func (r *runner) startArrived(ctx context.Context, hasRun bool) error {
	view, i, err := r.ownedRow()
	if err != nil {
		return err
	}
	m, ok := view.MoveOf(r.id)
	if !ok || m.Phase != state.MoveStarting {
		return nil
	}
	status, err := r.awaitInit(ctx)
	if err != nil {
		return err
	}
	if !isActive(status) && i.Running {
		r.endRun()
		r.arriving = true
		failure := r.start(ctx, view, i, "started", nil)
		r.arriving = false
		if status, err = r.status(r.id); err != nil || errors.Is(ctx.Err(), context.Canceled) {
			return errors.Join(failure, err, ctx.Err())
		}
		if failure != nil && !hasRun && r.run == nil && !isActive(status) && !m.Former.HasFailedToStart() {
			return r.rollBackMove(view, m, i, failure)
		}
	}
	if err := r.cfg.Failpoint.At(moves.PointStarted); err != nil {
		return err
	}
	// The start may have used up the time of ctx.
	return r.cfg.ProposeWithin(r.ctx, cleanupTimeout, state.KindMoveFinish, state.MoveFinish{ID: m.ID, Generation: i.Generation}, nil)
}

func (r *runner) rollBackMove(view *state.View, m *state.Move, i *state.Instance, failure error) error {
	ctx, cancel := context.WithTimeout(r.ctx, cleanupTimeout)
	defer cancel()
	if err := r.removeContainer(ctx); err != nil {
		return err
	}
	if err := r.cfg.Failpoint.At(moves.PointFailed); err != nil {
		return err
	}
	why := fmt.Sprintf("The instance did not start on member %q: %v", view.MemberName(m.Target), failure)
	if m.Source == m.Target {
		why = fmt.Sprintf("The instance did not start after its move: %v", failure)
	}
	return r.cfg.Propose(ctx, state.KindMoveAbort, state.MoveAbort{ID: m.ID, Failure: why, RollBack: true, Generation: i.Generation}, nil)
}
