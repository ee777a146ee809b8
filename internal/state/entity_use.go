package state

import (
	"maps"
	"slices"

	"github.com/hashicorp/go-memdb"

	"incusd/api"
	"incusd/internal/base/collect"
)

// The devices of a profile refer to pools, networks and volumes by name. The index "use" maps each name to those
// profiles, so that finding the users of an object does not scan all profiles.

// UsedBy returns the URLs of everything that uses the pool, network or volume, in order. That includes the instances whose
// device comes from a profile.
func (v *View) UsedBy(e *Entity) []string {
	profiles, instances := referrersOf(v.txn, e)
	users, seen := usersWith(v.txn, e, profiles, instances), map[string]bool{}
	for _, p := range profiles {
		for _, i := range instancesByProfile(v.txn, p) {
			if !seen[i.ID] && i.Phase != InstanceDeleting && isLocalTo(i, e) && profileUses(v.txn, expanded(v.txn, i), e) {
				users = append(users, i.URL())
			}
			seen[i.ID] = true
		}
	}
	slices.Sort(users)
	return slices.Compact(users)
}

// usersOf is UsedBy for commands, which need to know only whether there are users. It omits the instances of a profile that
// is a user itself.
func usersOf(txn *memdb.Txn, e *Entity) []string {
	profiles, instances := referrersOf(txn, e)
	return usersWith(txn, e, profiles, instances)
}

// usersWith is usersOf for a caller that has the result of referrersOf.
func usersWith(txn *memdb.Txn, e *Entity, profiles []*Profile, instances []*Instance) []string {
	users := slices.Concat(collect.Map(profiles, (*Profile).url), collect.Map(instances, (*Instance).URL), indirectUsers(txn, e))
	if e.Kind == EntityPool {
		for _, v := range entityTable.list(txn, "pool", e.Name) {
			if !v.Deleting {
				users = append(users, v.fullURL(txn))
			}
		}
	}
	slices.Sort(users)
	return slices.Compact(users) // a profile may use a network in two ways
}

// candidateUsers returns the profiles whose devices name an object like e. Whether they refer to e itself depends on
// the features of their projects, which can change without a change of the profiles.
func candidateUsers(txn *memdb.Txn, e *Entity) []*Profile {
	use := useKey(e.Kind, e.Pool, e.Name)
	switch {
	case e.Deleting:
		return nil
	case e.Kind == EntityPool:
		return profileTable.withPrefix(txn, "use", use)
	case e.Project != api.DefaultProject: // only its own profiles can
		return profileTable.list(txn, "use", use+e.Project)
	}
	return profileTable.withPrefix(txn, "use", use)
}

// instancesNaming returns the instances whose own devices name an object like e.
func instancesNaming(txn *memdb.Txn, e *Entity) []*Instance {
	if e.Deleting {
		return nil
	}
	all := instanceTable.withPrefix(txn, "use", useKey(e.Kind, e.Pool, e.Name))
	return slices.DeleteFunc(all, func(i *Instance) bool { return i.Phase == InstanceDeleting })
}

// useKey returns the key prefix of the profiles that name an entity. The profile's project follows.
func useKey(kind, pool, name string) string { return sortKey(kind, pool, name, "") }

// uses returns a key for everything in the devices that may be the name of an entity.
func (p *Profile) uses() []string {
	var keys []string
	add := func(kind, pool, name string) {
		// Paths, for example, are not names. They can be long, and may contain the separator of the key's parts.
		if api.ValidateName(name) == nil && (pool == "" || api.ValidateName(pool) == nil) {
			keys = append(keys, useKey(kind, pool, name)+p.Project)
		}
	}
	for _, name := range slices.Sorted(maps.Keys(p.Devices)) {
		switch device := p.Devices[name]; device["type"] {
		case "disk":
			add(EntityPool, "", device["pool"])
			volume, _ := SplitVolume(device["source"])
			add(EntityVolume, device["pool"], volume)
		case "nic":
			add(EntityNetwork, "", device["network"])
			if device["network"] == "" {
				add(EntityNetwork, "", device["parent"])
			}
		}
	}
	slices.Sort(keys)
	return slices.Compact(keys)
}

// namesVolume reports whether the source of a disk is a volume or, as long as all members support such sources, a
// directory of it.
func namesVolume(txn *memdb.Txn, source, name string) bool {
	volume, dir := SplitVolume(source)
	return volume == name && (dir == "" && source == name || featureVolumeReferences.in(commandVersion(txn)))
}

// profileUses reports whether a device of the profile needs the entity.
func profileUses(txn *memdb.Txn, p *Profile, e *Entity) bool {
	for _, name := range slices.Sorted(maps.Keys(p.Devices)) {
		device := p.Devices[name]
		switch {
		case e.Deleting:
		case e.Kind == EntityPool && device["type"] == "disk" && device["pool"] == e.Name:
			return true
		case e.Kind == EntityVolume && device["type"] == "disk" && device["pool"] == e.Pool && namesVolume(txn, device["source"], e.Name):
			if ownerOf(txn, p.Project, ProjectFeatureVolumes) == e.Project {
				return true
			}
		case e.Kind == EntityNetwork && device["type"] == "nic":
			if device["network"] == e.Name && ownerOf(txn, p.Project, ProjectFeatureNetworks) == e.Project ||
				device["network"] == "" && device["parent"] == e.Name && e.Project == api.DefaultProject {
				return true
			}
		}
	}
	return false
}
