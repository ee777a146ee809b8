package instances

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"incusd/api"
	"incusd/internal/base/collect"
	"incusd/internal/state"
)

// A device names its custom volume. So the devices that come from another instance, a snapshot, a backup or an archive may name a volume
// that belongs to another instance. This file decides what copies, imports and restores may mount and replace. They share a volume only
// on request, through a disk of a profile, or if the instance shares it already.

// checkOwnVolumes refuses a disk of next that would begin to write to a volume of other instances, and returns its name. before is nil
// for a new instance. shared names the disks that the request exempts. The caller adds the choices as a hint.
func checkOwnVolumes(view *state.View, before, next *state.Instance, shared []string) (disk string, _ *api.Error) {
	for _, name := range slices.Sorted(maps.Keys(next.Devices)) {
		if slices.Contains(shared, name) {
			continue
		}
		if volume, others := takenVolume(view, before, next, next.Devices[name]); len(others) > 0 {
			return name, api.Errorf(api.InUse, "The disk %.80q would write to the volume %q, which %s uses",
				name, volume.Name, nameOne(others, next))
		}
	}
	return "", nil
}

// takenVolume returns the volume to which a device of next would begin to write, and the other instances that mount it.
func takenVolume(view *state.View, before, next *state.Instance, device map[string]string) (*state.Entity, []*state.Instance) {
	if !state.IsWritableVolumeDevice(device) {
		return nil, nil
	}
	volume, err := view.VolumeFor(next, device)
	if err != nil || before != nil && view.Writes(before, volume) {
		return nil, nil
	}
	return volume, view.OtherUsers(volume, next.ID)
}

// isOnlyUser reports whether no other instance has a volume of i attached.
func isOnlyUser(view *state.View, i *state.Instance, volume *state.Entity) bool {
	return len(view.OtherUsers(volume, i.ID)) == 0
}

// nameOne names one of some instances in a message about i, whose client may have no access to other projects.
func nameOne(others []*state.Instance, i *state.Instance) string {
	if other, ok := collect.Find(others, func(other *state.Instance) bool { return other.Project == i.Project }); ok {
		return fmt.Sprintf("the instance %+q", other.Name)
	}
	return "an instance of another project"
}

func volumeName(device map[string]string) string {
	name, _ := state.SplitVolume(device["source"])
	return name
}

// namesSameVolume reports whether two devices mount a custom volume by the same name.
func namesSameVolume(a, b map[string]string) bool {
	return state.IsVolumeDevice(a) && state.IsVolumeDevice(b) && a["pool"] == b["pool"] && volumeName(a) == volumeName(b)
}

// withVolumeOf returns a copy of a disk device with the volume of another one. It is read-only if either is.
func withVolumeOf(device, other map[string]string) map[string]string {
	device = state.WithVolume(device, other["pool"], volumeName(other))
	if !state.IsWritableVolumeDevice(other) {
		device["readonly"] = other["readonly"]
	}
	return device
}

// resolveDisks is View.ResolveParts, and also resolves the disks whose volumes are no parts of the snapshot; see followDisks.
func resolveDisks(
	view *state.View, i *state.Instance, snap *state.Snapshot,
) (settings *state.Snapshot, parts []*state.Snapshot, err error) {
	if settings, parts, err = view.ResolveParts(i, snap); err == nil {
		followDisks(view, i, snap, settings.Instance.Devices, parts)
	}
	return settings, parts, err
}

// followDisks changes the disks of a snapshot whose volume's name may mean another volume by now: because the snapshot was taken of
// another instance, or no volume of that name is as old as the snapshot. They get the volume that the disk of i has now, if any.
func followDisks(view *state.View, i *state.Instance, snap *state.Snapshot, devices map[string]map[string]string, parts []*state.Snapshot) {
	for name, device := range devices {
		if !state.IsVolumeDevice(device) || !state.IsVolumeDevice(i.Devices[name]) || namesSameVolume(device, i.Devices[name]) {
			continue
		}
		volume, err := view.VolumeFor(i, device)
		if err == nil && slices.ContainsFunc(parts, func(part *state.Snapshot) bool { return part.Parent == volume.ID }) {
			continue
		}
		if err != nil || len(snap.Origins()) > 0 || volume.CreatedAt.After(snap.CreatedAt) {
			devices[name] = withVolumeOf(device, i.Devices[name])
		}
	}
}

