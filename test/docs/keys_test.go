package docs

// This file describes the keys of docs/configuration.md. ´ stands for a backquote.

// Values that several keys share.
const (
	boolean  = "boolean"
	integer  = "integer"
	count    = "integer ≥ 0"
	byteSize = "size"
	text     = "string"

	allowOrBlock = "´allow´, ´block´"
	bitRate      = "bit rate, such as ´100Mbit´"
	ioRate       = "´10MB´ per second, ´50iops´, or both as a list"
	leaseTime    = "duration, such as ´45m´ or ´7d´; ´infinite´"
	fileMode     = "octal mode"
	mtu          = "´1280´ to ´16384´"

	on        = "´true´"
	off       = "´false´"
	block     = "´block´"
	unlimited = "unlimited"
	inherited = "the server's"
)

var projectKeys = []keyDoc{
	{"features.images", boolean, on, "Whether the project has its own images and aliases, instead of those of ´default´"},
	{"features.networks", boolean, off, "Whether the project has its own networks; enabling it is rejected, because it requires OVN"},
	{"features.profiles", boolean, on, "Whether the project has its own profiles; required for a restricted project"},
	{"features.storage.volumes", boolean, on, "Whether the project has its own storage volumes"},
	{"images.auto_update_cached", boolean, inherited, "Whether cached images are updated automatically"},
	{"images.auto_update_interval", count, inherited, "Hours between checks for image updates; 0 disables them"},
	{"backups.compression_algorithm", "as for the server, such as ´zstd´", inherited, "Compression algorithm for exports and stored backups"},
	{"images.compression_algorithm", "as for the server, such as ´zstd´", inherited, "Compression algorithm for published images"},
	{"images.default_architecture", "such as ´x86_64´", inherited, "Architecture of the member for a new instance whose own is unknown"},
	{"images.remote_cache_expiry", count, inherited, "Days after which an unused cached image is deleted; 0 disables expiry"},
	{"limits.containers", count, unlimited, "Maximum number of containers"},
	{"limits.cpu", count, unlimited, "Maximum sum of the instances' ´limits.cpu´; each instance must then set a CPU count"},
	{"limits.disk", byteSize, unlimited, "Maximum total size of volumes, root disks and images; each volume and root disk must then set ´size´"},
	{"limits.disk.pool.", byteSize, unlimited, "The same limit for the named pool; 0 hides the pool from the project"},
	{"limits.instances", count, unlimited, "Maximum number of instances"},
	{"limits.memory", byteSize, unlimited, "Maximum sum of the instances' ´limits.memory´, which each must then set"},
	{"limits.networks", count, unlimited, "Maximum number of networks; only the project ´default´ has any"},
	{"limits.processes", count, unlimited, "Maximum sum of the instances' ´limits.processes´, which each must then set"},
	{"network.hwaddr_pattern", "MAC address template, such as ´10:66:6a:xx:xx:xx´", inherited, "Template for generated MAC addresses"},
	{"restricted", boolean, off, "Whether the ´restricted.*´ keys and their defaults are enforced"},
	{"restricted.cluster.groups", "list of names", "all", "Cluster groups whose members may host the project's instances"},
	{"restricted.cluster.target", allowOrBlock, block, "Whether restricted clients may choose the member or group of a new instance"},
	{"restricted.containers.interception", "´allow´, ´block´, ´full´", block, "Use of ´security.syscalls.intercept.*´; ´allow´ excludes the keys that mount file systems"},
	{"restricted.containers.lowlevel", allowOrBlock, block, "Use of keys that weaken isolation, such as ´raw.*´, ´linux.kernel_modules´ and ´security.idmap.base´"},
	{"restricted.containers.nesting", allowOrBlock, block, "Use of ´security.nesting´"},
	{"restricted.containers.privilege", "´allow´, ´unprivileged´, ´isolated´", "´unprivileged´", "Only ´allow´ permits ´security.privileged´; ´isolated´ also requires ´security.idmap.isolated´"},
	{"restricted.devices.disk", "´allow´, ´block´, ´managed´", "´managed´", "Use of disks besides the root disk; ´managed´ permits only storage volumes"},
	{"restricted.devices.disk.paths", "list of absolute paths", "all", "Host directories that disk sources must be in; with this key, disks cannot use ´shift´"},
	{"restricted.devices.gpu", allowOrBlock, block, "Use of ´gpu´ devices"},
	{"restricted.devices.infiniband", allowOrBlock, block, "Use of ´infiniband´ devices"},
	{"restricted.devices.nic", "´allow´, ´block´, ´managed´", "´managed´", "Use of NICs; ´managed´ permits only managed networks, without ´ipv4.routes´ and ´ipv6.routes´"},
	{"restricted.devices.pci", allowOrBlock, block, "Use of ´pci´ devices"},
	{"restricted.devices.proxy", allowOrBlock, block, "Use of ´proxy´ devices; ´allow´ exposes every socket of the host"},
	{"restricted.devices.unix-block", allowOrBlock, block, "Use of ´unix-block´ devices; ´allow´ exposes every block device of the host"},
	{"restricted.devices.unix-char", allowOrBlock, block, "Use of ´unix-char´ devices; ´allow´ exposes every character device of the host"},
	{"restricted.devices.unix-hotplug", allowOrBlock, block, "Use of ´unix-hotplug´ devices"},
	{"restricted.devices.usb", allowOrBlock, block, "Use of ´usb´ devices"},
	{"restricted.idmap.gid", "list of IDs and ranges, such as ´1000-1999´", "none", "Host group IDs that ´raw.idmap´ may map"},
	{"restricted.idmap.uid", "list of IDs and ranges, such as ´1000-1999´", "none", "Host user IDs that ´raw.idmap´ may map"},
	{"restricted.images.servers", "list of hosts, with the port if the URL has one", "all", "Image servers that the project may download from"},
	{"restricted.networks.access", "list of names", "all", "Networks that the project can see and use"},
	{"restricted.backups", allowOrBlock, block, "[Exports and stored backups](export.md)"},
	{"restricted.snapshots", allowOrBlock, block, "Creation of snapshots, also by a schedule, a copy or an import"},
	{"restricted.storage-pools.access", "list of names", "all", "Storage pools that the project can see and use"},
	{"restricted.virtual-machines.lowlevel", allowOrBlock, block, "Use of ´raw.qemu*´ and ´limits.memory.hugepages´"},
	{"user.", text, "", "Free-form user data"},
}

