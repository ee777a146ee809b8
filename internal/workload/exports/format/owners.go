package format

import (
	"archive/tar"
	"math"
	"strings"

	"incusd/api"
	"incusd/internal/host/archive"
	"incusd/internal/shared/bounded"
)

// The keys in which Incus records the ID map of the files on its disk. This daemon uses idmapped mounts, and never shifts
// files.
const (
	instanceIDMapKey = "volatile.last_state.idmap"
	volumeIDMapKey   = "volatile.idmap.last"
)

// maxRanges is the kernel's limit for the users and groups of a map together.
const maxRanges = 2 * 340

// IDMap returns the map with which the owners of a state may be shifted; nil if they are those that a container sees.
func (x *Index) IDMap(s State) (archive.IDMap, error) {
	var text string
	switch c := &x.Config; {
	case x.Type == api.InstanceContainer && s == x.Current():
		text = c.Container.Config[instanceIDMapKey]
	case x.Type == api.InstanceContainer:
		text = c.Snapshots[s].Config[instanceIDMapKey]
	case x.IsBlock() || isUnmapped(c.Volume): // containers get the owners of the host
	case s == x.Current():
		text = c.Volume.Config[volumeIDMapKey]
	default:
		text = c.VolumeSnapshots[s].Config[volumeIDMapKey]
	}
	var ids archive.IDMap
	valid := text == "" || bounded.Unmarshal([]byte(text), &ids, bounded.Small) == nil && len(ids) <= maxRanges
	for _, r := range ids {
		valid = valid && min(r.Hostid, r.Nsid, r.Maprange) >= 0 && r.Maprange <= math.MaxUint32-max(r.Hostid, r.Nsid)
	}
	if !valid {
		return nil, invalid("the ID map of %s is malformed", x.entry(s))
	}
	if len(ids) == 0 {
		return nil, nil
	}
	return ids, nil
}

func isUnmapped(v *api.StorageVolume) bool {
	on, _ := api.ParseBool(v.Config["security.unmapped"])
	return on
}

const xattr = "SCHILY.xattr."

// adoptACLs handles the records that Incus writes for shifted files in place of the ACL attributes. They have the kernel's
// encoding, with the container's IDs. GNU tar writes text there, which is only accepted beside the attribute.
func adoptACLs(head *tar.Header) error {
	const version = "\x02\x00\x00\x00"
	for _, kind := range []string{"access", "default"} {
		acl, key := head.PAXRecords["SCHILY.acl."+kind], xattr+"system.posix_acl_"+kind
		switch {
		case acl == "" || head.PAXRecords[key] != "":
		case strings.HasPrefix(acl, version):
			head.PAXRecords[key] = acl
		default:
			return invalid("the ACL of %.200q is stored as text", head.Name).WithHint("create the archive with tar --xattrs --xattrs-include='*'")
		}
	}
	return nil
}
