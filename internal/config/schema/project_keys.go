package schema

import (
	"slices"

	"incusd/internal/config"
	"incusd/internal/config/keys"
	"incusd/internal/config/support"
)

// projectKeys has the keys of projects.
var projectKeys = slices.Concat(
	workingProjectKeys,
	keys.WithGap(support.NoVMs, keys.Of(keys.Count, "limits.virtual-machines"), keys.Of(allowOrBlock, "restricted.virtual-machines.nesting")),
	keys.WithGap(support.NoOVN, keys.Of(nameList, "restricted.networks.integrations", "restricted.networks.uplinks")),
	ignored("network zones are not supported", keys.Of(keys.Bool, "features.networks.zones"), keys.Of(nameList, "restricted.networks.zones")),
	ignored("storage buckets are not supported", keys.Of(keys.Bool, "features.storage.buckets")),
)

var (
	allowOrBlock  = keys.OneOf("allow", "block")
	nameList      = keys.StrictList("list of names", keys.String)
	uplinkSubnets = keys.Either(keys.OneOf("block"), keys.StrictList("", uplinkSubnet)).
			As("list of networks with subnets, such as `incusbr0:192.0.2.48/28`")
)

var workingProjectKeys = keys.Table{
	inherited("backups.compression_algorithm", "as for the server, such as `zstd`"),
	inherited("images.auto_update_cached", "boolean"),
	inherited("images.auto_update_interval", "integer ≥ 0"),
	inherited("images.compression_algorithm", "as for the server, such as `zstd`"),
	inherited("images.default_architecture", "such as `x86_64`"),
	inherited("images.remote_cache_expiry", "integer ≥ 0"),
	inherited("network.hwaddr_pattern", "MAC address template, such as `10:66:6a:xx:xx:xx`"),

	keys.New("features.images", keys.Bool, "true", "Whether the project has its own images and aliases, instead of those of `default`"),
	keys.New("features.networks", keys.Bool, "false",
		"Whether the project has its own networks; enabling it is rejected, because it requires OVN"),
	keys.New("features.profiles", keys.Bool, "true", "Whether the project has its own profiles; required for a restricted project"),
	keys.New("features.storage.volumes", keys.Bool, "true", "Whether the project has its own storage volumes"),

	keys.New(RegistryPrefix+"*", keys.String, "",
		"`NAME.server`, `NAME.username`, `NAME.password` and `NAME.certificate` of a "+
			"[private registry](../how-to/images.md#private-registries); the password is shown as `true`"),
	keys.New("limits.containers", keys.Count, "(unlimited)", "Maximum number of containers").Labeled("Containers"),
	keys.New("limits.cpu", keys.Count, "(unlimited)",
		"Maximum sum of the instances' `limits.cpu`; each instance must then set a CPU count").Labeled("CPUs"),
	keys.New("limits.disk", size, "(unlimited)",
		"Maximum total size of volumes, root disks and images; each volume and root disk must then set `size`").Labeled("Disk space"),
	keys.New("limits.disk.pool.*", size, "(unlimited)", "The same limit for the named pool; 0 hides the pool from the project"),
	keys.New("limits.instances", keys.Count, "(unlimited)", "Maximum number of instances"),
	keys.New("limits.memory", size, "(unlimited)", "Maximum sum of the instances' `limits.memory`, which each must then set").
		Labeled("Memory"),
	keys.New("limits.networks", keys.Count, "(unlimited)", "Maximum number of networks; only the project `default` has any"),
	keys.New("limits.processes", keys.Count, "(unlimited)", "Maximum sum of the instances' `limits.processes`, which each must then set").
		Labeled("Processes"),

	keys.New("restricted", keys.Bool, "false", "Whether the `restricted.*` keys and their defaults are enforced").Labeled("Restricted"),
	keys.New("restricted.backups", allowOrBlock, "block",
		"[Exports and stored backups](archives.md), and the requests of restricted clients for [backups](backups.md#tenants) in repositories").
		Labeled("Backups"),
	keys.New("restricted.cluster.groups", keys.StrictList("list of names", name), "(all)",
		"Cluster groups whose members may host the project's instances"),
	keys.New("restricted.cluster.target", allowOrBlock, "block",
		"Whether restricted clients may choose the member or group of a new instance").Labeled("Choice of the member"),
	keys.New("restricted.containers.interception", keys.OneOf("allow", "block", "full"), "block",
		"Use of `security.syscalls.intercept.*`; `allow` excludes the keys that mount file systems"),
	keys.New("restricted.containers.lowlevel", allowOrBlock, "block",
		"Use of keys that weaken isolation, such as `raw.*`, `linux.kernel_modules` and `security.idmap.base`"),
	keys.New("restricted.containers.nesting", allowOrBlock, "block", "Use of `security.nesting`").Labeled("Nested containers"),
	keys.New("restricted.containers.privilege", keys.OneOf("allow", "unprivileged", "isolated"), "unprivileged",
		"Only `allow` permits `security.privileged`; `isolated` also requires `security.idmap.isolated`"),
	keys.New("restricted.devices.disk", keys.OneOf("allow", "block", "managed"), "managed",
		"Use of disks besides the root disk; `managed` permits only storage volumes and `tmpfs:`"),
	keys.New("restricted.devices.disk.paths", keys.StrictList("list of absolute paths", absolutePath), "(all)",
		"Host directories that disk sources must be in; with this key, disks cannot use `shift`"),
	keys.New("restricted.devices.gpu", allowOrBlock, "block", "Use of `gpu` devices"),
	keys.New("restricted.devices.infiniband", allowOrBlock, "block", "Use of `infiniband` devices"),
	keys.New("restricted.devices.nic", keys.OneOf("allow", "block", "managed"), "managed",
		"Use of NICs; `managed` permits only managed networks, without `ipv4.routes` and `ipv6.routes`"),
	keys.New("restricted.devices.pci", allowOrBlock, "block", "Use of `pci` devices"),
	keys.New("restricted.devices.proxy", allowOrBlock, "block", "Use of `proxy` devices; `allow` exposes every socket of the host"),
	keys.New("restricted.devices.unix-block", allowOrBlock, "block",
		"Use of `unix-block` devices; `allow` exposes every block device of the host"),
	keys.New("restricted.devices.unix-char", allowOrBlock, "block",
		"Use of `unix-char` devices; `allow` exposes every character device of the host"),
	keys.New("restricted.devices.unix-hotplug", allowOrBlock, "block", "Use of `unix-hotplug` devices"),
	keys.New("restricted.devices.usb", allowOrBlock, "block", "Use of `usb` devices"),
	keys.New("restricted.idmap.gid", idRanges, "(none)", "Host group IDs that `raw.idmap` may map"),
	keys.New("restricted.idmap.uid", idRanges, "(none)", "Host user IDs that `raw.idmap` may map"),
	keys.New("restricted.images.servers", nameList.As("list of hosts, with the port if the URL has one"), "(all)",
		"Image servers that the project may download from"),
	keys.New("restricted.networks.access", nameList, "(none)",
		"The only networks that the project can use. Without the key it can use all bridges, with "+
			"[confined NICs](projects.md#confined-nics)"),
	keys.New("restricted.networks.acls", keys.StrictList("list of names", name), "(none)",
		"Network ACLs that the project can see and put on its NICs"),
	keys.New("restricted.networks.filtering", keys.Bool, "(on bridges)",
		"Whether the [MAC and IP filters](projects.md#enforced-addresses) are mandatory on all NICs"),
	keys.New("restricted.networks.subnets", uplinkSubnets, "block", "Listen addresses of the forwards that restricted clients can change"),
	keys.New("restricted.replication.interval", replicationInterval.As("duration"), "1m",
		"Shortest `replication.interval` in the project, which also raises its default"),
	keys.New("restricted.share", keys.Between(1, 100), "10",
		"Percentage of each [cluster-wide limit](limits.md#shares-of-restricted-projects) that the project may use"),
	keys.New("restricted.snapshots", allowOrBlock, "block", "Creation of snapshots, also by a schedule, a copy or an import").
		Labeled("Snapshots"),
	keys.New("restricted.storage-pools.access", nameList, "(all)", "Storage pools that the project can see and use"),
	keys.New("restricted.virtual-machines.lowlevel", allowOrBlock, "block", "Use of `raw.qemu*` and `limits.memory.hugepages`"),

	keys.New("user.*", keys.String, "", "Free-form user data"),
}

// inherited declares a key of the server for which a project may have its own value.
func inherited(name, values string) keys.Key {
	server, _ := config.Lookup(name)
	return keys.New(name, keys.Checked(values, func(value string) error {
		_, err := config.Validate(nil, map[string]string{name: value})
		return err
	}), "(the server's)", server.Doc)
}