var instanceKeys = []keyDoc{
	{"boot.autorestart", boolean, off, "Whether to restart the container when it exits by itself, at most ten times per minute"},
	{"boot.autostart", "boolean, or ´last-state´", "´last-state´", "Whether to start the container when the host boots; ´last-state´ starts it if it was running"},
	{"boot.autostart.delay", integer, "´0´", "Seconds to wait after an automatic start before starting the next container of the project"},
	{"boot.autostart.priority", integer, "´0´", "Start order, highest first; containers with neither priority nor delay start before these, in parallel"},
	{"boot.host_shutdown_action", "´stop´, ´force-stop´, ´stateful-stop´", "´stop´", "How to stop the container when the host shuts down"},
	{"boot.host_shutdown_timeout", integer, "´30´", "Seconds to wait for a clean stop at host shutdown or evacuation, before killing the container"},
	{"boot.stop.priority", integer, "´0´", "Stop order at host shutdown, highest first"},
	{"cloud-init.network-config", "YAML", "", "Network configuration for cloud-init"},
	{"cloud-init.user-data", text, "", "User data for cloud-init; must be valid YAML if it starts with ´#cloud-config´"},
	{"cloud-init.vendor-data", text, "", "Vendor data for cloud-init; must be valid YAML if it starts with ´#cloud-config´"},
	{"cluster.evacuate", "´auto´, ´stop´, ´force-stop´, ´stateful-stop´, ´migrate´, ´live-migrate´, ´refresh-migrate´", "´auto´", "Action when the member is evacuated: ´force-stop´ kills the container, and every other value stops it"},
	{"environment.", "one line", "", "Environment variable for init and for ´incus exec´"},
	{"limits.cpu", "count, such as ´2´, or CPU set, such as ´0-3,7´", "all CPUs", "CPUs that the container may use; ´2-2´ pins it to one"},
	{"limits.cpu.allowance", "weight, such as ´50%´, or quota, such as ´25ms/100ms´", "´100%´", "CPU time: a share under contention, or a hard limit per period"},
	{"limits.cpu.nodes", "NUMA node set, such as ´0-1´, or ´balanced´", "all nodes", "NUMA nodes whose CPUs the container uses; ´balanced´ picks the least loaded one"},
	{"limits.cpu.priority", "´0´ to ´10´", "´10´", "CPU priority under contention; each step below 10 lowers the weight by one"},
	{"limits.disk.priority", "´0´ to ´10´", "weight 100", "I/O weight under contention: 100 times the value, and at least 10"},
	{"limits.hugepages.1GB", byteSize, unlimited, "Limit on memory in 1 GB huge pages"},
	{"limits.hugepages.1MB", byteSize, unlimited, "Limit on memory in 1 MB huge pages"},
	{"limits.hugepages.2MB", byteSize, unlimited, "Limit on memory in 2 MB huge pages"},
	{"limits.hugepages.64KB", byteSize, unlimited, "Limit on memory in 64 KB huge pages"},
	{"limits.kernel.", "number, ´unlimited´, or soft and hard limit, such as ´1024:4096´", "", "Process resource limit (rlimit), such as ´limits.kernel.nofile´; applies from the next start"},
	{"limits.memory", "size, or share of the host's memory, such as ´25%´", unlimited, "Memory limit"},
	{"limits.memory.enforce", "´hard´, ´soft´", "´hard´", "With ´soft´, a container above its memory limit is throttled instead of killed"},
	{"limits.memory.oom_priority", "´-1000´ to ´1000´", "´0´", "OOM score adjustment of the container's processes; applies from the next start"},
	{"limits.memory.swap", "boolean, or size", on, "Whether the container may use swap, or how much"},
	{"limits.processes", "integer ≥ 1", unlimited, "Maximum number of processes and threads"},
	{"placement.group", "name", "", "Spreads the project's instances with this value over members and failure domains"},
	{"linux.kernel_modules", "list of names", "", "Kernel modules to load on the host, when the key is set and before each start"},
	{"linux.sysctl.", text, "", "Sysctl in the container, such as ´linux.sysctl.net.ipv4.ip_forward´"},
	{"raw.apparmor", text, "", "Rules to add to the container's AppArmor profile"},
	{"raw.idmap", "lines such as ´both 1000 1000´ or ´uid 50-59 500-509´", "", "Host IDs (first) to map to container IDs (second)"},
	{"raw.lxc", "lines such as ´lxc.signal.halt=SIGTERM´", "", "Additional LXC configuration"},
	{"raw.seccomp", text, "", "Complete seccomp policy in LXC's format; cannot be combined with an allow or deny list"},
	{"security.guestapi", boolean, on, "Whether the container has the guest API at ´/dev/incus/sock´"},
	{"security.idmap.base", count, "first free range", "First host ID of an isolated ID map"},
	{"security.idmap.isolated", boolean, off, "Whether the container gets a range of host IDs that no other container shares"},
	{"security.idmap.size", "integer ≥ 1", "´65536´", "Number of IDs in an isolated ID map"},
	{"security.nesting", boolean, off, "Whether the container may run nested containers"},
	{"security.privileged", boolean, off, "Whether the container runs without a user namespace, so that its root is root on the host"},
	{"security.protection.delete", boolean, off, "Prevents the instance from being deleted, rebuilt or refreshed"},
	{"snapshots.expiry", "time span, such as ´1w 3d´", "never", "Lifetime of new [snapshots](snapshots.md)"},
	{"snapshots.expiry.manual", "time span", "as for scheduled ones", "Lifetime of the snapshots that a user creates"},
	{"snapshots.pattern", "template", "´snap%d´", "Name of scheduled and unnamed snapshots"},
	{"snapshots.schedule", "cron expressions and aliases", "none", "When to create [snapshots](snapshots.md#schedules)"},
	{"snapshots.schedule.stopped", boolean, off, "Whether the schedule also applies while the instance is stopped"},
	{"security.protection.shift", boolean, off, "Always satisfied: the daemon uses idmapped mounts, and never shifts file ownership on disk"},
	{"security.protection.start", boolean, off, "Prevents the instance from being started"},
	{"security.syscalls.allow", "one system call per line", "", "The only system calls that are allowed; cannot be combined with ´security.syscalls.deny´"},
	{"security.syscalls.blacklist", "one system call per line", "", "Legacy name of ´security.syscalls.deny´"},
	{"security.syscalls.blacklist_default", boolean, on, "Legacy name of ´security.syscalls.deny_default´"},
	{"security.syscalls.deny", "one system call per line", "", "System calls to deny, in addition to the default list"},
	{"security.syscalls.deny_default", boolean, on, "Whether to apply the default list of denied system calls"},
	{"security.syscalls.whitelist", "one system call per line", "", "Legacy name of ´security.syscalls.allow´"},
	{"systemd.credential.", text, "", "systemd credential, for services with ´LoadCredential=´"},
	{"systemd.credential-binary.", "base64", "", "Binary systemd credential"},
	{"user.", text, "", "Free-form user data, readable through the guest API"},
}

