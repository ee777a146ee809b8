package backups

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"path"
	"slices"

	"incusd/api"
	"incusd/internal/base/collect"
	"incusd/internal/config/support"
	"incusd/internal/raftstore"
	"incusd/internal/state"
	"incusd/internal/workload/entities"
	"incusd/internal/workload/instances"
	"incusd/internal/workload/instances/adapt"
	"incusd/internal/workload/instances/spec"
)

// This file decides which volume each disk device of a restored instance mounts. A device names its volume, but here that name may
// belong to another volume. So the plan has IDs, and bind writes their current names into the devices.

// A mountedVolume is the volume for some disk devices.
type mountedVolume struct {
	// id is empty until the restore has created or filled the volume.
	id string
}

// mountedVolumes returns the value of index.Disks.
func mountedVolumes(view *state.View, i *state.Instance) (ids map[string]string) {
	for _, v := range view.AttachedVolumes(i) {
		for device := range v.Devices {
			collect.Put(&ids, device, v.Parent)
		}
	}
	return ids
}

// addDisks plans the volumes of the backup, and the devices whose volumes the backup leaves out.
func (r *instanceRestore) addDisks(ctx context.Context, view *raftstore.View) error {
	others := map[string]string{} // the ID of each device's volume, if the backup has it
	for name, device := range r.index.Instance.ExpandedDevices {
		if state.IsVolumeDevice(device) {
			others[name] = r.index.Disks[name]
		}
	}
	for n := range r.index.Volumes {
		from := &r.index.Volumes[n]
		devices := r.devicesOf(from)
		if !r.caller.mayAccess(from) {
			warn(ctx, "the volume %+q belongs to the default project, and is not restored", from.Name)
			for _, name := range devices {
				others[name] = from.ID
			}
			continue
		}
		volume, err := r.addVolume(ctx, view, from)
		if err != nil {
			return err
		}
		for _, name := range devices {
			delete(others, name)
			r.mount(name, volume)
		}
	}
	for _, name := range slices.Sorted(maps.Keys(others)) {
		if err := r.addOmittedVolume(ctx, view.View, name, others[name]); err != nil {
			return err
		}
	}
	return nil
}

func warn(ctx context.Context, format string, args ...any) {
	support.Warn(ctx, []string{fmt.Sprintf(format, args...)})
}

// devicesOf returns the names of the devices that mounted a volume of the backup.
func (r *instanceRestore) devicesOf(from *indexVolume) (names []string) {
	for name, device := range r.index.Instance.ExpandedDevices {
		if _, ok := from.isMountedBy(device); ok {
			names = append(names, name)
		}
	}
	return names
}

// mount plans a disk device. If volume is nil, the device is removed; one of a profile is masked.
func (r *instanceRestore) mount(device string, volume *mountedVolume) {
	if volume != nil && !r.keepsSettings {
		r.disks[device] = volume
		return
	}
	r.archive.Instance.Devices[device] = api.ConfigMap{"type": "none"}
}

// addVolume plans what happens to a volume of the backup, and returns the volume for its devices; nil for none. An existing volume that
// has data is replaced only with an instance that attaches it now: a detached one may have been set aside, or given to another instance.
func (r *instanceRestore) addVolume(ctx context.Context, view *raftstore.View, from *indexVolume) (*mountedVolume, error) {
	if slices.Contains(r.post.SkipVolumes, from.ID) {
		return nil, nil
	}
	row, exists := r.findOwnVolume(view.View, from)
	if !exists {
		return r.addNewVolume(ctx, view, from)
	}
	if err := r.checkHere(view.View, row); err != nil && r.keepsSettings {
		return nil, nil
	} else if err != nil {
		return nil, err
	}
	volume := &mountedVolume{id: row.ID}
	replacesInstance := r.existing != nil && !view.LacksData(r.existing.ID)
	switch {
	case view.LacksData(row.ID):
		volume.id = ""
		r.first = append(r.first, r.refillVolume(from, row), func(context.Context) error {
			volume.id = row.ID
			return nil
		})
	case replacesInstance && view.Mounts(r.existing, row):
		r.replaced[row.ID] = r.volume(from)
	case replacesInstance && len(view.OtherUsers(row, r.existing.ID)) > 0:
		if err := r.checkLeftVolume(ctx, from, row); err != nil {
			return nil, err
		}
		return volume, row.CheckFilled()
	default:
		// A volume that was restored just before its instance needs no remark.
		if replacesInstance || r.existing == nil && row.ID == from.ID {
			const format = "the volume %+q exists, and keeps its content; to replace that: incus backup restore --volume %s/%s %.8s"
			warn(ctx, format, row.Name, row.Pool, row.Name, r.backup.ID)
		}
		return volume, row.CheckFilled()
	}
	r.last = append(r.last, r.recordOverwrite(row.ID, from.ID))
	return volume, r.checkTarget(view.View, from, row)
}

