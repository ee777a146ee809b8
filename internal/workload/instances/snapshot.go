package instances

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"incusd/api"
	"incusd/internal/base/collect"
	"incusd/internal/host/storage"
	"incusd/internal/state"
	"incusd/internal/workload/snapshots"
)

// Snapshots manages the snapshots of instances.
type Snapshots struct {
	*host
	runners *runnerSet
}

// A SnapshotTask takes a snapshot, and returns its name.
type SnapshotTask func(ctx context.Context) (name string, err error)

// PrepareCreate prepares a snapshot of an instance of this member. It predicts the name, which a concurrent request may change.
// withVolumes includes the attached custom volumes.
func (s Snapshots) PrepareCreate(view *state.View, i *state.Instance, post api.InstanceSnapshotsPost, withVolumes bool,
	by *api.EventRequestor) (string, SnapshotTask, error) {
	if post.Stateful {
		return "", nil, api.Errorf(api.NotImplemented, "Unable to create a stateful snapshot. CRIU isn't installed").WithHint("omit --stateful to snapshot the files and the configuration")
	}
	parent, _ := view.Subject(i.ID)
	if err := view.PermitSnapshots(parent.Project, parent.Pool, parent.Size, 1); err != nil {
		return "", nil, err
	}
	name, err := s.cfg.Snapshots.Name(view, parent, post.Name)
	if err != nil {
		return "", nil, err
	}
	return name, func(ctx context.Context) (string, error) {
		req := snapshots.Request{Name: post.Name, ExpiresAt: post.ExpiresAt, By: by}
		if withVolumes {
			return s.createWithVolumes(ctx, i.ID, req)
		}
		waitFor := func(holder *operation) bool { return holder.isBackground() || holder.name == opCopy }
		return s.create(ctx, ctx, i.ID, req, waitFor)
	}, nil
}

// scheduledWait is how long a scheduled snapshot waits for other operations. It delays those of other instances meanwhile.
const scheduledWait = time.Minute

// TakeScheduled is the snapshots.Taker for instances.
func (s Snapshots) TakeScheduled(ctx context.Context, id string, req snapshots.Request) error {
	waiting, cancel := context.WithTimeout(ctx, scheduledWait)
	defer cancel()
	_, err := s.create(ctx, waiting, id, req, func(*operation) bool { return true })
	if holder := s.runners.holder(id); holder != nil && errors.Is(err, context.DeadlineExceeded) {
		return errBusy(holder)
	}
	return err
}

// create takes a snapshot after the operations that waitFor accepts, unless waiting ends first.
func (s Snapshots) create(ctx, waiting context.Context, id string, req snapshots.Request, waitFor func(*operation) bool) (name string, err error) {
	err = s.runners.doAfter(waiting, id, opSnapshot, waitFor, func(r *runner) error {
		view, i, err := r.loadLinearizably(ctx)
		if err == nil {
			err = r.checkPresent(ctx, view, i)
		}
		if err == nil {
			name, err = r.snapshot(ctx, view, i, req)
		}
		return err
	})
	return name, err
}

// snapshot takes a snapshot of the root volume. A scheduled one also has the volumes that no other instance uses, unless their own
// schedule is @never.
func (r *runner) snapshot(ctx context.Context, view *state.View, i *state.Instance, req snapshots.Request) (string, error) {
	reader := readLock{r: r, op: r.op}
	if !req.IsScheduled() || !view.Has(state.FeatureScheduledParts) {
		return reader.snapshotGroup(ctx, view, i, noVolumes, req)
	}
	include := func(volume *state.Entity) bool {
		parent, _ := view.Subject(volume.ID)
		return isOnlyUser(view, i, volume) && !strings.EqualFold(parent.Config["snapshots.schedule"], "@never")
	}
	name, err := reader.snapshotGroup(ctx, view, i, include, req)
	if !errors.Is(err, api.ProjectLimit) && !errors.Is(err, api.DiskFull) {
		return name, err
	}
	name, rootErr := reader.snapshotGroup(ctx, view, i, noVolumes, req) // a large volume must not end the snapshots of the root disk
	if rootErr != nil {
		return "", rootErr
	}
	return name, fmt.Errorf("%w: %v. To leave out a volume, set its snapshots.schedule to @never", snapshots.ErrWithoutVolumes, err)
}