var diskKeys = []keyDoc{
	{"attached", boolean, on, "Whether the disk is mounted in the container"},
	{"initial.gid", "group ID", "´0´", "Group of a tmpfs disk's root directory"},
	{"initial.mode", fileMode, "´0755´", "Mode of a tmpfs disk's root directory"},
	{"initial.uid", "user ID", "´0´", "Owner of a tmpfs disk's root directory"},
	{"limits.max", ioRate, unlimited, "Read and write limit; ´limits.read´ and ´limits.write´ override it"},
	{"limits.read", ioRate, unlimited, "Read limit; it applies to the whole underlying host disk"},
	{"limits.write", ioRate, unlimited, "Write limit; it applies to the whole underlying host disk"},
	{"optional", boolean, off, "Deprecated inverse of ´required´"},
	{"path", "path", "", "Mount point in the container"},
	{"pool", "name", "", "Storage pool of the root disk or volume"},
	{"propagation", "´private´, ´rprivate´, ´slave´, ´rslave´", "´private´", "Mount propagation; with ´slave´ or ´rslave´, later host mounts appear in the container"},
	{"raw.mount.options", "list of ´ro´, ´nosuid´, ´nodev´, ´noexec´, ´noatime´, ´nodiratime´, ´nosymfollow´", "", "Mount options"},
	{"readonly", boolean, off, "Whether the mount is read-only; cannot be combined with ´recursive´"},
	{"recursive", boolean, off, "Whether to include the mounts below the source"},
	{"required", boolean, on, "Whether a missing source prevents the container from starting"},
	{"shift", boolean, off, "Whether to idmap a host path, so that its files have the same owner IDs in the container"},
	{"size", byteSize, "", "Size limit of the root disk, by default the pool's ´volume.size´, or of a tmpfs disk"},
	{"source", "host path, volume or ´tmpfs:´", "", "Host directory, file or block device; with ´pool´, ´VOLUME´ or ´VOLUME/SUBDIRECTORY´"},
}

