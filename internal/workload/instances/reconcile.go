package instances

import (
	"context"
	"slices"
	"time"

	"incusd/internal/controller"
	"incusd/internal/state"
	"incusd/internal/workload/instances/spec"
)

// A decision is a planned step, with the state that it was planned from.
type decision struct {
	step step
	view *state.View
	// row is nil if the cluster has no such instance.
	row     *state.Instance
	desired desired
	exit    event
	// stale says that there was no quorum for the read.
	stale bool
}

// reconcile executes the planned steps of an instance. It leaves a start to the autostart loop, which orders the starts of
// all instances. It reports whether the runner has nothing to remember any more. freeSlot is called before a long wait.
func (r *runner) reconcile(ctx context.Context, freeSlot func()) (idle bool) {
	next, err := r.converge(ctx, freeSlot)
	r.noteOutage(next.step, err)
	switch {
	case ctx.Err() != nil:
	case err != nil:
		if r.lastError.IsNew(err) {
			r.cfg.Log.Warn("instance reconciliation failed; retrying", "id", r.id, "step", next.step, "err", err)
		}
		r.retryAfter(retryInterval)
	case next.step == stepAwaitStore && next.stale:
		r.set.quorumLost.Notify()
	case next.step == stepAwaitStore:
		r.retryAfter(retryInterval)
	case next.step == stepStart && startsAtOnce(next.view, next.row):
		r.set.startAtOnce(r.id)
	case next.step == stepStart:
		r.set.startDue.Notify()
	case next.step == stepNone && next.view != nil:
		r.lastError = controller.LastError{}
		if retry, ok := r.nextRetry(); ok {
			r.retryAfter(retry)
			return false
		}
		return next.desired.owner != ownedHere && r.run == nil
	}
	return false
}

// converge executes steps until there is none, one fails, a start is due, the store is needed, or a request waits. It
// returns the last decision.
func (r *runner) converge(ctx context.Context, freeSlot func()) (decision, error) {
	if err := r.applyBoot(ctx); err != nil {
		return decision{}, err
	}
	r.offline = false
	for ctx.Err() == nil && !r.shuttingDown.Load() && !r.yield() {
		synced := r.set.synced.Load() // before the view that it vouches for
		local := r.cfg.Store.Local()
		if !local.Loaded() {
			break
		}
		next, err := r.decide(local.View, false)
		if err == nil && next.step.needsStore() {
			if !synced { // Run triggers all instances when that changes
				return decision{step: stepAwaitStore}, nil
			}
			next, err = r.decideFromStore(ctx)
		}
		if err != nil || slices.Contains([]step{stepNone, stepStart, stepAwaitStore, stepAwaitData}, next.step) {
			return next, err
		}
		if next.step == stepEvacuate {
			if r.expectsShutdown.Load() {
				break
			}
			freeSlot()
		}
		if next.step == stepRestartUnhealthy || next.step == stepSettleUpdate {
			freeSlot()
		}
		if err := r.execute(ctx, next); next.step == stepWriteBack && isStoreFailure(err) {
			r.offline = true
		} else if err != nil {
			return next, err
		}
	}
	return decision{}, nil
}

// decideFromStore plans from a linearizable read or, without a quorum, offline. The runner stays offline for the rest of
// the reconciliation.
func (r *runner) decideFromStore(ctx context.Context) (decision, error) {
	view, err := r.readOrOffline(ctx)
	if err != nil {
		return decision{}, err
	}
	r.offline = r.offline || view.Stale != nil
	next, err := r.decide(view.View, r.offline)
	next.stale = view.Stale != nil
	return next, err
}

func (r *runner) decide(view *state.View, offline bool) (decision, error) {
	i := r.localRow(view, r.id)
	d := desiredState(view, i, r.cfg.Store.ID())
	d.offline, d.unsaved, d.unconfirmed = offline, r.journal.get(r.id) != nil, r.isUnconfirmed(view)
	d.startsOffline = d.startsOffline && r.outdated == nil && !r.mayHaveLeft(r.id) && !r.mayBePromoted()
	r.followRow(d)
	r.followEvacuation(view, i)
	o, err := r.observe(view, i, d)
	if err != nil {
		return decision{}, err
	}
	r.observeRestart(view, i, d, &o)
	return decision{step: plan(d, o), view: view, row: i, desired: d, exit: o.exit}, nil
}