// checkLeftVolume is for a volume of the backup that the instance has left to others, as a copy does that has shared its original's.
// Nothing shows that the volume in its place has the same data, so the restore must not overwrite that one. If the instance wrote to
// the volume, only DiskOnly accepts a root disk without those data.
func (r *instanceRestore) checkLeftVolume(ctx context.Context, from *indexVolume, row *state.Entity) error {
	problem := fmt.Sprintf("volume %+q belongs to another instance now", row.Name)
	command := fmt.Sprintf("incus backup restore --volume %s/%s %.8s --as NAME", row.Pool, row.Name, r.backup.ID)
	wrote := slices.ContainsFunc(r.devicesOf(from), func(name string) bool {
		return state.IsWritableVolumeDevice(r.index.Instance.ExpandedDevices[name])
	})
	if wrote && !r.post.DiskOnly {
		return api.Errorf(api.InUse, "The backup's %s", problem).
			WithHint("restore everything as a new instance with --as NAME; or restore the rest with --diskonly, "+
				"and attach the volume from: %s", command)
	}
	warn(ctx, "the %s, and is not restored; to get its backup: %s", problem, command)
	return nil
}

// findOwnVolume returns the existing volume that takes the place of one in the backup. The request to overwrite another instance
// extends to the volume of the same name that this instance alone mounts, and to no volume that it does not mount.
func (r *instanceRestore) findOwnVolume(view *state.View, from *indexVolume) (*state.Entity, bool) {
	if r.post.Copy {
		return nil, false
	}
	if row, ok := findVolume(view, r.caller.Project, from.ID); ok || r.post.Overwrite == "" {
		return row, ok
	}
	namesakes := volumesNamed(view, entities.VolumeAt{Pool: from.Pool, Project: r.caller.Project, Name: from.Name})
	return collect.Find(namesakes, func(row *state.Entity) bool {
		return view.Mounts(r.existing, row) && len(view.OtherUsers(row, r.existing.ID)) == 0
	})
}

// checkHere refuses a volume of another member. The record of a member that has not returned can be claimed.
func (r *instanceRestore) checkHere(view *state.View, row *state.Entity) error {
	home, isMember := view.Member(row.Home())
	if !isMember || home.ID == r.cfg.Store.ID() {
		return nil
	}
	return api.Errorf(api.Conflict, "The volume %q of the instance is on the member %q", row.Name, home.Name).
		WithHint("an instance and its volumes need one member: restore with --target %s, move the volume, "+
			"or restore a copy with --as NAME", home.Name)
}

// addNewVolume plans the creation of a volume of the backup.
func (r *instanceRestore) addNewVolume(ctx context.Context, view *raftstore.View, from *indexVolume) (*mountedVolume, error) {
	at := entities.VolumeAt{Pool: from.Pool, Project: r.caller.Project, Name: from.Name}
	if r.existing == nil {
		at.Pool = cmp.Or(r.post.Pool, r.lastPool(ctx, view.View, from.ID, from.Pool))
	}
	var config map[string]string
	if r.post.Copy {
		at.Name = api.VolumeOfCopy(r.archive.Instance.Name, from.Name)
		config = map[string]string{instances.OriginKey: from.ID}
	}
	at = r.avoidNamesakes(ctx, view.View, from, at, r.planned)
	r.planned = append(r.planned, at)
	// A missing volume stays after a failure: once restored, its deletion would count as deliberate.
	_, isLost := view.LossFor(r.caller.Project, from.ID)
	stays := !r.post.Copy && (isLost || isAfterState(view.View, r.backup))
	volume := new(mountedVolume)
	create, err := r.planNewVolume(ctx, view, from, at, config, func(id string) {
		volume.id = id
		if !stays {
			r.created = append(r.created, id)
		}
	})
	r.first = append(r.first, create)
	return volume, err
}

// addOmittedVolume plans a disk device whose volume is not restored with the instance. id is empty if the backup lacks that too.
func (r *instanceRestore) addOmittedVolume(ctx context.Context, view *state.View, name, id string) error {
	device, override := r.index.Instance.ExpandedDevices[name], r.archive.Devices[name]
	_, isOwnDevice := r.index.Instance.Devices[name]
	readOnly, _ := api.ParseBool(device["readonly"])
	source, _ := state.SplitVolume(device["source"])
	named, isNameTaken := r.localVolume(view, entities.VolumeAt{Pool: device["pool"], Project: r.caller.Project, Name: source})
	row, exists := findVolume(view, r.caller.Project, id)
	if isNameTaken && r.wasMounted(view, named, id) {
		row, exists = named, true
	}
	switch {
	case r.keepsSettings, override["source"] != "", override["type"] != "":
	case r.post.Copy && !readOnly && override == nil: // it must not change the data of its original
		r.mount(name, nil)
		warn(ctx, "the copy lacks the disk %+.80q, whose volume is not restored with it", name)
	case readOnly && !isOwnDevice: // the profile means whichever volume has that name on a member
	case exists && row.Home() == r.cfg.Store.ID():
		r.mount(name, &mountedVolume{id: row.ID})
	case exists && !r.post.Copy && r.checkHere(view, row) != nil:
		return r.checkHere(view, row)
	case r.existing != nil && isNameTaken:
		return api.Errorf(api.Conflict, "The disk %.80q of the backup mounted another volume than the existing %q", name, source).
			WithHint("keep the configuration of the instance with --diskonly, or rename that volume")
	case r.existing == nil && (isNameTaken || !spec.IsOptional(device)):
		r.mount(name, nil)
		r.lacksDisk = true
		warn(ctx, "the instance lacks the disk %+.80q and is not started: its volume %+.80q is neither in the backup nor on this member",
			name, source)
	}
	return nil
}