var nicKeys = []keyDoc{
	{"attached", boolean, on, "Whether the container has the interface"},
	{"connected", boolean, on, "Whether the link is up"},
	{"host_name", "interface name", "generated", "Name of the host-side interface"},
	{"hwaddr", "MAC address", "generated", "MAC address of the interface"},
	{"ipv4.address", "IPv4 address, or ´none´", "dynamic", "Static DHCP lease, and the address that ´security.ipv4_filtering´ allows"},
	{"ipv4.routes", "list of subnets", "", "IPv4 subnets that the host routes to the container"},
	{"ipv6.address", "IPv6 address, or ´none´", "dynamic", "Static lease for stateful DHCPv6, and the address that ´security.ipv6_filtering´ allows"},
	{"ipv6.routes", "list of subnets", "", "IPv6 subnets that the host routes to the container"},
	{"limits.egress", bitRate, unlimited, "Limit on traffic from the container"},
	{"limits.ingress", bitRate, unlimited, "Limit on traffic to the container"},
	{"limits.max", bitRate, unlimited, "Limit in each direction; overrides ´limits.egress´ and ´limits.ingress´"},
	{"mode", "´bridge´, ´vepa´, ´passthru´, ´private´", "´bridge´", "Macvlan mode"},
	{"mtu", "´1280´ to ´65535´", "the parent's", "MTU of the interface; not allowed on a managed bridge or macvlan network"},
	{"name", "interface name", "first free ethN", "Name of the interface in the container"},
	{"network", "name", "", "Managed network to connect to"},
	{"nictype", "´bridged´, ´macvlan´, ´p2p´, ´physical´", "", "Type of a NIC without ´network´"},
	{"parent", "interface name", "", "Host bridge or interface of a NIC without ´network´"},
	{"queue.tx.length", count, "the kernel's", "Transmit queue length"},
	{"security.ipv4_filtering", boolean, off, "Prevents IPv4 address spoofing; needs ´ipv4.address´ on an unmanaged bridge"},
	{"security.ipv6_filtering", boolean, off, "Prevents IPv6 address spoofing; needs ´ipv6.address´ on an unmanaged bridge or with stateful DHCPv6"},
	{"security.mac_filtering", boolean, off, "Prevents MAC address spoofing"},
	{"security.port_isolation", boolean, off, "Blocks traffic to other NICs on the bridge that also have this option"},
}

