package state

import (
	"maps"
	"slices"
	"strings"

	"github.com/hashicorp/go-memdb"

	"incusd/api"
)

// The devices of profiles and instances name a volume. When it gets another name, they get it in the same command, so that
// nothing ever names a volume that is not there.

// followers returns the profiles and instances whose own devices name the volume.
func followers(txn *memdb.Txn, e *Entity) (profiles []*Profile, instances []*Instance) {
	for _, p := range mayUse(txn, e) {
		if profileUses(txn, p, e) {
			profiles = append(profiles, p)
		}
	}
	for _, i := range instancesNaming(txn, e) {
		if hasVolumeNear(i, e) && profileUses(txn, i.local(), e) {
			instances = append(instances, i)
		}
	}
	return profiles, instances
}

// checkFollowers refuses to make the volume e what next says if its users cannot follow: while an instance runs with it, and
// if a profile also means another volume of its name, of another member or project.
func (tx *transaction) checkFollowers(e, next *Entity) error {
	txn, inUse := tx.Txn, api.Errorf(api.InUse, "The storage volume is currently in use")
	profiles, instances := followers(txn, e)
	if users := usersOf(txn, next); len(users) > 0 {
		return inUse.WithHint("choose another name than %q, which %s names already", next.Name, users[0])
	}
	for _, p := range profiles {
		for _, other := range entityTable.list(txn, "place", e.place()) {
			if other.ID != e.ID && !other.Deleting {
				return inUse.WithHint("another member has a volume %q, too, and the profile %q means both: remove the disk from it first", e.Name, p.Name)
			}
		}
		for _, i := range instancesHaving(txn, p) {
			if ownerOf(txn, i.Project, FeatureVolumes) != e.Project {
				return inUse.WithHint("the project %q has a volume %q, too, and the profile %q means both: remove the disk from it first", i.Project, e.Name, p.Name)
			}
			instances = append(instances, i)
		}
	}
	for _, i := range instances {
		if (i.Running || i.Phase == InstanceCreating) && hasVolumeNear(i, e) {
			return inUse.WithHint("stop the instance %q first", i.Name)
		}
	}
	if len(usersThroughOthers(txn, e)) > 0 {
		return inUse.WithHint("a profile of the project %q names it, and may mean other volumes, too: remove the disk from it first", api.DefaultProject)
	}
	return nil
}

// follow gives the volume its new name in the devices that name it.
func (tx *transaction) follow(e *Entity, name string) {
	profiles, instances := followers(tx.Txn, e)
	for _, p := range profiles {
		next := *p
		next.Devices = renamedIn(p.Devices, e, name)
		profileTable.put(tx, &next)
		tx.emitProfile(&next, "updated", nil)
	}
	for _, i := range instances {
		i = i.Clone()
		i.Devices = renamedIn(i.Devices, e, name)
		instanceTable.put(tx, i)
		tx.emitInstance(i, "updated", nil)
	}
}

// renamedIn returns a copy of devices in which the volume has another name.
func renamedIn(devices map[string]map[string]string, e *Entity, name string) map[string]map[string]string {
	out := maps.Clone(devices)
	for _, key := range slices.Sorted(maps.Keys(devices)) {
		device := devices[key]
		if volume, _ := SplitVolume(device["source"]); device["type"] == "disk" && device["pool"] == e.Pool && volume == e.Name {
			device = maps.Clone(device)
			device["source"] = name + strings.TrimPrefix(device["source"], volume)
			out[key] = device
		}
	}
	return out
}
