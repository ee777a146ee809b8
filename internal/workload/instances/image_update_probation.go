package instances

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"incusd/api"
	"incusd/internal/base/collect"
	"incusd/internal/state"
	"incusd/internal/workload/health"
)

// An update is on probation from the switch of the root volume until it is committed or rolled back. Only a run that this daemon has
// seen working commits it, so the reconciler rolls back any probation that it finds interrupted.

const (
	// probationSettleTime is how long a new version without a health check must run.
	probationSettleTime = 10 * time.Second
	// The default and the bounds of the time in which a new version must become healthy.
	defaultProbationTimeout = 10 * time.Minute
	minProbationTimeout     = 15 * time.Second
	maxProbationTimeout     = 24 * time.Hour
)

// probationTimeout validates the timeout of a request.
func probationTimeout(seconds int) (time.Duration, error) {
	least, most := int(minProbationTimeout.Seconds()), int(maxProbationTimeout.Seconds())
	if seconds != 0 && (seconds < least || seconds > most) {
		return 0, api.Errorf(api.BadRequest, "Invalid timeout %d", seconds).WithHint("use %d to %d seconds", least, most)
	}
	return cmp.Or(time.Duration(seconds)*time.Second, defaultProbationTimeout), nil
}

// try runs the new version, and commits or rolls back the update. A stopped instance is committed without a start.
func (u *imageUpdate) try(ctx context.Context) error {
	view, i, err := u.ownedRow()
	if err != nil {
		return err
	}
	u.endRun()
	u.health.Forget(u.id)
	failure := ""
	if i.Running {
		failure = u.runProbation(ctx, view, i)
	}
	u.probation = probationResult{root: u.root, failure: failure, run: u.run}
	if err := u.cfg.Failpoint.At(PointUpdateTried); err != nil {
		return err
	}
	if failure != "" {
		u.report("Returning to the former version")
	}
	failure, err = u.settleUpdate()
	switch {
	case err != nil && failure == "":
		return fmt.Errorf("The new version works, but that is not recorded yet: %w", err) //nolint // shown to the user
	case err != nil:
		return fmt.Errorf("The update has failed: %s. The former version is not running yet: %w", failure, err) //nolint // shown to the user
	case failure != "":
		u.rollback = &rollback{instance: i, failure: failure, resumed: i.Running && u.op.forced.Err() == nil}
		return errors.New(failure)
	}
	u.result.Updated, u.result.Tested = true, i.Running
	return nil
}

// A rollback describes an update that has been rolled back.
type rollback struct {
	instance *state.Instance
	failure  string
	// resumed is false if the former version was not meant to start.
	resumed bool
}

// explainRollback returns the error of an update that has been rolled back. It first watches the former version for a short time,
// because that may be unable to read what the new version has written to a volume.
func (u *imageUpdate) explainRollback(ctx context.Context) error {
	i, former := u.rollback.instance, "The instance is stopped"
	if u.rollback.resumed {
		former = "The former version " + u.observeFormer(ctx, i)
	}
	return api.Errorf(api.Conflict, "The update of %s was rolled back: %s. %s", i.Name, u.rollback.failure, former).
		WithHint("see the output of both versions: incus console %s --show-log", commandTarget(i))
}

// observeFormer returns the state of the former version as the predicate of a sentence.
func (u *imageUpdate) observeFormer(ctx context.Context, i *state.Instance) string {
	ctx, cancel := context.WithTimeout(ctx, minProbationTimeout)
	defer cancel()
	switch outcome, err := u.health.Await(ctx, i.ID, probationSettleTime); {
	case err != nil:
		return "has been started, but is not known to work yet"
	case outcome == health.Healthy:
		return "is running again"
	case outcome == health.Unhealthy:
		return "is running, but is unhealthy: " + u.health.Report(i.ID).Problem
	}
	if code := u.exitKeys(i)[state.ExitCodeKey]; code != "" {
		return "is not running: it has exited with code " + code
	}
	return "is not running"
}

// runProbation starts the new version, and returns why it does not work; nothing if it does.
func (u *imageUpdate) runProbation(ctx context.Context, view *state.View, i *state.Instance) (failure string) {
	u.report("Starting the new version")
	defer u.health.BeginProbation(u.id)() // a migration of its data may take longer than the check allows for a start
	err := u.start(u.ctx, view, i, "restarted", nil)
	if err != nil {
		return "the new version did not start: " + api.AsError(err).Message
	}
	u.report(fmt.Sprintf("Waiting up to %v for the new version to become healthy", u.timeout))
	waiting, cancel := context.WithTimeout(ctx, u.timeout)
	defer cancel()
	outcome, err := u.health.Await(waiting, u.id, probationSettleTime)
	switch {
	case u.op.forced.Err() != nil || u.shuttingDown.Load():
		return "the instance was stopped"
	case errors.Is(err, context.DeadlineExceeded):
		failure = fmt.Sprintf("the new version was not healthy after %v (--timeout)", u.timeout)
		if last := u.health.Report(u.id).Health; last != nil && last.Failure != "" {
			failure += ": " + last.Failure
		}
		return failure
	case err != nil:
		return "it was canceled"
	case outcome == health.Unhealthy:
		return "the new version was unhealthy: " + u.health.Report(u.id).Problem
	case outcome == health.Exited:
		if code := u.exitKeys(i)[state.ExitCodeKey]; code != "" {
			return "the new version exited with code " + code
		}
		return "the new version exited"
	}
	return ""
}

