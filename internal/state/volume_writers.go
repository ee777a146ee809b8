package state

import (
	"maps"
	"slices"
	"strings"

	"incusd/api"
	"incusd/internal/base/collect"
)

// IsWritableVolumeDevice reports whether a device mounts a custom volume, and permits writing to it.
func IsWritableVolumeDevice(device map[string]string) bool {
	readOnly, _ := api.ParseBool(device["readonly"])
	return IsVolumeDevice(device) && !readOnly
}

// WritableVolumes returns the IDs of the custom volumes that an instance may write to, also through the disks of its profiles.
func (v *View) WritableVolumes(i *Instance) (ids []string) {
	for _, attached := range v.AttachedVolumes(i) {
		isWritable := func(name string) bool { return IsWritableVolumeDevice(attached.Devices[name]) }
		if slices.ContainsFunc(slices.Sorted(maps.Keys(attached.Devices)), isWritable) {
			ids = append(ids, attached.Parent)
		}
	}
	return ids
}

// Writes reports whether an instance may write to a custom volume.
func (v *View) Writes(i *Instance, volume *Entity) bool {
	return slices.Contains(v.WritableVolumes(i), volume.ID)
}

// OtherUsers returns the instances that mount a custom volume, except the one with an ID.
func (v *View) OtherUsers(volume *Entity, id string) []*Instance {
	return collect.Filter(v.instancesNaming(volume.Project, volume.Pool, volume.Name), func(i *Instance) bool {
		return i.ID != id && i.Phase != InstanceDeleting && i.MemberID == volume.Home() && v.Mounts(i, volume)
	})
}

// instancesNaming returns the instances whose devices or profiles have the name of a project's custom volume, which need not exist.
// For the default project, some of them may mean a volume of their own project.
func (v *View) instancesNaming(project, pool, name string) []*Instance {
	key := useKey(EntityVolume, pool, name)
	var named []*Instance
	var profiles []*Profile
	if project == api.DefaultProject { // other projects may inherit it
		named, profiles = instanceTable.withPrefix(v.txn, "use", key), profileTable.withPrefix(v.txn, "use", key)
	} else {
		named, profiles = instanceTable.list(v.txn, "use", key+project), profileTable.list(v.txn, "use", key+project)
		for _, p := range profileTable.list(v.txn, "use", key+api.DefaultProject) {
			named = append(named, instanceTable.list(v.txn, "profile", profileUserKey(p.Name, project))...)
		}
	}
	for _, p := range profiles {
		named = append(named, instancesByProfile(v.txn, p)...)
	}
	slices.SortFunc(named, func(a, b *Instance) int { return strings.Compare(a.ID, b.ID) })
	return slices.Compact(named)
}

// WithVolume returns a copy of a disk device that mounts the same directory of another custom volume.
func WithVolume(device map[string]string, pool, name string) map[string]string {
	device = withVolumeName(device, name)
	device["pool"] = pool
	return device
}