// wasMounted reports whether a volume that has the name in a device is the instance's, although the ID in the backup does not show it.
// Release 0.4.0 wrote no such ID. The volume must then have been on the instance's member at the time of the backup.
func (r *instanceRestore) wasMounted(view *state.View, named *state.Entity, id string) bool {
	if r.existing != nil && view.Mounts(r.existing, named) {
		return true
	}
	isSameMember := !view.Cluster().Enabled || view.MemberName(named.Home()) == r.index.Instance.Location
	return id == "" && isSameMember && !r.backup.Foreign && !named.CreatedAt.After(r.backup.CreatedAt)
}

// maskConflictingDisks masks the disks of today's profiles that would hide a restored volume, or through which a copy could change
// the data of its original.
func (r *instanceRestore) maskConflictingDisks(ctx context.Context, view *state.View) {
	restoredPaths := map[string]bool{}
	for name := range r.disks {
		restoredPaths[path.Join("/", r.index.Instance.ExpandedDevices[name]["path"])] = true
	}
	_, devices := view.Expand(&state.Instance{Project: r.caller.Project, Profiles: r.archive.Instance.Profiles})
	for _, name := range slices.Sorted(maps.Keys(devices)) {
		device := devices[name]
		if device["type"] != "disk" || r.disks[name] != nil || r.archive.Instance.Devices[name] != nil || r.archive.Devices[name] != nil {
			continue
		}
		readOnly, _ := api.ParseBool(device["readonly"])
		switch point := path.Join("/", device["path"]); {
		case point != "/" && restoredPaths[point]:
			r.mount(name, nil)
			warn(ctx, "the disk %+.80q of the profiles is masked, because the backup has another one at %+.80q", name, point)
		case r.post.Copy && state.IsVolumeDevice(device) && !readOnly:
			r.mount(name, nil)
			warn(ctx, "the copy lacks the disk %+.80q, whose volume is not restored with it", name)
		}
	}
}

// bind returns the archive with the names that the volumes have in a view. It leaves out the devices whose volumes have no data yet,
// so that the rest can be validated first. A disk that the profiles no longer provide with its volume becomes the instance's own.
func (r *instanceRestore) bind(view *state.View) adapt.Archive {
	a := r.archive
	a.Instance.Devices, a.Devices = maps.Clone(a.Instance.Devices), maps.Clone(a.Devices)
	draft := state.Instance{Project: r.caller.Project, Profiles: a.Instance.Profiles, Devices: state.RowDevices(a.Instance.Devices)}
	_, current := view.Expand(&draft)
	for name, volume := range r.disks {
		device := r.index.Instance.ExpandedDevices[name]
		source, subdirectory := state.SplitVolume(device["source"])
		switch row, ok := view.Entity(volume.id); {
		case !ok:
			a.Instance.Devices[name] = api.ConfigMap{"type": "none"}
			delete(a.Devices, name)
		case row.Pool != device["pool"] || row.Name != source || !haveSameSource(device, current[name]),
			device["path"] != current[name]["path"], device["attached"] != current[name]["attached"]:
			a.Instance.Devices[name] = collect.Merge(device, map[string]string{"pool": row.Pool, "source": path.Join(row.Name, subdirectory)})
		}
	}
	return a
}

func haveSameSource(a, b map[string]string) bool {
	return a["pool"] == b["pool"] && a["source"] == b["source"]
}

// checkBound fails unless the volumes of the disks are on this member, with the names that they had in the view bound.
func (r *instanceRestore) checkBound(bound, now *state.View) error {
	for _, name := range slices.Sorted(maps.Keys(r.disks)) {
		before, _ := bound.Entity(r.disks[name].id)
		row, ok := now.Entity(r.disks[name].id)
		if !ok || before == nil || row.Deleting || row.Home() != r.cfg.Store.ID() || row.Pool != before.Pool || row.Name != before.Name {
			return api.Errorf(api.Conflict, "The volume of the disk %.80q was renamed, moved or deleted during the restore", name).
				WithHint("repeat the command")
		}
	}
	return nil
}
