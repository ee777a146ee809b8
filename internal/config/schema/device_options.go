package schema

import (
	"slices"
	"strings"

	"incusd/internal/config/keys"
	"incusd/internal/config/support"
)

// deviceTypes has the options of devices, by type. A NIC also has those of nicTypes.
var deviceTypes = map[string]keys.Table{
	"none":      attachable,
	"nic":       slices.Concat(attachable, unmanagedOptions),
	"disk":      slices.Concat(attachable, diskOptions, unsupportedDiskOptions),
	"proxy":     slices.Concat(attachable, proxyOptions),
	"unix-char": slices.Concat(attachable, unixOptions),
	"unix-block": slices.Concat(attachable, unixOptions, keys.Table{
		keys.New("limits.read", throughput, "(unlimited)", "Read limit"),
		keys.New("limits.write", throughput, "(unlimited)", "Write limit"),
	}),

	"unix-hotplug": slices.Concat(missingType, owner, ids, keys.Of(keys.String, "pci"), keys.Of(keys.Bool, "required")),
	"usb": slices.Concat(missingType, owner, ids,
		keys.Of(keys.Bool, "attached", "required"), keys.Of(keys.Count, "busnum", "devnum"), keys.Of(keys.String, "serial")),
	"gpu": slices.Concat(missingType, owner, ids,
		keys.Of(keys.OneOf("physical", "mdev", "mig", "sriov", "native-context"), "gputype"),
		keys.Of(keys.String, "id", "mdev", "mig.uuid", "pci"), keys.Of(keys.Count, "mig.ci", "mig.gi"),
		keys.Of(size, "blob.size"), keys.Of(keys.Between(0, 15), "nvidia.clique")),
	"infiniband": slices.Concat(missingType,
		keys.Of(keys.OneOf("physical", "sriov"), "nictype"), keys.Of(interfaceName, "name", "parent"),
		keys.Of(keys.String, "hwaddr", "node_guid", "port_guid"), keys.Of(keys.Count, "mtu")),
	"tpm": slices.Concat(missingType, keys.Of(absolutePath, "path", "pathrm")),
	"pci": slices.Concat(missingType, keys.Of(pciAddress, "address"), keys.Of(keys.Bool, "firmware")),
}

// Options that several types of devices have in common.
var (
	attachable   = keys.Of(keys.String, "type")
	missingType  = blocking("devices of this type are not supported", attachable)
	owner        = slices.Concat(keys.Of(keys.Count, "uid", "gid"), keys.Of(fileMode, "mode"))
	ids          = keys.Of(deviceID, "vendorid", "productid")
	bootPriority = keys.Of(keys.Either(keys.Integer, keys.OneOf("skip")), "boot.priority")
)

// fixedOnRoot returns the gap of an option that the root disk may have only with its default value.
func fixedOnRoot(isNotDefault func(value string) bool) support.Gap {
	return blocksWhen("the root disk supports only the default value", func(s support.Setting) bool {
		return s.Config["path"] == "/" && isNotDefault(s.Value)
	})
}

var (
	trueOnRoot  = fixedOnRoot(func(value string) bool { return !isOn(value) })
	falseOnRoot = fixedOnRoot(isOn)
	unsetOnRoot = fixedOnRoot(func(string) bool { return true })

	notOnZFS = support.Gap{
		Reason: "ZFS does most I/O in its own threads, which the limit does not cover",
		When:   func(s support.Setting) bool { return s.Driver == "zfs" },
	}
	onlyTmpfs    = blocksWhen("only tmpfs disks support it", func(s support.Setting) bool { return s.Config["source"] != "tmpfs:" })
	otherSources = blocksWhen("the only supported sources are host paths, volumes and tmpfs:", func(s support.Setting) bool {
		return s.Config["pool"] == "" && !strings.HasPrefix(s.Value, "/") && s.Value != "tmpfs:"
	})
	otherPropagation = blocksWhen("only private and slave propagation are supported, and none for the root disk",
		func(s support.Setting) bool {
			return s.Config["path"] == "/" || !support.ValueIn("private", "rprivate", "slave", "rslave")(s)
		})

	propagation = keys.OneOf("private", "shared", "slave", "unbindable", "rshared", "rslave", "runbindable", "rprivate").
			As("`private`, `rprivate`, `slave`, `rslave`")
)

