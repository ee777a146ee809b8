package state

import (
	"maps"
	"slices"
	"strings"

	"github.com/hashicorp/go-memdb"

	"incusd/api"
	"incusd/internal/base/collect"
)

// The devices of profiles and instances refer to a volume by name. A rename updates them in the same command, so that
// no reference dangles.

// referrersOf returns the profiles and instances whose own devices name the entity.
func referrersOf(txn *memdb.Txn, e *Entity) (profiles []*Profile, instances []*Instance) {
	profiles = collect.Filter(candidateUsers(txn, e), func(p *Profile) bool { return profileUses(txn, p, e) })
	instances = collect.Filter(instancesNaming(txn, e), func(i *Instance) bool { return isLocalTo(i, e) && profileUses(txn, i.local(), e) })
	return profiles, instances
}

// checkReferrers rejects changing the volume e to next if its users cannot be updated: while a running instance has it
// attached, or if a profile also refers to a volume of the same name on another member or in another project.
func (tx *readTx) checkReferrers(e, next *Entity) error {
	txn, inUse := tx.Txn, api.Errorf(api.InUse, "The storage volume is currently in use")
	profiles, instances := referrersOf(txn, e)
	if users := usersOf(txn, next); len(users) > 0 {
		if !tx.mayDisclose("") { // the user may be in another project
			users[0] = "a disk"
		}
		return inUse.WithHint("choose a name other than %q, which %s already references", next.Name, users[0])
	}
	for _, p := range profiles {
		for _, other := range entityTable.list(txn, "place", e.sortKey()) {
			if other.ID != e.ID && !other.Deleting {
				return inUse.WithHint("another member also has a volume %q, and profile %q references both; remove the disk from the profile first",
					e.Name, p.Name)
			}
		}
		for _, i := range instancesByProfile(txn, p) {
			if ownerOf(txn, i.Project, ProjectFeatureVolumes) != e.Project {
				if !tx.mayDisclose(i.Project) {
					return inUse.WithHint("another project has the profile %q, too: remove the disk from it first", p.Name)
				}
				return inUse.WithHint("project %q also has a volume %q, and profile %q references both; remove the disk from the profile first",
					i.Project, e.Name, p.Name)
			}
			instances = append(instances, i)
		}
	}
	for _, i := range instances {
		if (i.Running || i.Phase == InstanceCreating) && isLocalTo(i, e) {
			inUse.Message = tx.reworded(inUse.Message, "Volume is still in use by running instances")
			return inUse.WithHint("stop the instance %q first", i.Name)
		}
	}
	if len(indirectUsers(txn, e)) > 0 {
		return inUse.WithHint("a profile of project %q references it, and possibly other volumes of that name; remove the disk from the profile first",
			api.DefaultProject)
	}
	return nil
}

// relocateInUsers changes the pool and the name of the volume in the devices that refer to it.
func (tx *transaction) relocateInUsers(e *Entity, pool, name string) {
	profiles, instances := referrersOf(tx.Txn, e)
	for _, p := range profiles {
		next := *p
		next.Devices = relocatedIn(p.Devices, e, pool, name)
		profileTable.put(tx, &next)
		tx.emitProfile(&next, "updated", nil)
	}
	for _, i := range instances {
		i = i.Clone()
		i.Devices = relocatedIn(i.Devices, e, pool, name)
		instanceTable.put(tx, i)
		tx.emitInstance(i, "updated", nil)
	}
}

// relocatedIn returns a copy of devices in which the volume has another pool and name.
func relocatedIn(devices map[string]map[string]string, e *Entity, pool, name string) map[string]map[string]string {
	out := maps.Clone(devices)
	for _, key := range slices.Sorted(maps.Keys(devices)) {
		device := devices[key]
		if volume, _ := SplitVolume(device["source"]); device["type"] == "disk" && device["pool"] == e.Pool && volume == e.Name {
			device = maps.Clone(device)
			device["pool"], device["source"] = pool, name+strings.TrimPrefix(device["source"], volume)
			out[key] = device
		}
	}
	return out
}