// checkForeignDisks refuses the snapshot of another instance, with resolved disks, if it would give i a volume to write to that i does
// not have. Nobody need use that volume now: its instance may have detached it.
func checkForeignDisks(view *state.View, i *state.Instance, snap *state.Snapshot) error {
	if len(snap.Origins()) == 0 {
		return nil
	}
	for _, name := range slices.Sorted(maps.Keys(snap.Instance.Devices)) {
		if volume, _ := takenVolume(view, i, i, snap.Instance.Devices[name]); volume != nil {
			return api.Errorf(api.InUse, "The snapshot %q was taken of another instance, whose volume %q it would attach",
				snap.Name, volume.Name).
				WithHint("first attach the right volume as the disk %+.80q, or restore only the files with --diskonly", name)
		}
	}
	return nil
}

// keepOwnVolumes changes the disks of the restored row then that would begin to write to the volumes of other instances. They keep the
// volume that they have in i, if any.
func keepOwnVolumes(view *state.View, i, then *state.Instance) {
	_, restored := view.Expand(then)
	for name, device := range restored {
		if _, others := takenVolume(view, i, then, device); len(others) > 0 && state.IsVolumeDevice(i.Devices[name]) {
			collect.Put(&then.Devices, name, withVolumeOf(device, i.Devices[name]))
		}
	}
}

// selectVolumes returns the sorted IDs of the Volumes whose content is replaced, and a warning for each of the others.
//
// A volume that has no other user, or that i alone writes to, is replaced. One that i only reads keeps its content. One that i shares
// with another writer needs OverwriteShared, or keeps its content with DiskOnly. One that i has left to others is refused.
func (with Replacement) selectVolumes(view *state.View, i *state.Instance) (ids, warnings []string, err error) {
	for _, id := range slices.Sorted(maps.Keys(with.Volumes)) {
		volume, err := view.VolumeBeside(i, id)
		if err != nil {
			return nil, nil, err
		}
		others, writes := view.OtherUsers(volume, i.ID), view.Writes(i, volume)
		if writes {
			others = collect.Filter(others, func(other *state.Instance) bool { return view.Writes(other, volume) })
		}
		if len(others) == 0 {
			ids = append(ids, id)
			continue
		}
		refusal := api.Errorf(api.InUse, "The restore would roll back the volume %q, which %s uses", volume.Name, nameOne(others, i))
		switch {
		case !view.Mounts(i, volume):
			return nil, nil, refusal.WithHint("detach it there first, or restore without it with --diskonly")
		case with.OverwriteShared:
			ids = append(ids, id)
		case writes && !with.DiskOnly:
			return nil, nil, refusal.WithHint("to roll it back for all its users, add --overwrite; " +
				"--diskonly keeps it, and the configuration")
		default:
			warnings = append(warnings, fmt.Sprintf("the volume %+q keeps its content, because %s uses it too",
				volume.Name, nameOne(others, i)))
		}
	}
	return ids, warnings, nil
}

// detachWarnings returns a warning that names the devices that i has and next lacks, if there are any. A disk that gets another source
// counts too.
func detachWarnings(view *state.View, i, next *state.Instance) []string {
	_, current := view.Expand(i)
	_, restored := view.Expand(next)
	var detached []string
	for _, name := range slices.Sorted(maps.Keys(current)) {
		device, then := current[name], restored[name]
		isDetached := func(device map[string]string) bool {
			attached, isSet := api.ParseBool(device["attached"])
			return device["type"] == "none" || isSet && !attached
		}
		isSameDisk := device["pool"] == then["pool"] && device["source"] == then["source"]
		switch stays := device["type"] == then["type"] && !isDetached(then) && (device["type"] != "disk" || isSameDisk); {
		case stays, isDetached(device), device["type"] == "disk" && device["path"] == "/":
		case state.IsVolumeDevice(device):
			detached = append(detached, fmt.Sprintf("%+.80q (volume %+.80q)", name, volumeName(device)))
		case device[state.ACLsKey] != "":
			detached = append(detached, fmt.Sprintf("%+.80q (nic with the ACLs %+.80q)", name, device[state.ACLsKey]))
		default:
			detached = append(detached, fmt.Sprintf("%+.80q (%s)", name, device["type"]))
		}
	}
	if len(detached) == 0 {
		return nil
	}
	return []string{"the restore detaches these devices: " + strings.Join(detached, ", ")}
}
