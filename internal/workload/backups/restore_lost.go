package backups

import (
	"context"
	"maps"
	"slices"

	"incusd/api"
	"incusd/internal/state"
	"incusd/internal/workload/entities"
)

// A backup has the names that profiles and pools had at its time. This file replaces them by those that the cluster has recorded for
// a lost instance or volume, which follow renames and moves.

// lastPool returns the pool in which a subject of the backup was lost, or else the one that it has in the backup.
func (r *restore) lastPool(ctx context.Context, view *state.View, id, inBackup string) string {
	loss, isLost := view.LossFor(r.caller.Project, id)
	if !isLost || r.post.Pool != "" || loss.Pool == inBackup || r.caller.permit(view, loss.Project) != nil {
		return inBackup
	}
	if view.PoolDriver(loss.Pool) == "" {
		warn(ctx, "%+q does not return to its last storage pool %+q, which has been deleted", loss.Name, loss.Pool)
		return inBackup
	}
	return loss.Pool
}

// followLoss gives a new instance the pool and the profiles with which the instance of the backup was lost, if it was.
func (r *instanceRestore) followLoss(ctx context.Context, view *state.View) {
	loss, isLost := view.LossFor(r.caller.Project, r.backup.SubjectID)
	if !isLost || loss.Instance == nil || loss.Project != r.caller.Project {
		return
	}
	r.archive.Pool = r.lastPool(ctx, view, loss.ID, r.archive.Pool)
	if last, inBackup := loss.Instance.Profiles, r.archive.Instance.Profiles; !slices.Equal(last, inBackup) {
		warn(ctx, "the instance %+q gets its last profiles %+q; its backup has %+.80q", r.archive.Instance.Name, last, inBackup)
		r.archive.Instance.Profiles = last
	}
	r.maskLaterDisks(ctx, view, loss)
}

// maskLaterDisks masks the writable disks that the profiles have added or changed since the backup, unless they name a volume that
// the lost instance had. A copy gets none of them.
func (r *instanceRestore) maskLaterDisks(ctx context.Context, view *state.View, loss *state.Loss) {
	_, devices := view.Expand(&state.Instance{Project: loss.Project, Profiles: loss.Instance.Profiles})
	for _, name := range slices.Sorted(maps.Keys(devices)) {
		device := devices[name]
		readOnly, _ := api.ParseBool(device["readonly"])
		isOverridden := r.index.Instance.Devices[name] != nil || r.archive.Devices[name] != nil
		isPlanned := r.disks[name] != nil || haveSameSource(device, r.index.Instance.ExpandedDevices[name])
		if !state.IsVolumeDevice(device) || readOnly || isOverridden || isPlanned {
			continue
		}
		delete(r.archive.Instance.Devices, name) // the mask for the volume that this disk had in the backup
		source, _ := state.SplitVolume(device["source"])
		named, exists := r.localVolume(view, entities.VolumeAt{Pool: device["pool"], Project: loss.Project, Name: source})
		wasAttached := exists && slices.ContainsFunc(loss.Instance.Volumes, func(id string) bool {
			return id == named.ID || slices.Contains(view.Origins(named.ID), id)
		})
		if r.post.Copy || !wasAttached {
			r.mount(name, nil)
			r.lacksDisk = true
			warn(ctx, "the instance lacks the disk %+.80q of its profiles and is not started: its volume %+.80q is not in the backup",
				name, source)
		}
	}
}
