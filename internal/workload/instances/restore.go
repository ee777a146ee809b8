package instances

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"strings"

	"github.com/google/uuid"

	"incusd/api"
	"incusd/internal/collect"
	"incusd/internal/host/storage"
	"incusd/internal/state"
	"incusd/internal/workload/instances/spec"
	"incusd/internal/workload/instances/validate"
)

// PrepareRestore prepares to return an instance of this member to the snapshot that put names. A running container is killed
// and started again. After a failure or a crash, the instance has its old files and settings or those of the snapshot.
func (s Snapshots) PrepareRestore(view *state.View, i *state.Instance, put api.InstancePut, by *api.EventRequestor) (Task, error) {
	name := strings.TrimPrefix(put.Restore, i.Name+"/")
	snap, ok := view.SnapshotNamed(i.ID, name)
	switch {
	case !ok:
		return nil, errNoSnapshot(i, name)
	case put.Stateful:
		return nil, api.Errorf(api.BadRequest, "Stateful snapshot restore requested but snapshot is stateless").WithHint("omit --stateful")
	}
	return func(ctx context.Context, _ Progress) error {
		return s.runners.do(ctx, i.ID, opRestore, func(r *runner) error {
			defer r.cfg.Snapshots.Pin(i.ID)()
			return (&restoration{runner: r, snap: snap, diskOnly: put.DiskOnly, by: by, spare: uuid.NewString()}).run(ctx)
		})
	}, nil
}

func errNoSnapshot(i *state.Instance, name string) error {
	return api.Errorf(api.NotFound, "Snapshot %s/%s does not exist", i.Name, name).WithHint("see incus snapshot list %s", i.Name)
}

// A restoration is one restore of a snapshot.
type restoration struct {
	*runner
	snap     *state.Snapshot
	diskOnly bool
	by       *api.EventRequestor
	// spare is the ID of the new root volume.
	spare string
	// killed says that the container was running, and must be started again.
	killed bool
}

func (t *restoration) run(ctx context.Context) error {
	view, i, err := t.loadForReplacement(ctx)
	if err != nil {
		return err
	}
	if current, ok := view.Snapshot(t.snap.ID); !ok || current.Phase != state.SnapshotCreated {
		return errNoSnapshot(i, t.snap.Name)
	}
	next, err := t.draft(view, i)
	if err != nil {
		return err
	}
	if err := t.record(ctx, i, next, false); err != nil {
		return err
	}
	if err = t.swap(ctx, view, i, next); err != nil {
		t.cleanUpRebuild(ctx)
	} // otherwise the reconciler deletes the old volume, which the request need not wait for
	if !t.killed {
		return err
	}
	view, i, startErr := t.findOwned(ctx, t.id)
	if startErr == nil {
		startErr = t.startAgain(ctx, view, i, t.by)
	}
	if err == nil && startErr != nil {
		return fmt.Errorf("the snapshot was restored, but the instance did not start: %w", startErr)
	}
	return errors.Join(err, startErr)
}

// swap clones the snapshot and makes that the root volume. The container keeps running until the clone exists, so a full
// pool does not interrupt it.
func (t *restoration) swap(ctx context.Context, view *state.View, i, next *state.Instance) error {
	if err := t.cfg.Failpoint.At(PointRebuildRecorded); err != nil {
		return err
	}
	err := t.populate(next, func(next *state.Instance) error {
		root, err := t.rootVolume(view, next)
		if err != nil {
			return err
		}
		return t.cfg.Snapshots.Explain(ctx, t.snap, t.cfg.Volumes.CloneVolume(ctx, root.pool, storage.SnapshotVolume(t.snap.ID), root.volume))
	})
	if err == nil {
		err = t.killContainer(ctx)
	}
	if err == nil && t.killed { // the guest may have changed a volatile key until now
		if view, i, err = t.findOwned(ctx, t.id); err == nil {
			next, err = t.draft(view, i)
		}
	}
	if err == nil {
		err = t.record(ctx, i, next, true)
	}
	if err != nil {
		return err
	}
	return t.cfg.Failpoint.At(PointRebuilt)
}

