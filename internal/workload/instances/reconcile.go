package instances

import (
	"context"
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
	// stale says that there was no quorum for the read.
	stale bool
}

// reconcile executes the planned steps of an instance. It leaves a start to the autostart loop, which orders the starts of
// all instances. It reports whether the runner has nothing to remember any more. freeSlot is called before a long wait.
func (r *runner) reconcile(ctx context.Context, freeSlot func()) (idle bool) {
	next, err := r.converge(ctx, freeSlot)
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
		if r.stoppedByDaemon && next.desired.owner == ownedThere && r.mayHaveLeft(r.id) { // a rollback must find that the move has stopped it
			r.retryAfter(retryInterval)
			return false
		}
		return next.desired.owner != ownedHere && r.run == nil
	}
	return false
}

// converge executes steps until there is none, one fails, a start is due, the store is needed, or a request waits. It
// returns the last decision.
func (r *runner) converge(ctx context.Context, freeSlot func()) (decision, error) {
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
				break
			}
			next, err = r.decideFromStore(ctx)
		}
		if err != nil || next.step == stepStart || next.step == stepAwaitStore || next.step == stepAwaitData {
			return next, err
		}
		if next.step == stepNone {
			r.powerDecided = r.powerDecided || synced
			return next, nil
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
	i, record := r.localRow(view, r.id), r.journal.get(r.id)
	r.powerDecided = r.powerDecided || record != nil && record.Requested
	o, err := r.observe(view, i)
	if err != nil {
		return decision{}, err
	}
	d := desiredState(view, i, r.cfg.Store.ID())
	d.offline, d.unsaved, d.unconfirmed = offline, record != nil, r.isUnconfirmed(view)
	d.startsOffline = d.startsOffline && r.outdated == nil && !r.mayHaveLeft(r.id) && !r.mayBePromoted()
	if d.evacuated || d.lacksData || r.database != r.cfg.Store.ID() { // the end of either, or a join, is a reason to try again
		r.startFailures = 0
	}
	r.database = r.cfg.Store.ID()
	if d.evacuated && d.running && d.owner == ownedHere { // also if an earlier daemon has stopped it, before a reboot
		r.stoppedByDaemon = true
	}
	r.observeRestart(view, i, d, &o)
	return decision{step: plan(d, o), view: view, row: i, desired: d}, nil
}

func (r *runner) observe(view *state.View, i *state.Instance) (o observed, err error) {
	now := time.Now()
	o = observed{
		plugged: !r.cleanup.unplugged && !now.Before(r.cleanup.unplugRetry), mayBeFrozen: !r.cleanup.thawed, stoppedByDaemon: r.stoppedByDaemon,
		powerDecided: r.powerDecided, startFailures: r.startFailures, outlastedEvacuation: r.observeEvacuation(view, i),
	}
	if r.run != nil { // before the status: an exit in between must not look like a new run
		exit := r.run.exit.Load()
		o.watched, o.exited, o.rebooted = true, exit != nil, exit != nil && exit.Reboot
		o.startReported, o.stopRequested = r.run.reported, r.run.stopRequested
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
	if exited := d.step == stepRecordExit || d.step == stepRestart || d.step == stepDelayRestart; exited && !r.run.stopRequested {
		if err := r.cfg.Replicas.CheckPools(ctx, d.view, r.id); err != nil {
			return err
		}
	}
	switch d.step { // these have their own timeouts
	case stepEvacuate:
		return r.stopForEvacuation(ctx, d.view, d.row)
	case stepRestart:
		if d.desired.keepsTrying() {
			return r.startOrDelay(ctx, d.view, d.row)
		}
		return r.startAgain(ctx, d.view, d.row, nil)
	case stepDelayRestart:
		return r.delayRestart(ctx, d.row, "shutdown", r.exitCause())
	case stepRestartDelayed:
		return r.startOrDelay(ctx, d.view, d.row)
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
		settle := state.InstanceSettle{ID: r.id, Generation: d.row.Generation, Config: map[string]string{newVolumesKey: ""}}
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
		return r.finishStop(ctx, d.view, d.row, "shutdown", nil)
	case stepReportNoData:
		return r.recordPower(ctx, d.row, powerChange{running: d.row.Running, failure: d.view.CheckData(r.id).Error()})
	case stepStayStopped:
		return r.recordStop(ctx, d.row, powerChange{})
	}
	return nil
}
