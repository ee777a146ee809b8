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
			view, i, err := r.loadForReplacement(ctx)
			if err != nil {
				return err
			}
			if current, ok := view.Snapshot(snap.ID); !ok || current.Phase != state.SnapshotCreated {
				return errNoSnapshot(i, snap.Name)
			}
			with := Replacement{Source: i.Name + "/" + snap.Name, Settings: snap, DiskOnly: put.DiskOnly, Root: r.cloneOf(snap)}
			return (&restoration{runner: r, Replacement: with, by: by, spare: uuid.NewString()}).run(ctx, view, i)
		})
	}, nil
}

func (h *host) cloneOf(snap *state.Snapshot) storage.Creator {
	return func(ctx context.Context, p storage.Pool, v storage.Volume) error {
		return h.cfg.Snapshots.Explain(ctx, snap, h.cfg.Volumes.CloneVolume(ctx, p, v.Snapshot(snap.ID), v))
	}
}

// A Replacement is new content for an instance.
type Replacement struct {
	// Source names the origin of the content, in messages and in the event.
	Source string
	// Settings are as DraftSnapshots returns them. If they are nil, the instance keeps its configuration.
	Settings *state.Snapshot
	// DiskOnly takes from Settings only the keys that describe the files.
	DiskOnly bool
	// Root creates the new root volume.
	Root storage.Creator
	// Volumes create the new content of custom volumes on this member, by their IDs.
	Volumes map[string]storage.Creator
}

// Replace gives an instance of this member new content, as the restore of a snapshot does.
func (s *Service) Replace(ctx context.Context, id string, with Replacement, by *api.EventRequestor) error {
	if len(with.Volumes) > 0 {
		return api.Errorf(api.NotImplemented, "Custom volumes cannot be replaced together with an instance")
	}
	return s.runners.do(ctx, id, opRestore, func(r *runner) error {
		view, i, err := r.loadForReplacement(ctx)
		if err != nil {
			return err
		}
		return (&restoration{runner: r, Replacement: with, by: by, spare: uuid.NewString()}).run(ctx, view, i)
	})
}

func errNoSnapshot(i *state.Instance, name string) error {
	return api.Errorf(api.NotFound, "Snapshot %s/%s does not exist", i.Name, name).WithHint("see incus snapshot list %s", i.Name)
}

// A restoration is one restore of a snapshot.
type restoration struct {
	*runner
	Replacement
	by *api.EventRequestor
	// spare is the ID of the new root volume.
	spare string
	// killed says that the container was running, and must be started again.
	killed bool
}

func (t *restoration) run(ctx context.Context, view *state.View, i *state.Instance) error {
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
		return t.Root(ctx, root.pool, root.volume)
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
		ID: i.ID, Generation: i.Generation, Spare: t.spare, Snapshot: t.Source, Image: next.Image, Update: updateOf(i, next), Switch: swap,
	}, t.by)
}

// draft returns the row after the restore, validated like an update and, if the container runs, like a start.
func (t *restoration) draft(view *state.View, i *state.Instance) (*state.Instance, error) {
	snap := cmp.Or(t.Settings, &state.Snapshot{Config: i.Config, Instance: &state.InstanceSnapshot{}})
	next, err := draftRestore(view, i, snap, t.DiskOnly || t.Settings == nil)
	if err != nil {
		refusal := *api.AsError(err)
		refusal.Message = fmt.Sprintf("The configuration of snapshot %q cannot be restored: %s", snap.Name, refusal.Message)
		return nil, refusal.WithHint("remove the cause, or restore only the files: incus snapshot restore %s %s --diskonly", i.Name, snap.Name)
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
		parent, _ := view.SnapshotParent(i.ID)
		moveRootDisk(view, then, parent.Pool)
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