// killContainer kills the container if it runs. The desired state stays, so the next daemon would start it.
func (t *restoration) killContainer(ctx context.Context) error {
	status, err := t.status(t.id)
	if err != nil || status == api.Stopped {
		return err
	}
	t.endRun()
	if _, err := t.stop(ctx, status, 0); err != nil {
		return err
	}
	t.killed = true
	return t.cfg.Failpoint.At(PointStopped)
}

func (t *restoration) record(ctx context.Context, i, next *state.Instance, swap bool) error {
	return t.cfg.Propose(ctx, state.KindInstanceRestore, state.InstanceRestore{
		ID: i.ID, Generation: i.Generation, Spare: t.spare, Snapshot: i.Name + "/" + t.snap.Name, Image: next.Image, Update: updateOf(i, next), Switch: swap,
	}, t.by)
}

// draft returns the row after the restore, validated like an update and, if the container runs, like a start.
func (t *restoration) draft(view *state.View, i *state.Instance) (*state.Instance, error) {
	next, err := draftRestore(view, i, t.snap, t.diskOnly)
	if err != nil {
		refusal := *api.AsError(err)
		refusal.Message = fmt.Sprintf("The configuration of snapshot %q cannot be restored: %s", t.snap.Name, refusal.Message)
		return nil, refusal.WithHint("remove the cause, or restore only the files: incus snapshot restore %s %s --diskonly", i.Name, t.snap.Name)
	}
	next.RootID = t.spare
	if status, err := t.status(t.id); err != nil || !isActive(status) {
		return next, err
	}
	config, _ := view.Expand(next)
	if err := cmp.Or(t.checkMayRun(view, i), spec.CheckStartable(config)); err != nil {
		return nil, api.AsError(err).WithHint("it could not be started again after the restore; stop it first: incus stop %s", i.Name)
	}
	return next, nil
}

// draftRestore keeps the instance's identity, such as its MAC addresses and ID map. Only the volatile keys that describe the
// files come from the snapshot, whose configuration may have been imported.
func draftRestore(view *state.View, i *state.Instance, snap *state.Snapshot, diskOnly bool) (*state.Instance, error) {
	then := i.Clone()
	if !diskOnly {
		then = snap.Of(i)
		then.Config = state.WithoutVolatile(then.Config)
		moveRootDisk(view, then, snap.Pool)
		keepReplication(view, i, then)
	}
	put := Show(view, then, nil).InstancePut
	for key, value := range i.Config {
		if _, isHostName := hostNameKeyDevice(key); isHostName {
			delete(put.Config, key)
		} else if state.IsVolatile(key) {
			put.Config[key] = value
		}
	}
	put.Config["volatile.base_image"] = snap.Config["volatile.base_image"]
	put.Config["volatile.apply_template"] = cmp.Or(snap.Config["volatile.apply_template"], i.Config["volatile.apply_template"])
	if err := validate.Profiles(view, i.Project, put.Profiles); err != nil {
		return nil, err
	}
	next, err := draftUpdate(view, i, put)
	if err != nil {
		return nil, err
	}
	if id, err := uuid.Parse(snap.Config[state.CloudInitIDKey]); err == nil { // with another one, cloud-init would run again
		next.Config[state.CloudInitIDKey] = id.String()
	}
	next.Config["volatile.uuid.generation"], next.Image = uuid.NewString(), snap.Instance.Image
	return next, nil
}

// moveRootDisk makes the root disk of a cloned row name a pool. It overrides that of a profile if necessary.
func moveRootDisk(view *state.View, i *state.Instance, pool string) {
	_, devices := view.Expand(i)
	name, disk := state.RootDisk(devices)
	if disk["pool"] == pool {
		return
	}
	disk = state.WithoutEmpty(disk)
	disk["type"], disk["path"], disk["pool"] = "disk", "/", pool
	collect.Put(&i.Devices, cmp.Or(name, "root"), disk)
}

// keepReplication gives the restored row then the replication settings of i, whose loss would delete the replica.
func keepReplication(view *state.View, i, then *state.Instance) {
	maps.DeleteFunc(then.Config, func(key, _ string) bool { return state.IsReplicationKey(key) })
	current, _ := view.Expand(i)
	inherited, _ := view.Expand(then)
	for key, value := range current {
		if state.IsReplicationKey(key) && (i.Config[key] != "" || inherited[key] != value) {
			then.Config[key] = value
		}
	}
}