var unixKeys = []keyDoc{
	{"gid", count, "´0´", "Group of the device node in the container"},
	{"limits.read", ioRate, unlimited, "Read limit"},
	{"limits.write", ioRate, unlimited, "Write limit"},
	{"major", "´0´ to ´4095´", "the source's", "Major device number; requires ´minor´"},
	{"minor", "´0´ to ´1048575´", "the source's", "Minor device number; requires ´major´"},
	{"mode", fileMode, "´0660´", "Mode of the device node in the container"},
	{"path", "absolute path", "the source", "Path in the container"},
	{"required", boolean, on, "With ´false´, the container starts without the device, which is hot-plugged when the source appears"},
	{"source", "absolute path", "the path", "Device node on the host"},
	{"uid", count, "´0´", "Owner of the device node in the container"},
}

var proxyKeys = []keyDoc{
	{"bind", "´host´, ´instance´", "´host´", "Side that listens; the other side connects"},
	{"connect", "address", "", "Target, with one port or as many as ´listen´"},
	{"gid", count, "´0´", "Group of the listening socket file"},
	{"listen", "address", "", "´tcp:IP:PORTS´, ´udp:IP:PORTS´, ´unix:PATH´ or ´unix:@NAME´"},
	{"mode", fileMode, "´0644´", "Mode of the listening socket file"},
	{"nat", boolean, off, "Use DNAT rules instead of a relay, so that the container sees the client's address"},
	{"proxy_protocol", boolean, off, "Send a PROXY protocol header to a TCP target"},
	{"security.gid", count, "´0´", "Group of the relay, as the target sees it"},
	{"security.uid", count, "´0´", "User of the relay, as the target sees it"},
	{"uid", count, "´0´", "Owner of the listening socket file"},
}

var poolKeys = []keyDoc{
	{"btrfs.create_options", text, "", "Additional arguments of ´mkfs.btrfs´"},
	{"btrfs.mount_options", text, "", "Additional mount options"},
	{"lvm.metadata_size", byteSize, "LVM's", "Metadata size of a new volume group"},
	{"lvm.thinpool_metadata_size", byteSize, "LVM's", "Metadata size of the thin pool"},
	{"lvm.thinpool_name", "name", "´IncusThinPool´", "Name of the thin pool"},
	{"lvm.use_thinpool", boolean, on, "Whether volumes are thinly provisioned"},
	{"lvm.vg.force_reuse", boolean, off, "Whether to accept a volume group that is not empty"},
	{"lvm.vg_name", "name", "the source's or pool's name", "Name of the volume group"},
	{"size", byteSize, "a fifth of the free space, 5 to 30 GiB", "Size of the loop file; it can only grow"},
	{"source", text, "a loop file; for dir, a directory in the state directory", "Block device, directory, volume group or dataset; see [Storage](storage.md)"},
	{"source.wipe", boolean, off, "Whether to erase a block device that is not empty"},
	{"volatile.initial_source", text, "", "The ´source´ that the pool was created with; set by the daemon"},
	{"zfs.clone_copy", "´true´, ´false´, ´rebase´", on, "Whether a copy is a clone of its source, a full copy, or a clone of the image plus the differences"},
	{"zfs.export", boolean, on, "Whether to export the zpool when the server releases the pool"},
	{"zfs.pool_name", "name", "the source's or pool's name", "Name of the zpool or dataset"},
}

