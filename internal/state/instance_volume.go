package state

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/hashicorp/go-memdb"

	"incusd/api"
)

// IsVolumeDevice reports whether a device mounts a custom storage volume.
func IsVolumeDevice(device map[string]string) bool {
	return device["type"] == "disk" && device["path"] != "/" && device["pool"] != ""
}

// SplitVolume splits the source of a disk device that mounts a volume, or a subdirectory of one.
func SplitVolume(source string) (volume, dir string) {
	volume, dir, _ = strings.Cut(source, "/")
	return volume, dir
}

// VolumeFor returns the custom volume that a disk device mounts in an instance. The volume must be on the instance's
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
	at := sortKey(EntityVolume, ownerOf(txn, i.Project, ProjectFeatureVolumes), pool, name)
	e, ok := entityTable.get(txn, "name", onMember(at, i.MemberID))
	switch {
	case !ok:
		err := api.Errorf(api.NotFound, "Failed loading custom volume: Storage volume not found").
			WithHint("see incus storage volume list %s", pool)
		if m, ok := memberTable.get(txn, primary, i.MemberID); ok && clusterOf(txn).Enabled {
			err = err.WithHint("the volume must be on the instance's member, %s. If incus storage volume list %s shows it on another, move it: "+
				"incus storage volume move POOL/VOLUME POOL/VOLUME --target FROM --destination-target TO",
				m.Name, pool)
		}
		return nil, err
	case e.Type != api.VolumeFilesystem:
		return nil, api.Errorf(api.BadRequest, "Custom block volumes cannot be used on containers")
	}
	return e, nil
}

// checkVolumes rejects volumes that an instance cannot attach. Existing attachments are accepted, so that the instance
// can be edited after a volume was lost with its disk.
func (tx *readTx) checkVolumes(old, i *Instance) error {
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

// isLocalTo reports whether e is a volume on the instance's member, or not a volume. Volumes of the same name can exist
// on several members.
func isLocalTo(i *Instance, e *Entity) bool {
	return e.Kind != EntityVolume || e.Home() == i.MemberID
}

// indirectUsers returns the URLs of the instances that attach a volume of their project through a profile of the
// default project. Such a profile is not a user itself, because in its own project it refers to another volume.
func indirectUsers(txn *memdb.Txn, e *Entity) []string {
	if e.Kind != EntityVolume || e.Deleting || e.Project == api.DefaultProject || ownerOf(txn, e.Project, ProjectFeatureProfiles) == e.Project {
		return nil
	}
	var users []string
	for _, p := range profileTable.list(txn, "use", useKey(e.Kind, e.Pool, e.Name)+api.DefaultProject) {
		for _, i := range instanceTable.list(txn, "profile", profileUserKey(p.Name, e.Project)) {
			if i.Phase != InstanceDeleting && isLocalTo(i, e) && profileUses(txn, expanded(txn, i), e) {
				users = append(users, i.URL())
			}
		}
	}
	return users
}

// Mounts reports whether a disk device of an instance, or of its profiles, refers to a custom volume.
func (v *View) Mounts(i *Instance, volume *Entity) bool {
	_, devices := v.Expand(i)
	return slices.ContainsFunc(slices.Sorted(maps.Keys(devices)), func(name string) bool {
		if !IsVolumeDevice(devices[name]) {
			return false
		}
		e, err := volumeFor(v.txn, i, devices[name])
		return err == nil && e.ID == volume.ID
	})
}
