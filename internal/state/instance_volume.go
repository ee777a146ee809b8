package state

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/hashicorp/go-memdb"

	"incusd/api"
)

// IsVolumeDevice reports whether a device shows a custom storage volume.
func IsVolumeDevice(device map[string]string) bool {
	return device["type"] == "disk" && device["path"] != "/" && device["pool"] != ""
}

// SplitVolume splits the source of a disk device that shows a volume, or a folder of one.
func SplitVolume(source string) (volume, folder string) {
	volume, folder, _ = strings.Cut(source, "/")
	return volume, folder
}

// VolumeFor returns the custom volume that a disk device shows in an instance. The volume must lie on the instance's
// member.
func (v *View) VolumeFor(i *Instance, device map[string]string) (*Entity, error) {
	e, err := volumeFor(v.txn, i, device)
	if err != nil {
		return nil, err
	}
	return e, nil
}

func volumeFor(txn *memdb.Txn, i *Instance, device map[string]string) (*Entity, *api.Error) {
	pool := device["pool"]
	name, _ := SplitVolume(device["source"])
	at := place(EntityVolume, ownerOf(txn, i.Project, FeatureVolumes), pool, name)
	e, ok := entityTable.get(txn, "name", onMember(at, i.MemberID))
	switch {
	case !ok:
		err := api.Errorf(api.NotFound, "Failed loading custom volume: Storage volume not found").WithHint("see incus storage volume list %s", pool)
		if m, ok := memberTable.get(txn, primary, i.MemberID); ok && clusterOf(txn).Enabled {
			err = err.WithHint("the instance is on member %s, and the volume must be there, too: see incus storage volume list %s", m.Name, pool)
		}
		return nil, err
	case e.Type != api.VolumeFilesystem:
		return nil, api.Errorf(api.BadRequest, "Custom block volumes cannot be used on containers")
	}
	return e, nil
}

// checkVolumes refuses volumes that an instance cannot have. What it had before stays, so that it can be edited if a
// volume was lost with its disk.
func (tx *transaction) checkVolumes(old, i *Instance) error {
	before := map[string]map[string]string{}
	if old != nil {
		before = expanded(tx.Txn, old).Devices
	}
	all := expanded(tx.Txn, i).Devices
	for _, name := range slices.Sorted(maps.Keys(all)) {
		device := all[name]
		required, known := api.ParseBool(device["required"])
		if !IsVolumeDevice(device) || maps.Equal(device, before[name]) || known && !required {
			continue
		}
		if _, err := volumeFor(tx.Txn, i, device); err != nil {
			refusal := *err
			refusal.Message = fmt.Sprintf("Failed add validation for device %q: %s", name, err.Message)
			return &refusal
		}
	}
	return nil
}

// hasVolumeNear reports whether e is a volume on the instance's member, or no volume: volumes of one name can lie on
// several members.
func hasVolumeNear(i *Instance, e *Entity) bool {
	return e.Kind != EntityVolume || e.Home() == i.MemberID
}

// usersThroughOthers returns the URLs of the instances that have a volume of their project by a profile of the default
// project. Such a profile does not count as a user itself, because in its own project it means another volume.
func usersThroughOthers(txn *memdb.Txn, e *Entity) []string {
	if e.Kind != EntityVolume || e.Deleting || e.Project == api.DefaultProject || ownerOf(txn, e.Project, FeatureProfiles) == e.Project {
		return nil
	}
	var users []string
	for _, p := range profileTable.list(txn, "use", useKey(e.Kind, e.Pool, e.Name)+api.DefaultProject) {
		for _, i := range instanceTable.list(txn, "profile", havingKey(p.Name, e.Project)) {
			if i.Phase != InstanceDeleting && hasVolumeNear(i, e) && profileUses(txn, expanded(txn, i), e) {
				users = append(users, i.URL())
			}
		}
	}
	return users
}