// followRow reports what others have changed in the row, such as a move or a recovery. The exit of a run is recorded first.
func (r *runner) followRow(d desired) {
	switch isHere := d.owner == ownedHere || d.owner == ownerless; {
	case r.run != nil:
	case isHere && d.running:
		r.report(eventWanted)
	default:
		r.report(eventStopped)
	}
	if d.evacuated || d.lacksData || r.database != r.cfg.Store.ID() { // the end of either, or a join, is a reason to try again
		r.report(eventUnblocked)
	}
	r.database = r.cfg.Store.ID()
}

func (r *runner) observe(view *state.View, i *state.Instance, d desired) (o observed, err error) {
	now := time.Now()
	o = observed{intent: r.intent, plugged: !r.cleanup.unplugged && !now.Before(r.cleanup.unplugRetry), mayBeFrozen: !r.cleanup.thawed}
	if r.run != nil { // before the status: an exit in between must not look like a new run
		o.watched, o.exit, o.startReported = true, r.exitEvent(d.autorestart), r.run.reported
	}
	if i != nil && i.Phase == state.InstanceCreating {
		if o.hasRun, err = r.hasRun(r.id); err != nil {
			return o, err
		}
	}
	o.status, err = r.status(r.id)
	o.configStale = i != nil && isActive(o.status) && r.config.isStale(spec.DigestOf(view, i), now)
	return o, err
}

// nextRetry returns the time until a step is due again whose failure has not held up the others.
func (r *runner) nextRetry() (d time.Duration, ok bool) {
	for _, at := range []time.Time{r.cleanup.unplugRetry, r.config.retry} {
		if wait := time.Until(at); wait > 0 {
			return wait, true
		}
	}
	return 0, false
}

func (r *runner) execute(ctx context.Context, d decision) error {
	// A container that has died with its disk must stay wanted, or the holder of its replica would not take it over.
	exited := d.step == stepRecordExit || d.step == stepRestart || d.step == stepDelayRestart
	if exited && r.intent.state != intentStopping {
		if err := r.cfg.Replicas.CheckPools(ctx, d.view, r.id); err != nil {
			return err
		}
	}
	switch d.step { // these have their own timeouts
	case stepEvacuate:
		return r.stopForEvacuation(ctx, d.view, d.row)
	case stepRestart, stepRestartDelayed:
		return r.restartUnattended(ctx, d.view, d.row)
	case stepRestartUnhealthy:
		return r.restartUnhealthy(ctx, d.view, d.row)
	case stepSettleUpdate:
		_, err := r.settleUpdate()
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, operationTimeout)
	defer cancel()
	switch d.step {
	case stepWatch:
		r.watch()
	case stepAwaitExit:
		_, err := r.cfg.Runtime.Wait(ctx, r.id)
		return err
	case stepThaw:
		err := r.cfg.Runtime.Release(r.id)
		r.cleanup.thawed = err == nil
		return err
	case stepUnplug:
		r.unplug(ctx)
	case stepKillStale:
		r.endRun()
		return r.set.kill(ctx, r.id, stopOrder{cause: causeFence}, "")
	case stepWriteBack:
		return r.writeBack(ctx, d.view)
	case stepComplete:
		settle := state.InstanceSettle{ID: r.id, Generation: d.row.Generation, Config: map[string]string{newVolumesKey: "", newPortsKey: ""}}
		return r.cfg.Propose(ctx, state.KindInstanceSettle, settle, nil)
	case stepDelete:
		return r.abandon(ctx, d.row)
	case stepFinishRebuild:
		return r.finishRebuild(ctx, d.view, d.row)
	case stepArrive:
		return r.resumeArrival(ctx, d.row)
	case stepActivate:
		return r.activate(ctx, d.view, d.row)
	case stepReportStart:
		r.run.autostarted = time.Now()
		return r.reportStart(ctx, d.row, "started", map[string]string{}, nil)
	case stepConfigure:
		_ = r.configure(ctx, d.view, d.row) // it logs the failure and schedules a retry
	case stepRecordExit:
		return r.finishStop(ctx, d.view, d.row, d.exit, powerChange{event: "shutdown"})
	case stepDelayRestart:
		return r.recordStop(ctx, d.row, d.exit, powerChange{event: "shutdown"})
	case stepReportNoData:
		return r.recordPower(ctx, d.row, powerChange{running: d.row.Running, failure: d.view.CheckData(r.id).Error()})
	case stepStayStopped:
		return r.recordStop(ctx, d.row, event{kind: eventRestartsDisabled}, powerChange{})
	}
	return nil
}
