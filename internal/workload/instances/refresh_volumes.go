package instances

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"

	"incusd/api"
	"incusd/internal/collect"
	"incusd/internal/config/support"
	"incusd/internal/host/storage"
	"incusd/internal/lock"
	"incusd/internal/state"
	"incusd/internal/workload/instances/spec"
	"incusd/internal/workload/transferconn"
)

// refreshedDisks returns the disks of the copy i whose volumes a refresh replaces: those that mount the volume that a new copy would
// get. A disk is left out if the request shares it, removes it, or gives it another volume than the source's.
func refreshedDisks(source, i *state.Instance, post api.InstancesPost) []string {
	return collect.Filter(slices.Sorted(maps.Keys(i.Devices)), func(name string) bool {
		original, own, requested := source.Devices[name], i.Devices[name], post.Devices[name]
		isCopy := state.IsVolumeDevice(original) && state.IsVolumeDevice(own) &&
			volumeName(own) == api.VolumeOfCopy(i.Name, volumeName(original))
		stays := post.Devices == nil || namesSameVolume(requested, original)
		return isCopy && stays && !slices.Contains(post.Source.SharedDisks, name)
	})
}

// checkOtherDisks examines the writable volumes of a source that a refresh does not transfer. It refuses one for which the copy i has no
// volume, and warns if the copy keeps another volume in its place.
func checkOtherDisks(ctx context.Context, view *state.View, source, i *state.Instance, post api.InstancesPost) error {
	refreshed := refreshedDisks(source, i, post)
	for _, name := range slices.Sorted(maps.Keys(source.Devices)) {
		original, requested := source.Devices[name], i.Devices[name]
		if post.Devices != nil {
			requested = post.Devices[name]
		}
		if !state.IsWritableVolumeDevice(original) || !state.IsWritableVolumeDevice(requested) || slices.Contains(refreshed, name) {
			continue
		}
		volume, err := view.VolumeFor(i, requested)
		isChosen := !namesSameVolume(requested, original) || slices.Contains(post.Source.SharedDisks, name)
		isAttached := namesSameVolume(i.Devices[name], original) || err == nil && view.Writes(i, volume)
		if isChosen || isAttached || err != nil && spec.IsOptional(requested) {
			if err == nil && !view.Writes(source, volume) {
				support.Warn(ctx, []string{fmt.Sprintf("the volume %+q is not refreshed, and keeps its content", volume.Name)})
			}
			continue
		}
		return api.Errorf(api.Conflict, "The copy has no volume %q as its disk %.80q, to refresh from the volume %q",
			api.VolumeOfCopy(i.Name, volumeName(original)), name, volumeName(original)).
			WithHint("create that volume, or rename the copy's, attach it as that disk, and repeat the refresh. "+
				"Or omit the disk with -d %s,type=none, or share that one volume with -d %[1]s,source=%s", name, original["source"])
	}
	return nil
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
	if to, err = view.VolumeFor(i, i.Devices[disk]); err != nil {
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
}