// A probationResult is the verdict on a new root volume, which the runner keeps until the store has it.
type probationResult struct {
	root    string
	failure string
	// run is the run that has been tried; nil for a stopped instance.
	run *run
}

// failureOf returns why the root volume that is on probation must be rolled back; nothing if it is to be committed.
func (t probationResult) failureOf(root string, current *run) string {
	switch {
	case t.root != root:
		return "it was interrupted"
	case t.failure != "":
		return t.failure
	case t.run != current || t.run != nil && t.run.exit.Load() != nil:
		return "the new version did not keep running"
	}
	return ""
}

// settleUpdate commits an update that is on probation, or rolls it back and starts the former version. It returns the reason for a
// rollback. Only the daemon's exit interrupts it.
func (r *runner) settleUpdate() (failure string, err error) {
	ctx, cancel := context.WithTimeout(r.ctx, operationTimeout)
	defer cancel()
	view, i, err := r.loadLinearizably(ctx)
	if err != nil || i.Operation().Kind != state.OperationImageUpdate {
		return r.probation.failure, err
	}
	body := state.InstanceImageUpdate{ID: i.ID, Generation: i.Generation, Step: state.UpdateCommit, Root: i.Root()}
	failure = r.probation.failureOf(i.Root(), r.run)
	if failure != "" {
		r.probation = probationResult{root: i.Root(), failure: failure}
		failure += savedVolumes(view, i)
		body.Step, body.Failure = state.UpdateRollBack, failure
		admit, err := r.sessions.closeAll(ctx, r.id)
		if err != nil {
			return failure, err
		}
		defer admit()
		if _, err := r.haltForUpdate(r.ctx, view, i, stopOrder{cause: causeRollback}); err != nil {
			return failure, err
		}
		if err := r.cfg.Failpoint.At(PointUpdateStopped); err != nil {
			return failure, err
		}
		r.endRun()
		r.health.Forget(r.id)
	}
	ctx, cancel = context.WithTimeout(r.ctx, operationTimeout) // the shutdown may have taken long
	defer cancel()
	if err := r.cfg.Propose(ctx, state.KindInstanceImageUpdate, body, nil); err != nil {
		return failure, err
	}
	if err := r.cfg.Failpoint.At(PointUpdateSettled); err != nil || failure == "" {
		return failure, err
	}
	r.deleteSpare(ctx, body.Root) // before the start, because the new version may have filled the pool
	if view, i, err = r.ownedRow(); err != nil {
		return failure, err
	}
	return failure, r.resumeFormer(view, i)
}

// savedVolumes names the snapshots of custom volumes that an update has taken, as the continuation of a sentence.
func savedVolumes(view *state.View, i *state.Instance) string {
	snap, ok := view.SnapshotNamed(i.ID, i.Operation().Rollback.Snapshot)
	if !ok || len(snap.Parts) == 0 {
		return ""
	}
	names := collect.Map(ShowSnapshotWithVolumes(view, i, snap).Volumes, func(volume api.InstanceSnapshotVolume) string {
		return volume.Name + "/" + volume.Snapshot
	})
	return fmt.Sprintf("; its volumes keep what the new version wrote, unless you run incus snapshot restore %s %s (volume snapshots: %s)",
		commandTarget(i), snap.Name, strings.Join(names, ", "))
}

// haltForUpdate shuts a container down, and reports whether it was running. The desired state stays.
func (r *runner) haltForUpdate(ctx context.Context, view *state.View, i *state.Instance, order stopOrder) (wasRunning bool, err error) {
	status, err := r.status(r.id)
	if err != nil {
		return false, err
	}
	if status != api.Stopped {
		config, _ := view.Expand(i)
		if err := r.set.halt(ctx, r.op, i, config, order); err != nil {
			return false, err
		}
	}
	r.unplug(r.ctx)
	return status != api.Stopped, nil
}

// resumeFormer starts the former version, unless the instance is meant to be stopped.
func (r *runner) resumeFormer(view *state.View, i *state.Instance) error {
	if !i.Running || isEvacuated(view, i) || r.op.forced.Err() != nil { // a forced stop records the result next
		return nil
	}
	return r.startAgain(r.ctx, view, i, nil)
}