var volumeKeys = []keyDoc{
	{"block.filesystem", "´btrfs´, ´ext4´, ´xfs´", "´ext4´", "File system of the volume. Immutable"},
	{"block.mount_options", text, "", "Mount options; ´discard´ is added unless they include it or ´nodiscard´"},
	{"initial.gid", count, "´0´", "Group of a new file system volume's root directory"},
	{"initial.mode", fileMode, "depends on the driver", "Mode of a new file system volume's root directory"},
	{"initial.uid", count, "´0´", "Owner of a new file system volume's root directory"},
	{"lvm.stripes", count, "LVM's", "Number of stripes. Immutable"},
	{"lvm.stripes.size", byteSize, "LVM's", "Size of a stripe. Immutable"},
	{"snapshots.expiry", "time span, such as ´1w 3d´", "never", "Lifetime of new [snapshots](storage.md#snapshots)"},
	{"snapshots.expiry.manual", "time span", "as for scheduled ones", "Lifetime of the snapshots that a user creates"},
	{"snapshots.pattern", "template", "´snap%d´", "Name of scheduled and unnamed snapshots"},
	{"snapshots.schedule", "cron expressions and aliases", "none", "When to create [snapshots](snapshots.md#schedules)"},
	{"security.shifted", boolean, off, "Always satisfied: a file system volume is idmapped unless it has ´security.unmapped´, which this key excludes"},
	{"security.unmapped", boolean, off, "Whether to mount a file system volume without idmapping, so that it stores host IDs"},
	{"size", byteSize, "10 GiB for block and LVM volumes, otherwise unlimited", "Size or quota; block and LVM volumes can only grow"},
	{"zfs.block_mode", off, off, "File system volumes on zvols are not supported"},
	{"zfs.blocksize", "power of two from ´512B´ to ´16MiB´", "ZFS's", "Record size of a file system volume, or the immutable block size of a block volume"},
	{"zfs.reserve_space", boolean, off, "Whether to reserve ´size´ in the zpool"},
	{"zfs.use_refquota", boolean, off, "Whether ´size´ sets ´refquota´, which excludes snapshots, instead of ´quota´"},
}

