package instances

import (
	"cmp"
	"context"
	"errors"
	"time"

	"github.com/google/uuid"

	"incusd/api"
	"incusd/internal/raftstore"
	"incusd/internal/state"
	"incusd/internal/workload/images"
	"incusd/internal/workload/instances/rootdiff"
	"incusd/internal/workload/snapshots"
)

// An ImageUpdateTask is a Task with a result.
type ImageUpdateTask func(ctx context.Context, progress Progress) (api.InstanceUpdateResult, error)

// PrepareImageUpdate prepares to give an application container the root volume of another image, and to return to the present one
// unless the new version works. The task pulls the image before it takes the instance's lock.
func (s *Service) PrepareImageUpdate(
	view *raftstore.View, i *state.Instance, post api.InstanceUpdatePost, by *api.EventRequestor,
) (ImageUpdateTask, error) {
	timeout, err := probationTimeout(post.Timeout)
	if err = cmp.Or(err, api.CheckKillAfter(post.KillAfter), checkUpdatable(view.View, i)); err != nil {
		return nil, err
	}
	source, err := updateSource(view, i, post.Source)
	if err != nil {
		return nil, err
	}
	return func(ctx context.Context, progress Progress) (api.InstanceUpdateResult, error) {
		u := &imageUpdate{
			root: uuid.NewString(), discard: post.Discard, timeout: timeout, killAfter: post.KillAfter, by: by,
			report: progress.Under(progressUpdate),
		}
		var err error
		if u.image, err = s.cfg.Images.ResolveLatest(ctx, view, i.Project, source, by, u.report); err != nil {
			return u.result, err
		}
		err = s.runners.do(ctx, i.ID, opImageUpdate, func(r *runner) error {
			u.runner = r
			return u.execute(ctx)
		})
		if u.rollback != nil { // without the lock, so that the instance is not busy meanwhile
			err = u.explainRollback(ctx)
		}
		return u.result, err
	}, nil
}

// checkUpdatable refuses an instance whose row rules an update out.
func checkUpdatable(view *state.View, i *state.Instance) error {
	if !i.IsApplication() {
		return api.Errorf(api.BadRequest, "Instance %q is a system container, whose data an update of its root disk would erase", i.Name).
			WithHint("use its package manager; or, to erase its files: incus rebuild IMAGE %s", commandTarget(i))
	}
	return cmp.Or(view.PermitRebuild(i), checkNotEvacuated(view, i), view.CheckStartable(i.ID))
}

// updateSource returns the requested source or, without one, that of the instance's image.
func updateSource(view *raftstore.View, i *state.Instance, requested *api.InstanceSource) (api.InstanceSource, error) {
	if requested != nil && requested.Type != "image" {
		return api.InstanceSource{}, api.Errorf(api.BadRequest, "Unknown source type %q", requested.Type).WithHint("use the type image")
	}
	if requested != nil {
		return *requested, nil
	}
	source, ok := images.OriginOf(view, i)
	if !ok {
		return source, api.Errorf(api.BadRequest, "The image of instance %q does not come from a registry or an image server", i.Name).
			WithHint("name the new image: incus update %s IMAGE", commandTarget(i))
	}
	return source, nil
}

// An imageUpdate is one update in progress.
type imageUpdate struct {
	*runner
	image *state.Image
	// root is the ID of the new root volume.
	root string
	// keys change with the root volume.
	keys      map[string]string
	discard   bool
	timeout   time.Duration
	killAfter *int
	by        *api.EventRequestor
	report    func(text string)

	// diff is nil with discard. volumes are the VOLUMEs of the former and the new image.
	diff    *rootdiff.Diff
	volumes []string
	// resumeRounds is nil until the update has paused the replication.
	resumeRounds func()
	// halted says that the update has stopped the former version.
	halted bool
	// seeded says that the update has filled the empty volumes, as far as they can be filled.
	seeded bool
	// rollback is nil unless the update has been rolled back.
	rollback *rollback
	result   api.InstanceUpdateResult
}

// execute does the update under the runner's lock. A forced stop ends it like a cancellation.
func (u *imageUpdate) execute(ctx context.Context) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(u.op.forced, cancel)()
	if _, err := u.settleUpdate(); err != nil { // an image that is still on probation must not count as the present one
		return err
	}
	_, i, err := u.loadForReplacement(ctx)
	if err != nil || images.IsImageOf(u.image, i) {
		return err
	}
	view, i, err := u.ownedRow() // an earlier replacement may have ended just now
	if err != nil {
		return err
	}
	if err := u.check(ctx, view, i); err != nil {
		return err
	}
	if u.keys, err = rootKeys(i, u.image); err != nil {
		return err
	}
	begin := state.InstanceImageUpdate{ID: i.ID, Generation: i.Generation, Step: state.UpdateBegin, Root: u.root}
	err = u.replaceRoot(ctx, rootSteps{
		root:       u.root,
		record:     func(ctx context.Context) error { return u.cfg.Propose(ctx, state.KindInstanceImageUpdate, begin, u.by) },
		fill:       func(ctx context.Context) error { return u.fill(ctx, view, i) },
		switchOver: u.switchOver,
	})
	if u.resumeRounds != nil {
		defer u.resumeRounds()
	}
	if err != nil {
		return errors.Join(err, u.undo())
	}
	return u.try(ctx)
}