var diskOptions = keys.Table{
	keys.New("attached", keys.Bool, "true", "Whether the disk is mounted in the container").WithGap(trueOnRoot),
	keys.New("backups.exclude", keys.Bool, "false",
		"Whether [backups](backups.md#contents-of-a-backup) count as complete without the data of this host path"),
	keys.New("initial.gid", keys.String.As("group ID"), "0", "Group of a tmpfs disk's root directory").WithGap(onlyTmpfs),
	keys.New("initial.mode", keys.String.As("octal mode"), "0755",
		"Mode of a tmpfs disk's root directory; in an application container, the default is 1777").WithGap(onlyTmpfs),
	keys.New("initial.uid", keys.String.As("user ID"), "0", "Owner of a tmpfs disk's root directory").WithGap(onlyTmpfs),
	keys.New("limits.max", throughput, "(unlimited)",
		"Read and write limit; `limits.read` and `limits.write` override it").WithGap(notOnZFS),
	keys.New("limits.read", throughput, "(unlimited)", "Read limit; it applies to the whole underlying host disk").WithGap(notOnZFS),
	keys.New("limits.write", throughput, "(unlimited)", "Write limit; it applies to the whole underlying host disk").WithGap(notOnZFS),
	keys.New("optional", keys.Bool, "false", "Deprecated inverse of `required`").WithGap(falseOnRoot),
	keys.New("path", keys.String.As("path"), "", "Mount point in the container").Labeled("Mount point"),
	keys.New("pool", keys.String.As("name"), "", "Storage pool of the root disk or volume").Labeled("Pool"),
	keys.New("propagation", propagation, "private",
		"Mount propagation; with `slave` or `rslave`, later host mounts appear in the container").WithGap(otherPropagation),
	keys.New("raw.mount.options", keys.String.As("list of `ro`, `nosuid`, `nodev`, `noexec`, `noatime`, `nodiratime`, `nosymfollow`"), "",
		"Mount options").WithGap(unsetOnRoot),
	keys.New("readonly", keys.Bool, "false", "Whether the mount is read-only; cannot be combined with `recursive`").WithGap(falseOnRoot).
		Labeled("Read-only"),
	keys.New("recursive", keys.Bool, "false", "Whether to include the mounts below the source").WithGap(falseOnRoot),
	keys.New("required", keys.Bool, "true", "Whether a missing source prevents the container from starting").WithGap(trueOnRoot),
	keys.New("security.setuid", keys.Bool, "true",
		"Whether the container can [create setuid and setgid files](applications.md#host-directories) while it can write to this host path"),
	keys.New("shift", keys.Bool, "false",
		"Whether to idmap a host path, so that its files have the same owner IDs in the container").WithGap(falseOnRoot),
	keys.New("size", size, "",
		"Size limit of the root disk, by default the pool's `volume.size`, or of a tmpfs disk").WithGap(support.NoQuotas).
		Labeled("Disk size"),
	keys.New("source", keys.String.As("host path, volume or `tmpfs:`"), "",
		"Host directory, file or block device; with `pool`, `VOLUME` or `VOLUME/SUBDIRECTORY`").WithGap(otherSources).Labeled("Source"),
}

var unsupportedDiskOptions = slices.Concat(
	keys.WithGap(support.NoVMs,
		bootPriority,
		keys.Of(keys.String, "io.bus", "wwn"),
		keys.Of(keys.OneOf("none", "writeback", "unsafe", "metadata"), "io.cache"),
		keys.Of(size, "size.state"),
	),
	blocking("the feature is not implemented",
		keys.Of(keys.String, "ceph.cluster_name", "ceph.user_name", "initial.*"),
		keys.Of(keys.Bool, "dependent"),
		keys.Of(throughput, "limits.max.burst", "limits.read.burst", "limits.write.burst"),
		keys.Of(keys.String, "limits.max.burst.length", "limits.read.burst.length", "limits.write.burst.length"),
	),
)

var unixOptions = keys.Table{
	keys.New("gid", keys.Count, "0", "Group of the device node in the container"),
	keys.New("major", keys.Count.As("`0` to `4095`"), "(the source's)", "Major device number; requires `minor`"),
	keys.New("minor", keys.Count.As("`0` to `1048575`"), "(the source's)", "Minor device number; requires `major`"),
	keys.New("mode", fileMode, "0660", "Mode of the device node in the container").Labeled("Mode"),
	keys.New("path", absolutePath, "(the source)", "Path in the container").Labeled("Path"),
	keys.New("required", keys.Bool, "true",
		"With `false`, the container starts without the device, which is hot-plugged when the source appears"),
	keys.New("source", absolutePath, "(the path)", "Device node on the host").Labeled("Source"),
	keys.New("uid", keys.Count, "0", "Owner of the device node in the container"),
}

var proxyOptions = keys.Table{
	keys.New("bind", bindingSide, "host", "Side that listens; the other side connects"),
	keys.New("connect", proxyAddress, "", "Target, with one port or as many as `listen`").Labeled("Connect to"),
	keys.New("gid", keys.Count, "0", "Group of the listening socket file"),
	keys.New("listen", proxyAddress, "", "`tcp:IP:PORTS`, `udp:IP:PORTS`, `unix:PATH` or `unix:@NAME`").Labeled("Listen on"),
	keys.New("mode", fileMode, "0644", "Mode of the listening socket file"),
	keys.New("nat", keys.Bool, "false", "Use DNAT rules instead of a relay, so that the container sees the client's address").
		Labeled("NAT"),
	keys.New("proxy_protocol", keys.Bool, "false", "Send a PROXY protocol header to a TCP target"),
	keys.New("security.gid", keys.Count, "0", "Group of the relay, as the target sees it"),
	keys.New("security.uid", keys.Count, "0", "User of the relay, as the target sees it"),
	keys.New("uid", keys.Count, "0", "Owner of the listening socket file"),
}