// snapshotBeforeStart takes the snapshot that the schedule @startup asks for.
func (r *runner) snapshotBeforeStart(ctx context.Context, view *state.View, i *state.Instance) {
	if r.offline || r.arriving || r.op.name == opRestore || r.op.name == opImageUpdate {
		return
	}
	parent, _ := view.Subject(i.ID)
	r.cfg.Snapshots.BeforeStart(parent, func(req snapshots.Request) error {
		_, err := r.snapshot(ctx, view, i, req)
		return err
	})
}

// Delete deletes a snapshot of an instance of this member.
func (s Snapshots) Delete(ctx context.Context, view *state.View, snap *state.Snapshot, by *api.EventRequestor) error {
	parent, _ := view.Subject(snap.Parent)
	if !parent.Ready {
		return errBusy(newOperation(opCreate))
	}
	return s.cfg.Snapshots.Delete(ctx, parent, snap, by)
}

// Rename renames a snapshot of any member's instance.
func (s Snapshots) Rename(ctx context.Context, snap *state.Snapshot, name string, by *api.EventRequestor) error {
	return s.cfg.Snapshots.Rename(ctx, snap, name, by)
}

// SetExpiry sets when a snapshot of any member's instance expires; the zero time means never.
func (s Snapshots) SetExpiry(ctx context.Context, snap *state.Snapshot, at time.Time, by *api.EventRequestor) error {
	return s.cfg.Snapshots.Update(ctx, snap, snap.Description, at, by)
}

// Size returns the bytes that only a snapshot holds, or -1 if this member cannot tell.
func (s Snapshots) Size(ctx context.Context, snap *state.Snapshot) int64 {
	pool, err := s.cfg.Pool(snap.Pool)
	if err != nil {
		return -1
	}
	used, _, err := s.cfg.Volumes.VolumeUsage(ctx, pool, storage.SnapshotVolume(snap.ID))
	if err != nil {
		return -1
	}
	return used
}

// read calls f while the data of an instance's snapshot cannot be deleted. then is the instance as the snapshot has it.
func (s Snapshots) read(ctx context.Context, instance, id string, f func(then *state.Instance, pool storage.Pool) error) error {
	defer s.cfg.Snapshots.Pin(instance)()
	view, i, err := s.findOwned(ctx, instance)
	if err != nil {
		return err
	}
	snap, ok := view.Snapshot(id)
	if !ok || snap.Parent != i.ID || snap.Phase != state.SnapshotCreated {
		return api.Errorf(api.NotFound, "Instance snapshot not found")
	}
	pool, err := s.cfg.Pool(snap.Pool)
	if err != nil {
		return err
	}
	return s.cfg.Snapshots.Explain(ctx, snap, f(snap.Of(i), pool))
}

// ShowSnapshot returns a snapshot of i as clients see it, without its size.
func ShowSnapshot(view *state.View, i *state.Instance, snap *state.Snapshot) api.InstanceSnapshot {
	then := Show(view, snap.Of(i), nil)
	return api.InstanceSnapshot{
		InstanceSnapshotPut: api.InstanceSnapshotPut{ExpiresAt: snap.ExpiresAt}, Name: snap.Name, CreatedAt: snap.CreatedAt, LastUsedAt: then.LastUsedAt,
		Architecture: then.Architecture, Description: then.Description, Ephemeral: then.Ephemeral, Profiles: then.Profiles, Config: then.Config, Devices: then.Devices,
		ExpandedConfig: then.ExpandedConfig, ExpandedDevices: then.ExpandedDevices, Size: -1,
	}
}

// ShowSnapshots returns all snapshots of an instance, oldest first; nil if it has none.
func ShowSnapshots(view *state.View, i *state.Instance) []api.InstanceSnapshot {
	show := func(snap *state.Snapshot) api.InstanceSnapshot { return ShowSnapshotWithVolumes(view, i, snap) }
	return collect.Map(view.Snapshots(i.ID), show)
}
