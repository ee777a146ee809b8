package storage

import (
	"cmp"
	"slices"
	"strings"

	"incusd/api"
	"incusd/internal/config/support"
)

// The gaps that the schema names.
var (
	noRsync        = support.Gap{Reason: "files are not copied with rsync"}
	keepsSnapshots = support.Gap{Reason: "a restore keeps newer snapshots"}
	noDelegation   = support.Gap{Reason: "ZFS delegation is not supported"}
	noDependents   = support.Gap{Reason: "an instance's exports and deletion never include its volumes, and its snapshots only with --with-volumes"}
	noLVMCluster   = support.Gap{Reason: "it applies to the lvmcluster driver, which is not supported"}
	noMkfsOptions  = support.Gap{Reason: "options for mkfs are not supported, because they can read files of the host"}
	noBlockMode    = support.Gap{
		Reason: "on ZFS it needs zfs.block_mode, which is not supported",
		When:   func(s support.Setting) bool { return s.Driver == "zfs" },
	}
	staysImported = support.Gap{
		Reason: "with true, zpools still stay imported when the daemon stops",
		When:   func(s support.Setting) bool { return !isOff(s.Config, "zfs.export") },
	}
	onlyThin = support.Gap{
		Reason: "it needs lvm.use_thinpool",
		When:   func(s support.Setting) bool { return isOff(s.Config, "lvm.use_thinpool") },
	}
	thinStripes = support.Gap{
		Reason: "a thin volume has the stripes that its pool was created with",
		When:   func(s support.Setting) bool { return s.Driver == thinLVM },
	}

	onlyLoop      = forSources("only a pool in a loop file has a size of its own", "disk", "directory", "name")
	onlyDisks     = forSources("only a block device is wiped", "loop", "directory", "name")
	ownBtrfs      = forSources("a directory belongs to a file system that is already mounted", "directory")
	newGroup      = forSources("it applies only to a new volume group", "name")
	existingGroup = forSources("it applies only to an existing volume group", "loop", "disk")
)

// thinLVM stands for the driver of an existing LVM pool with a thin pool.
const thinLVM = "lvm-thin"

// forSources returns a gap of pools with these kinds of source. It does not inspect the source, which may be on
// another member.
func forSources(reason string, kinds ...string) support.Gap {
	return support.Gap{Reason: reason, When: func(s support.Setting) bool {
		kind := "name"
		switch source := cmp.Or(s.Config["volatile.initial_source"], s.Config["source"]); {
		case source == "" || strings.HasSuffix(source, ".img"):
			kind = "loop"
		case strings.HasPrefix(source, "/dev/"):
			kind = "disk"
		case strings.HasPrefix(source, "/"):
			kind = "directory"
		}
		return slices.Contains(kinds, kind)
	}}
}

func variant(driver string, pool map[string]string) string {
	if driver == "lvm" && !isOff(pool, "lvm.use_thinpool") {
		return thinLVM
	}
	return driver
}

// PoolWarnings returns the warnings about a change of a pool. before is nil for a new one.
func PoolWarnings(driver string, before, after map[string]string) []string {
	kind := driver
	if before != nil {
		kind = variant(driver, before)
	}
	return support.Warnings(before, after, kind, func(name string) support.Gap {
		k, _ := findPoolKey(driver, name)
		return k.Gap
	})
}

// VolumeWarnings returns the warnings about a change of a volume on a pool. before is nil for a new one.
func VolumeWarnings(p Pool, contentType string, before, after map[string]string) []string {
	return support.Warnings(before, after, variant(p.Driver, p.Config), func(name string) support.Gap {
		switch k, _ := findVolumeKey(p.Driver, contentType, name); {
		case strings.HasPrefix(k.Name, "initial.") && before != nil:
			return support.Gap{Reason: "it applies only when the volume is created"}
		case name == "size" && contentType == api.VolumeBlock:
			return support.Gap{}
		default:
			return k.Gap
		}
	})
}
