package instances

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"incusd/api"
	"incusd/internal/base/collect"
	"incusd/internal/base/wait"
	"incusd/internal/raftstore"
	"incusd/internal/state"
	"incusd/internal/workload/images"
	"incusd/internal/workload/instances/idmap"
	"incusd/internal/workload/instances/spec"
)

// retryWindow is how long a start that the daemon has made by itself counts as the result of a request. After a crash,
// a client repeats its request, and cannot know whether the daemon has been faster.
const retryWindow = 30 * time.Second

// handleStart starts an instance for a user. It returns when its init runs.
func (r *runner) handleStart(ctx context.Context, by *api.EventRequestor) error {
	view, i, err := r.load(ctx, by)
	if err != nil {
		return err
	}
	if err := r.checkPresent(ctx, view, i); err != nil {
		return err
	}
	if i.Phase == state.InstanceCreating { // by a daemon that has crashed, since this request holds the lock
		return api.Errorf(api.NotFound, "Instance not found").WithHint("its creation was interrupted; create it again")
	}
	status, err := r.awaitInit(ctx)
	if err != nil {
		return err
	}
	if !isActive(status) {
		return r.start(ctx, view, i, "started", by)
	}
	if r.run == nil {
		r.watch()
	}
	switch {
	case !i.Running || i.Config[state.PowerKey] != state.PowerRunning && !r.run.reported: // an interrupted start
		return r.reportStart(ctx, i, "started", map[string]string{}, by)
	case time.Since(r.run.autostarted) < retryWindow:
		r.run.autostarted = time.Time{}
		return nil
	}
	return api.Errorf(api.BadRequest, "The instance is already running").WithHint("to restart it: incus restart %s", commandTarget(i))
}

// awaitInit returns the container's status once it is not Starting. The runtime continues a start after its daemon's crash.
func (r *runner) awaitInit(ctx context.Context) (api.StatusCode, error) {
	ctx, cancel := context.WithTimeout(ctx, operationTimeout)
	defer cancel()
	for {
		status, err := r.status(r.id)
		if err = cmp.Or(err, ctx.Err()); err != nil || status != api.Starting {
			return status, err
		}
		wait.Sleep(ctx, 10*time.Millisecond)
	}
}

// start records that a stopped instance should run, starts its container, and reports that as event. If the container does
// not start, the desired state is rolled back.
func (r *runner) start(ctx context.Context, view *state.View, i *state.Instance, event string, by *api.EventRequestor) error {
	r.op.starting.Store(true)
	if err := r.checkMayRun(view, i); err != nil {
		return err
	}
	if err := r.admit(ctx, i); err != nil {
		return err
	}
	failed, err := r.beginFirstStart(ctx, view, i)
	if err != nil {
		return err
	}
	if err = r.startAdmitted(ctx, view, i, event, by); err != nil {
		failed(err)
	}
	return err
}

func (r *runner) startAdmitted(ctx context.Context, view *state.View, i *state.Instance, event string, by *api.EventRequestor) error {
	view, i, err := r.prepareStart(ctx, view, i)
	if err != nil {
		return err
	}
	next, err := r.recordStart(ctx, view, i, by) // first, so that the next daemon completes an interrupted copy
	if err != nil {
		return err
	}
	if err := r.seedBeforeStart(ctx, view, i); err != nil {
		return errors.Join(err, r.rollBackStart(ctx, i))
	}
	ctx, cancel := context.WithTimeout(ctx, operationTimeout)
	defer cancel()
	if view.HasIncompleteEndpoint(i.ID) { // recordStart has completed it if the conflict is over
		view = r.withLocalRecords(r.cfg.Store.Local()).View
	}
	digest := spec.DigestOf(view, next)
	r.endRun()
	hostNames, err := r.launch(ctx, view, next)
	if err != nil {
		return errors.Join(err, r.rollBackStart(ctx, i))
	}
	r.watch()
	r.followHealth(view, next)
	r.config = appliedConfig{digest: digest}
	if r.op.name == opAutostart {
		r.run.autostarted = time.Now()
	}
	if err := r.cfg.Failpoint.At(PointStarted); err != nil {
		return err
	}
	return r.reportStart(ctx, next, event, hostNames, by)
}