var bridgeKeys = []keyDoc{
	{"bridge.driver", "´native´", "´native´", "Bridge implementation; Open vSwitch is not supported"},
	{"bridge.external_interfaces", "list of interfaces, such as ´eth1,vlan10/eth2/10´", "", "Host interfaces without addresses to add as ports; ´NAME/PARENT/VLAN´ creates a VLAN interface"},
	{"bridge.hwaddr", "MAC address", "generated", "MAC address of the bridge"},
	{"bridge.mode", "´standard´, ´overlay´", "´standard´", "Whether each member's bridge is separate, or all form [one network](overlay.md)"},
	{"bridge.mtu", mtu, "´1500´; derived on an overlay", "MTU of the bridge; if set or derived, it is also announced by DHCPv4"},
	{"dns.domain", "domain", "´incus´", "Domain of the containers' DNS records"},
	{"dns.mode", "´managed´, ´dynamic´, ´none´", "´managed´", "Source of DNS records: instance names, host names sent by DHCP clients, or none"},
	{"dns.nameservers", "list of addresses", "the bridge", "DNS servers announced by DHCP and router advertisements"},
	{"dns.search", "list of domains", "", "Search domains announced by DHCP and router advertisements"},
	{"ipv4.address", "CIDR address, such as ´10.0.0.1/24´; ´auto´, ´none´", "´auto´", "Address of the bridge; ´auto´ picks an unused subnet"},
	{"ipv4.dhcp", boolean, on, "Whether to serve DHCPv4"},
	{"ipv4.dhcp.expiry", leaseTime, "´1h´", "DHCPv4 lease time"},
	{"ipv4.dhcp.gateway", "IPv4 address, or ´none´", "the bridge", "Default gateway announced by DHCPv4"},
	{"ipv4.dhcp.ranges", "list of ranges, such as ´10.0.0.10-10.0.0.99´", "the whole subnet", "Addresses that DHCPv4 assigns"},
	{"ipv4.dhcp.routes", "list of subnets and gateways, such as ´10.1.0.0/16,10.0.0.9´", "", "Static routes announced by DHCPv4, in addition to the default route"},
	{"ipv4.firewall", boolean, on, "Whether a filter rule enforces ´ipv4.routing=false´"},
	{"ipv4.nat", boolean, "´true´ with an automatic address, otherwise ´false´", "Whether to apply source NAT to outgoing IPv4 traffic"},
	{"ipv4.nat.address", "IPv4 address", "the outgoing interface's", "Source address for NAT"},
	{"ipv4.routes", "list of subnets", "", "Additional IPv4 subnets that the host routes to the bridge"},
	{"ipv4.routing", boolean, on, "Whether the host forwards the bridge's IPv4 traffic"},
	{"ipv6.address", "CIDR address, such as ´fd42::1/64´; ´auto´, ´none´", "´auto´", "Address of the bridge; ´auto´ picks an unused subnet"},
	{"ipv6.dhcp", boolean, on, "Whether to serve DHCPv6 in addition to router advertisements"},
	{"ipv6.dhcp.expiry", leaseTime, "´1h´", "DHCPv6 lease time"},
	{"ipv6.dhcp.ranges", "list of ranges, such as ´fd42::10-fd42::99´", "the whole subnet", "Addresses that stateful DHCPv6 assigns"},
	{"ipv6.dhcp.stateful", boolean, off, "Whether DHCPv6 assigns addresses, instead of SLAAC"},
	{"ipv6.firewall", boolean, on, "Whether a filter rule enforces ´ipv6.routing=false´"},
	{"ipv6.nat", boolean, "´true´ with an automatic address, otherwise ´false´", "Whether to apply source NAT to outgoing IPv6 traffic"},
	{"ipv6.nat.address", "IPv6 address", "the outgoing interface's", "Source address for NAT"},
	{"ipv6.routes", "list of subnets", "", "Additional IPv6 subnets that the host routes to the bridge"},
	{"ipv6.routing", boolean, on, "Whether the host forwards the bridge's IPv6 traffic"},
	{"overlay.address", "IP address", "the member's cluster address", "Address of the member's tunnel, if ´bridge.mode´ is ´overlay´"},
	{"overlay.port", "1 to 65535", "´4789´", "UDP port of an overlay's tunnels"},
	{"overlay.vni", "1 to 16777215", "generated", "VXLAN network identifier of an overlay"},
	{"raw.dnsmasq", text, "", "Additional dnsmasq configuration, which dnsmasq checks before the change is applied"},
}

var parentKeys = []keyDoc{
	{"gvrp", boolean, off, "Whether to register the VLAN with GVRP"},
	{"mtu", mtu, "the parent's", "MTU of the NICs; a physical network also sets it on the parent"},
	{"parent", "interface name", "", "Host interface. Required"},
	{"vlan", "´0´ to ´4094´", "", "VLAN ID; the network creates the interface ´PARENT.VLAN´"},
	{"volatile.last_state.created", boolean, "", "Internal state of Incus; accepted so that its dumps load, and not used"},
}

var memberKeys = []keyDoc{
	{"scheduler.instance", "´all´, ´group´, ´manual´", "´all´", "Which new instances may be placed on the member: any, those that target it or one of its groups, or only those that target it"},
}
