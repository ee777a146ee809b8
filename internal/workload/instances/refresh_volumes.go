package instances

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"

	"incusd/api"
	"incusd/internal/base/collect"
	"incusd/internal/base/lock"
	"incusd/internal/host/storage"
	"incusd/internal/server/operations"
	"incusd/internal/state"
	"incusd/internal/workload/transferconn"
)

// counterpart returns the disk that i has in the place of a device, if it mounts a copy of one of some volumes, or its original. Only
// OriginKey proves that relation: an unrelated volume may be named COPY-VOLUME too. A disk with another name and path, or one that has
// become read-only, serves another purpose now, such as an archive.
func counterpart(
	view *state.View, i *state.Instance, name string, device map[string]string, volumes ...*state.Entity,
) (disk map[string]string, ok bool) {
	for _, other := range append([]string{name}, slices.Sorted(maps.Keys(i.Devices))...) {
		disk := i.Devices[other]
		isInPlace := other == name || mountPoint(disk) == mountPoint(device)
		if !state.IsVolumeDevice(disk) || !isInPlace || state.IsWritableVolumeDevice(device) && !state.IsWritableVolumeDevice(disk) {
			continue
		}
		own, err := view.VolumeFor(i, disk)
		isRelated := func(v *state.Entity) bool { return own.Config[OriginKey] == v.ID || v.Config[OriginKey] == own.ID }
		if err == nil && slices.ContainsFunc(volumes, isRelated) {
			return disk, true
		}
	}
	return nil, false
}

// ownDisk returns the disk whose volume i keeps if a refresh requests a device. There is none if the disk of that name mounts the requested
// volume itself. The device may be from any member, project or cluster, so the result is no proof that a volume may be overwritten.
func ownDisk(view *state.View, i *state.Instance, name string, device map[string]string) (own map[string]string, ok bool) {
	if !state.IsVolumeDevice(device) || namesSameVolume(i.Devices[name], device) {
		return nil, false
	}
	namesakes := collect.Filter(view.Entities(state.EntityVolume), func(v *state.Entity) bool {
		return v.Pool == device["pool"] && v.Name == volumeName(device)
	})
	if own, ok := counterpart(view, i, name, device, namesakes...); ok {
		return own, true
	}
	own = i.Devices[name]
	return own, state.IsVolumeDevice(own) && volumeName(own) == api.VolumeOfCopy(i.Name, volumeName(device))
}

// refreshedDisks returns the disks of a source whose volumes a refresh transfers: own has those for which i has a counterpart, and missing
// those for which it has none. A disk is left out if the request shares it, removes it or gives it another volume, and if i shares the
// volume already. refreshedDisks warns if i keeps another volume in the place of one that is left out.
func refreshedDisks(ctx context.Context, view *state.View, source, i *state.Instance, post api.InstancesPost) (own, missing []string) {
	for _, name := range slices.Sorted(maps.Keys(source.Devices)) {
		original, requested := source.Devices[name], i.Devices[name]
		if post.Devices != nil {
			requested = post.Devices[name]
		}
		if !state.IsVolumeDevice(original) || !state.IsVolumeDevice(requested) {
			continue
		}
		hasOwn := false
		if from, err := view.VolumeFor(source, original); err == nil && !namesSameVolume(i.Devices[name], original) {
			_, hasOwn = counterpart(view, i, name, original, from)
		}
		isChosen := slices.Contains(post.Source.SharedDisks, name) || post.Devices != nil && !namesSameVolume(requested, original)
		volume, err := view.VolumeFor(i, requested)
		isAttached := namesSameVolume(i.Devices[name], requested) || err == nil && view.Writes(i, volume)
		switch {
		case !isChosen && hasOwn:
			own = append(own, name)
		case !isChosen && !isAttached:
			missing = append(missing, name)
		case err == nil && state.IsWritableVolumeDevice(original) && !view.Writes(source, volume):
			warning := fmt.Sprintf("the volume %+q is not refreshed, and keeps its content", volume.Name)
			operations.FromContext(ctx).Notify(api.OperationWarning, warning)
		}
	}
	return own, missing
}

// refreshedVolumes are the locked custom volumes of a copy that its refresh replaces, with their sources at the same positions.
type refreshedVolumes struct {
	sources []transferconn.CopiedVolume
	targets []storage.Target
	unlocks []func()
}

// openRefreshedVolumes locks the volumes of some disks of the runner's instance, and pairs them with those of the instance sourceID.
func (r *runner) openRefreshedVolumes(ctx context.Context, sourceID string, disks []string) (*refreshedVolumes, error) {
	volumes := new(refreshedVolumes)
	for _, disk := range disks {
		if err := volumes.add(ctx, r, sourceID, disk); err != nil {
			volumes.close()
			return nil, err
		}
	}
	return volumes, nil
}

func (v *refreshedVolumes) add(ctx context.Context, r *runner, sourceID, disk string) error {
	view, source, err := r.find(ctx, sourceID)
	if err != nil {
		return err
	}
	_, i, err := r.ownedRow()
	if err != nil {
		return err
	}
	from, to, err := refreshedPair(view, source, i, disk)
	if err != nil {
		return err
	}
	if n := slices.IndexFunc(v.targets, func(t storage.Target) bool { return t.Volume.ID == to.ID }); n >= 0 {
		if v.sources[n].ID != from.ID {
			return api.Errorf(api.BadRequest, "The volume %q cannot be refreshed from two volumes", to.Name).
				WithHint("omit one of its disks with -d %s,type=none", disk)
		}
		return nil
	}
	unlock, err := r.cfg.VolumeLocks.Lock(ctx, to.ID, lock.Request{Mode: lock.Exclusive, Purpose: opRefresh})
	if err != nil {
		return err
	}
	v.unlocks = append(v.unlocks, unlock)
	if view, i, err = r.loadLinearizably(ctx); err != nil { // the volume may have been renamed before the lock was taken
		return err
	}
	if to, err = view.VolumeBeside(i, to.ID); err != nil {
		return err
	}
	if err := cmp.Or(r.CheckVolumeIdle(view, to, opRefresh, ""), view.CheckNotMoving(to.ID)); err != nil {
		return err
	}
	pool, volume, err := r.cfg.LocalVolume(to)
	target := storage.Target{Pool: pool, Volume: volume, Seed: &volume}
	target.Volume.Replace = true
	v.sources, v.targets = append(v.sources, transferconn.CopiedVolume{ID: from.ID}), append(v.targets, target)
	return err
}

// refreshedPair returns the volumes of a disk in a source and in its copy i. It refuses one that is not the copy's alone.
func refreshedPair(view *state.View, source, i *state.Instance, disk string) (from, to *state.Entity, err error) {
	if from, err = view.VolumeFor(source, source.Devices[disk]); err != nil {
		return nil, nil, err
	}
	own, _ := counterpart(view, i, disk, source.Devices[disk], from)
	if to, err = view.VolumeFor(i, own); err != nil {
		return nil, nil, err
	}
	if others := view.OtherUsers(to, i.ID); len(others) > 0 {
		return nil, nil, api.Errorf(api.InUse, "The refresh would overwrite the volume %q, which %s uses", to.Name, nameOne(others, i)).
			WithHint("detach it there first, or omit the disk with -d %s,type=none", disk)
	}
	return from, to, nil
}

func (v *refreshedVolumes) close() {
	for _, unlock := range v.unlocks {
		unlock()
	}
	v.unlocks = nil
}