// prepareStart refuses an instance whose settings prevent a start. Otherwise it returns the row to start from, which an interrupted
// restore may have changed, and takes the snapshot that is due before a start.
func (r *runner) prepareStart(ctx context.Context, view *state.View, i *state.Instance) (*state.View, *state.Instance, error) {
	view, i, err := r.fixRoot(ctx, view, i)
	if err != nil {
		return nil, nil, err
	}
	if i.Operation().Kind == state.OperationImageUpdate && r.op.name != opImageUpdate { // a rollback may be about to commit
		return nil, nil, state.ErrInstanceBusy(opImageUpdate)
	}
	config, _ := view.Expand(i)
	if err := spec.CheckStartable(config); err != nil {
		return nil, nil, err
	}
	r.snapshotBeforeStart(ctx, view, i)
	return view, i, nil
}

// seedBeforeStart fills the empty volumes of an application container. The copy may take far longer than operationTimeout.
func (r *runner) seedBeforeStart(ctx context.Context, view *state.View, i *state.Instance) error {
	if !i.IsApplication() {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, seedTimeout)
	defer cancel()
	defer context.AfterFunc(r.op.forced, cancel)()
	if err := r.seedVolumes(ctx, view, i); err != nil {
		return err
	}
	return r.checkMayRun(view, i) // the member may have begun to shut down, or lost its lease
}

func (r *runner) checkMayRun(view *state.View, i *state.Instance) error {
	if r.shuttingDown.Load() {
		return api.Errorf(api.ShuttingDown, "Incus is shutting down")
	}
	if err := cmp.Or(checkNotEvacuated(view, i), r.checkMayStart(i)); err != nil || r.arriving {
		return err
	}
	return view.CheckStartable(i.ID)
}

// recordStart sets the desired state to running, together with the volatile keys that the container will depend on. It
// returns the changed row.
func (r *runner) recordStart(ctx context.Context, view *state.View, i *state.Instance, by *api.EventRequestor) (*state.Instance, error) {
	ctx, cancel := context.WithTimeout(ctx, operationTimeout)
	defer cancel()
	next := i.Clone()
	setConfig(next, missingIdentity(i))
	if next.Config[state.ReadyKey] == "true" || r.op.name == opAutostart { // left by the previous run
		delete(next.Config, state.ReadyKey)
	}
	r.markType(ctx, view, next)
	if _, err := spec.AssignNICs(view, next); err != nil { // a profile may have gained one
		return nil, err
	}
	if err := idmap.Assign(view, next); err != nil { // a profile or the host's range may have changed
		return nil, err
	}
	if next.Config["volatile.idmap.base"] != "0" {
		// Another isolated instance may have got the same range. The lock is held until this one's is recorded.
		defer r.locks.Lock("idmap")()
		latest, err := r.cfg.Store.Local(), error(nil)
		if !r.offline {
			latest, err = r.cfg.Store.Read(ctx)
		}
		if err == nil {
			err = idmap.Assign(r.withLocalRecords(latest).View, next)
		}
		if err != nil {
			return nil, err
		}
	}
	next.Config["volatile.idmap.current"], next.Running = next.Config["volatile.idmap.next"], true
	if changed := collect.Changes(i.Config, next.Config); len(changed) > 0 || !i.Running || r.offline {
		if err := r.recordPower(ctx, i, powerChange{running: true, failure: i.Failure, config: changed, by: by, intent: true}); err != nil {
			return nil, err
		}
	}
	return next, r.cfg.Failpoint.At(PointStartRecorded)
}

// rollBackStart restores the desired state that an instance had before a failed start.
func (r *runner) rollBackStart(ctx context.Context, before *state.Instance) error {
	if status, err := r.status(r.id); before.Running && !r.op.launch || err != nil || isActive(status) {
		return nil
	}
	ctx, cancel := cleanupContext(ctx)
	defer cancel()
	return r.recordPower(ctx, before, powerChange{failure: before.Failure})
}

// launch mounts the volumes, applies the templates, plugs the NICs and starts the container. It returns the volatile keys
// with the host-side interface names.
func (r *runner) launch(ctx context.Context, view *state.View, i *state.Instance) (hostNames map[string]string, err error) {
	r.cfg.ACLs.Refresh(ctx) // retries rules that have failed
	if err := r.checkRunnable(view, i, r.cfg.Log); err != nil {
		return nil, err
	}
	attach := &attachment{host: r.host, instance: r.id}
	defer func() { attach.end(err == nil) }()
	container, rootDir, err := r.buildSpec(ctx, view, i, attach, errStartValidation)
	if err != nil {
		return nil, err
	}
	if err := addApplication(view, i, rootDir, &container); err != nil {
		return nil, err
	}
	if err := applyTemplates(ctx, view, i, rootDir); err != nil {
		return nil, err
	}
	r.cleanup.unplugged = false
	container.NICs, hostNames, err = r.plugNICs(ctx, view, i)
	if err == nil && container.Application != nil {
		container.Application.Network, err = r.applicationNetwork(view, i)
	}
	if err == nil {
		if err = r.cfg.Runtime.Start(ctx, container); err != nil {
			err = fmt.Errorf("start instance %q: %w", i.Name, err)
		} else {
			err = r.startProxies(ctx, view, i)
		}
	}
	if err != nil {
		r.unplug(ctx)
		return nil, err
	}
	r.refreshCarriers(i, hostNames)
	return hostNames, nil
}