// check refuses what would otherwise fail only after the container has been stopped.
func (u *imageUpdate) check(ctx context.Context, view *state.View, i *state.Instance) error {
	if err := checkUpdatable(view, i); err != nil {
		return err
	}
	if status, err := u.status(u.id); err != nil || status == api.Frozen {
		return cmp.Or(err, error(api.Errorf(api.BadRequest, "Instance is frozen").WithHint("incus resume %s", commandTarget(i))))
	}
	parents := []string{i.ID}
	for _, attached := range view.AttachedVolumes(i) {
		if row, ok := view.Entity(attached.Parent); ok && isOnlyUser(view, i, row) {
			parents = append(parents, row.ID)
		}
	}
	for _, id := range parents {
		parent, _ := view.Subject(id)
		if err := view.PermitSnapshots(parent.Project, parent.Pool, parent.Size, 1); err != nil {
			return err
		}
	}
	if !i.Running {
		return nil
	}
	if err := cmp.Or(u.checkMayRun(view, i), u.CheckRunnable(view, i)); err != nil {
		return err
	}
	return u.admit(ctx, i)
}

// fill creates the new root volume while the container runs, and completes the keys from it.
func (u *imageUpdate) fill(ctx context.Context, view *state.View, i *state.Instance) error {
	next := i.Clone()
	next.RootID, next.Image = u.root, u.image.Fingerprint
	if err := u.populate(next, func(next *state.Instance) error { return u.createRoot(ctx, view, i, next) }); err != nil {
		return err
	}
	record := state.InstanceRebuild{Config: u.keys}
	if err := u.rebuildType(ctx, view, i, next, &record); err != nil {
		return err
	}
	if !record.Application {
		return api.Errorf(api.BadRequest, "The new image is that of a system container").
			WithHint("use an OCI image; or, to change the type: incus rebuild IMAGE %s", commandTarget(i))
	}
	return nil
}

// pauseRounds keeps the replica at the former version, to which a takeover returns.
func (u *imageUpdate) pauseRounds(ctx context.Context) (err error) {
	ctx, cancel := context.WithTimeout(ctx, operationTimeout)
	defer cancel()
	u.resumeRounds, err = u.cfg.Replicas.PauseRounds(ctx, u.id)
	return err
}

// switchOver stops the container, takes the snapshot, and puts the new root volume on probation.
func (u *imageUpdate) switchOver(ctx context.Context) error {
	if err := u.pauseRounds(ctx); err != nil {
		return err
	}
	view, i, err := u.findOwned(ctx, u.id) // without a quorum, the container must not be stopped
	if err != nil {
		return err
	}
	u.report("Stopping the instance")
	if u.halted, err = u.haltForUpdate(ctx, view, i, stopOrder{cause: causeUpdate, killAfter: u.killAfter, by: u.by}); err != nil {
		return err
	}
	if err := u.cfg.Failpoint.At(PointStopped); err != nil {
		return err
	}
	if view, i, err = u.findOwned(ctx, u.id); err != nil {
		return err
	}
	if err := u.seedVolumes(ctx, view, i); err != nil { // the next start would fill them from the new root volume, without the data
		return err
	}
	u.seeded = true
	if err := u.recheckData(ctx, view, i); err != nil {
		return err
	}
	u.report("Taking a snapshot")
	reader := readLock{r: u.runner, op: u.op}
	request := snapshots.Request{Name: view.NextSnapshotName(i.ID, "update%d"), By: u.by}
	include := func(volume *state.Entity) bool { return isOnlyUser(view, i, volume) }
	if u.result.Snapshot, err = reader.snapshotGroup(ctx, view, i, include, request); err != nil {
		return err
	}
	if err := u.cfg.Failpoint.At(PointUpdateSaved); err != nil {
		return err
	}
	return u.cfg.Propose(ctx, state.KindInstanceImageUpdate, state.InstanceImageUpdate{
		ID: i.ID, Generation: i.Generation, Step: state.UpdateSwitch, Root: u.root,
		Image: u.image.Fingerprint, Config: u.keys, Snapshot: u.result.Snapshot,
	}, nil)
}

// undo starts the former version again after a failure of replaceRoot. The reconciler does whatever undo cannot.
func (u *imageUpdate) undo() error {
	if !u.halted {
		return nil
	}
	ctx, cancel := context.WithTimeout(u.ctx, operationTimeout)
	defer cancel()
	view, i, err := u.loadLinearizably(ctx)
	if err != nil {
		return nil
	}
	view, i, err = u.fixRoot(ctx, view, i)
	if err != nil || i.Operation().Kind == state.OperationImageUpdate {
		return nil
	}
	return u.resumeFormer(view, i)
}