func errStartValidation(device string, err error) error {
	return fmt.Errorf("Failed start validation for device %q: %w", device, err) //nolint // text of the protocol
}

// applyTemplates renders the image's templates, such as /etc/hostname, into the root volume.
func applyTemplates(ctx context.Context, view *state.View, i *state.Instance, rootDir string) error {
	data := images.TemplateData{Name: i.Name, Architecture: i.Architecture, Ephemeral: i.Ephemeral}
	data.Config, data.Devices = view.Expand(i)
	data.Privileged, _ = api.ParseBool(data.Config["security.privileged"])
	return images.ApplyTemplates(ctx, rootDir, []string{i.Config["volatile.apply_template"], "start"}, data)
}

// reportStart reports that the watched container has started, and emits event. It adds its keys to volatile.
func (r *runner) reportStart(ctx context.Context, i *state.Instance, event string, volatile map[string]string, by *api.EventRequestor) error {
	volatile[state.PowerKey], volatile["volatile.apply_template"] = state.PowerRunning, ""
	if i.Config[state.CrashedKey] != "" {
		volatile[state.CrashedKey] = ""
	}
	err := r.recordPower(ctx, i, powerChange{running: true, event: event, config: volatile, by: by})
	r.run.reported = err == nil
	return err
}

// startAgain starts a container that is still wanted after its exit. If that fails, the reconciler continues as after a boot.
func (r *runner) startAgain(ctx context.Context, view *state.View, i *state.Instance, by *api.EventRequestor) error {
	err := r.start(ctx, view, i, "restarted", by)
	if err == nil || !r.hasStartFailed(ctx, err) {
		return err
	}
	change := powerChange{by: by}
	if i.Config[state.PowerKey] == state.PowerRunning { // the end of the previous run is not recorded yet
		change.event = "shutdown"
	}
	r.recordFailedStart(ctx, view, i, err, change)
	return failedStart{err}
}

// recordFailedStart counts the failure of a start that the daemon is to repeat.
func (r *runner) recordFailedStart(ctx context.Context, view *state.View, i *state.Instance, failure error, c powerChange) {
	ctx, cancel := cleanupContext(ctx)
	defer cancel()
	d := desiredState(view, i, r.cfg.Store.ID())
	r.endRun()
	r.followRow(d)
	r.cfg.Log.Warn("an instance has not started", "instance", i.Name, "project", i.Project, "attempt", r.intent.failures+1, "err", failure)
	if err := r.recordStop(ctx, i, event{kind: eventStartFailed, cause: failure.Error(), restarts: d.keepsTrying()}, c); err != nil {
		r.cfg.Log.Warn("cannot record a failed start", "instance", i.Name, "project", i.Project, "err", err)
	}
}

// A failedStart is the error of a start that the intent has counted.
type failedStart struct{ error }

func (f failedStart) Unwrap() error { return f.error }

// restartUnattended is startAgain for the reconciler, which need not report or repeat a failedStart.
func (r *runner) restartUnattended(ctx context.Context, view *state.View, i *state.Instance) error {
	if err := r.startAgain(ctx, view, i, nil); !errors.As(err, new(failedStart)) {
		return err
	}
	return nil
}

// hasStartFailed reports whether the error of a start is final, and the container is stopped. Otherwise the daemon's exit or the
// store has interrupted the start.
func (r *runner) hasStartFailed(ctx context.Context, err error) bool {
	if errors.Is(ctx.Err(), context.Canceled) || r.shuttingDown.Load() {
		return false
	}
	if errors.Is(err, api.NoQuorum) || errors.Is(err, api.MemberBehind) || errors.Is(err, raftstore.ErrNotApplied) {
		return false
	}
	status, err := r.status(r.id)
	return err == nil && !isActive(status)
}
