package schema

import (
	"slices"

	"incusd/api"
	"incusd/internal/config/keys"
	"incusd/internal/config/schedule"
	"incusd/internal/config/support"
)

// instanceKeys has the keys of profiles and instances.
var instanceKeys = slices.Concat(workingInstanceKeys, BackupKeys, healthKeys, unsupportedInstanceKeys)

var (
	priority   = keys.Between(0, 10)
	lines      = keys.String.In(keys.FormatLines)
	syscalls   = lines.As("one system call per line")
	numaNodes  = keys.Either(cpuSet, keys.OneOf("balanced")).As("NUMA node set, such as `0-1`, or `balanced`")
	evacuation = keys.OneOf("auto", "migrate", "live-migrate", "refresh-migrate", "stop", "stateful-stop", "force-stop")

	noStatefulStop = support.Gap{Reason: "stateful-stop acts as stop", When: support.ValueIn("stateful-stop")}
	noSavedState   = support.Gap{
		Reason: "the state of a container cannot be saved: live-migrate acts as migrate, and stateful-stop as stop",
		When:   support.ValueIn("live-migrate", "stateful-stop"),
	}
	onlyIsolated = support.Gap{
		Reason: "it needs security.idmap.isolated=true on the instance or one of its profiles",
		When:   func(s support.Setting) bool { return !isOn(s.Config["security.idmap.isolated"]) },
	}
	noTopology = blocksWhen("a CPU topology, such as sockets=2, applies only to virtual machines",
		func(s support.Setting) bool { return isTopology(s.Value) })
)

var workingInstanceKeys = keys.Table{
	keys.New("boot.autorestart", keys.Bool, "false",
		"Whether to [restart](../how-to/health.md#automatic-restarts) the container when it exits by itself").
		Labeled("Restart after an exit"),
	keys.New("boot.autostart", keys.Either(keys.Bool, keys.OneOf("last-state")), "last-state",
		"Whether to start the container when the host boots; `last-state` starts it if it was running").Labeled("Start at boot"),
	keys.New("boot.autostart.delay", keys.Integer, "0",
		"Seconds to wait after an automatic start before starting the next container of the project"),
	keys.New("boot.autostart.priority", keys.Integer, "0",
		"Start order, highest first; containers with neither priority nor delay start before these, in parallel").Labeled("Start order"),
	keys.New("boot.host_shutdown_action", keys.OneOf("stop", "force-stop", "stateful-stop"), "stop",
		"How to stop the container when the host shuts down").WithGap(noStatefulStop),
	keys.New("boot.host_shutdown_timeout", keys.Integer, "30",
		"Seconds after which a host shutdown kills the container; if it is set, so do evacuations, moves and updates"),
	keys.New("boot.stop.priority", keys.Integer, "0", "Stop order at host shutdown, highest first"),
	keys.New("cloud-init.network-config", yamlDocument, "", "Network configuration for cloud-init"),
	keys.New("cloud-init.user-data", cloudConfig, "", "User data for cloud-init; must be valid YAML if it starts with `#cloud-config`"),
	keys.New("cloud-init.vendor-data", cloudConfig, "", "Vendor data for cloud-init; must be valid YAML if it starts with `#cloud-config`"),
	keys.New("cluster.evacuate", evacuation, "auto",
		"Action when the member is [evacuated](../how-to/maintenance.md); "+
			"`auto` moves the container unless a device depends on its host").WithGap(noSavedState),
	keys.New("environment.*", variableValue, "",
		"Environment variable for init and for `incus exec`. Only an application container's own keys may have line breaks"),

	keys.New("limits.cpu", cpus, "(all CPUs)", "CPUs that the container may use; `2-2` pins it to one").WithGap(noTopology).
		Labeled("CPUs"),
	keys.New("limits.cpu.allowance", allowance, "100%", "CPU time: a share under contention, or a hard limit per period"),
	keys.New("limits.cpu.nodes", numaNodes, "(all nodes)",
		"NUMA nodes whose CPUs the container uses; `balanced` picks the least loaded one"),
	keys.New("limits.cpu.priority", priority, "10", "CPU priority under contention; each step below 10 lowers the weight by one"),
	keys.New("limits.disk.priority", priority, "(weight 100)", "I/O weight under contention: 100 times the value, and at least 10"),
	keys.New("limits.hugepages.1GB", size, "(unlimited)", "Limit on memory in 1 GB huge pages"),
	keys.New("limits.hugepages.1MB", size, "(unlimited)", "Limit on memory in 1 MB huge pages"),
	keys.New("limits.hugepages.2MB", size, "(unlimited)", "Limit on memory in 2 MB huge pages"),
	keys.New("limits.hugepages.64KB", size, "(unlimited)", "Limit on memory in 64 KB huge pages"),
	keys.New("limits.kernel.*", kernelLimit, "",
		"Process resource limit (rlimit), such as `limits.kernel.nofile`; applies from the next start"),
	keys.New("limits.memory", memory, "(unlimited)", "Memory limit").Labeled("Memory"),
	keys.New("limits.memory.enforce", keys.OneOf("soft", "hard"), "hard",
		"With `soft`, a container above its memory limit is throttled instead of killed"),
	keys.New("limits.memory.oom_priority", keys.Between(-1000, 1000), "0",
		"OOM score adjustment of the container's processes; applies from the next start"),
	keys.New("limits.memory.swap", keys.Either(keys.Bool, size), "true", "Whether the container may use swap, or how much"),
	keys.New("limits.processes", positive, "(unlimited)", "Maximum number of processes and threads").Labeled("Processes"),

	keys.New("linux.kernel_modules", keys.StrictList("list of names", kernelModule), "",
		"Kernel modules to load on the host, when the key is set and before each start"),
	keys.New("linux.sysctl.*", keys.String, "", "Sysctl in the container, such as `linux.sysctl.net.ipv4.ip_forward`"),

	// A system container may have stored any value of these keys, so package application checks them.
	keys.New("oci.command", keys.String.As("arguments, quoted as in a shell"), "(the image's)",
		"Replaces the `CMD` of an application container's image, and keeps its `ENTRYPOINT`"),
	keys.New("oci.cwd", keys.String.As("absolute path"), "(the image's)",
		"Working directory of an [application container](../how-to/applications.md)"),
	keys.New("oci.defaults", keys.String.As("`docker` or `legacy`"), "legacy",
		"[Behavior](applications.md#terminal-and-pid-1) of an application container; a new one gets `docker`"),
	keys.New("oci.disposable", keys.String.As("list of absolute paths"), "",
		"Files and directories on the root disk whose changes `incus update` may drop"),
	keys.New("oci.dns.domain", keys.String.As("domain name"), "", "Local domain in an application container's `/etc/resolv.conf`"),
	keys.New("oci.dns.nameservers", keys.String.As("list of IP addresses"), "(the network's)", "Name servers of an application container"),
	keys.New("oci.dns.search", keys.String.As("list of domain names"), "(the network's)", "Search domains of an application container"),
	keys.New("oci.empty_variables", keys.String.As("list of names"), "",
		"Variables of an application container that are the empty string, unless `environment.*` sets them"),
	keys.New("oci.entrypoint", keys.String.As("command, quoted as in a shell"), "(the image's)", "Command of an application container"),
	keys.New("oci.gid", keys.String.As("numeric ID"), "(the image's)", "Group of an application container's command"),
	keys.New("oci.hosts", keys.String.As("list of NAME=ADDRESS"), "", "Additional entries in an application container's `/etc/hosts`"),
	keys.New("oci.init", keys.String.As("`true` or `false`"), "(by `oci.defaults`)",
		"Whether a minimal init is PID 1 of an application container"),
	keys.New("oci.terminal", keys.String.As("`true` or `false`"), "(by `oci.defaults`)",
		"Whether an application container's command has a terminal"),
	keys.New("oci.uid", keys.String.As("numeric ID"), "(the image's)", "User of an application container's command"),

	keys.New("placement.group", name, "", "Spreads the project's instances with this value over members and failure domains"),

	keys.New("raw.apparmor", lines, "", "Rules to add to the container's AppArmor profile"),
	keys.New("raw.idmap", idMap, "", "Host IDs (first) to map to container IDs (second)"),
	keys.New("raw.lxc", lxcLines, "", "Additional LXC configuration"),
	keys.New("raw.seccomp", lines, "", "Complete seccomp policy in LXC's format; cannot be combined with an allow or deny list"),

	keys.New("replication.failover", keys.OneOf("auto", "manual"), "manual",
		"With `auto`, the instance has a replica, whose holder [takes over automatically](../how-to/failover.md)"),
	keys.New("replication.interval", replicationInterval, "(`1m` with automatic failover, otherwise none)",
		"Time between the updates of a [replica](../how-to/replicas.md) on another member").Labeled("Time between rounds"),
	keys.New("replication.max_age", replicationMaxAge, "(10 intervals, at least `15m`)",
		"Age of a replica beyond which there is no automatic failover"),
	keys.New("replication.target", memberOrGroup, "(any member)", "Holder of the replica"),

	keys.New("security.guestapi", keys.Bool, "true", "Whether the container has the guest API at `/dev/incus/sock`"),
	keys.New("security.idmap.base", id, "(first free range)", "First host ID of an isolated ID map").WithGap(onlyIsolated),
	keys.New("security.idmap.isolated", keys.Bool, "false",
		"Whether the container gets a range of host IDs that no other container shares"),
	keys.New("security.idmap.size", id.As("integer ≥ 1"), "65536", "Number of IDs in an isolated ID map").WithGap(onlyIsolated),
	keys.New("security.nesting", keys.Bool, "false", "Whether the container may run nested containers").Labeled("Nested containers"),
	keys.New("security.privileged", keys.Bool, "false",
		"Whether the container runs without a user namespace, so that its root is root on the host"),
	keys.New("security.protection.delete", keys.Bool, "false", "Prevents the instance from being deleted, rebuilt, refreshed or updated").
		Labeled("Prevent deletion"),
	keys.New("security.protection.shift", keys.Bool, "false",
		"Always satisfied: the daemon uses idmapped mounts, and never shifts file ownership on disk"),
	keys.New("security.protection.start", keys.Bool, "false", "Prevents the instance from being started"),
	keys.New("security.syscalls.allow", syscalls, "",
		"The only system calls that are allowed; cannot be combined with `security.syscalls.deny`"),
	keys.New("security.syscalls.blacklist", syscalls, "", "Legacy name of `security.syscalls.deny`"),
	keys.New("security.syscalls.blacklist_default", keys.Bool, "true", "Legacy name of `security.syscalls.deny_default`"),
	keys.New("security.syscalls.deny", syscalls, "", "System calls to deny, in addition to the default list"),
	keys.New("security.syscalls.deny_default", keys.Bool, "true", "Whether to apply the default list of denied system calls"),
	keys.New("security.syscalls.whitelist", syscalls, "", "Legacy name of `security.syscalls.allow`"),

	keys.New(api.BackupsBefore, keys.String, "", "Shell command to run in the container [before a backup](../how-to/backups.md#databases)"),

	keys.New("snapshots.expiry", keys.Expiry.As("time span, such as `1w 3d`"), "(never)",
		"Lifetime of new [snapshots](../how-to/snapshots.md)").UsualMonths(api.UsualSnapshotMonths).Labeled("Delete after"),
	keys.New("snapshots.expiry.manual", keys.Expiry, "(never beside a schedule; otherwise the general expiry)",
		"Lifetime of the snapshots that a user creates").UsualMonths(api.UsualSnapshotMonths),
	keys.New("snapshots.pattern", keys.Checked("template", schedule.CheckPattern), "snap%d", "Name of scheduled and unnamed snapshots"),
	keys.New("snapshots.schedule", snapshotSchedule, "(none)", "When to create [snapshots](../how-to/snapshots.md#schedules)").
		Labeled("Schedule"),
	keys.New("snapshots.schedule.stopped", keys.Bool, "false", "Whether the schedule also applies while the instance is stopped"),

	keys.New("systemd.credential.*", keys.String, "", "systemd credential, for services with `LoadCredential=`; the first one needs a restart"),
	keys.New("systemd.credential-binary.*", encoded, "", "Binary systemd credential"),
	keys.New("user.*", keys.String, "", "Free-form user data, readable through the guest API"),
}

var unsupportedInstanceKeys = slices.Concat(
	keys.WithGap(support.NoVMs,
		keys.Of(keys.Bool, "agent.nic_config", "boot.pxe", "limits.memory.hugepages", "security.agent.metrics", "security.csm",
			"security.iommu", "security.secureboot", "security.sev", "security.sev.policy.es"),
		keys.Of(keys.String, "initial.nvram-binary.*", "initial.nvram.*", "initial.secureboot.db", "initial.secureboot.dbt",
			"initial.secureboot.dbx", "initial.secureboot.kek", "initial.secureboot.mok", "initial.secureboot.pk", "raw.qemu",
			"raw.qemu.conf", "raw.qemu.qmp.early", "raw.qemu.qmp.post-start", "raw.qemu.qmp.pre-start", "raw.qemu.scriptlet",
			"security.sev.session.data", "security.sev.session.dh", "smbios11.*"),
		keys.Of(keys.Either(keys.Bool, size), "limits.memory.hotplug"),
	),
	ignored("cgroup v2 has no swap priority", keys.Of(priority, "limits.memory.swap.priority")),
	ignored("live migration is not supported",
		keys.Of(keys.Bool, "migration.incremental.memory", "migration.stateful"),
		keys.Of(keys.Integer, "migration.incremental.memory.goal", "migration.incremental.memory.iterations"),
	),
	ignored("the NVIDIA runtime is not supported",
		keys.Of(keys.Bool, "nvidia.runtime"),
		keys.Of(keys.String, "nvidia.driver.capabilities", "nvidia.require.cuda", "nvidia.require.driver"),
	),
	ignored("BPF delegation is not supported",
		keys.Of(keys.String, "security.bpffs.delegate_attachs", "security.bpffs.delegate_cmds", "security.bpffs.delegate_maps",
			"security.bpffs.delegate_progs"),
		keys.Of(absolutePath, "security.bpffs.path"),
	),
	ignored("application containers have no such key", keys.Of(keys.String, "oci.*")),
	ignored("the feature is not implemented",
		keys.Of(keys.Bool, "security.guestapi.images"),
		keys.Of(keys.String, "security.tags", "ubuntu_pro.guest_attach"),
	),
	blocking("SELinux is not supported",
		keys.Of(keys.String, "security.selinux.domain", "security.selinux.level", "security.selinux.type"),
		keys.Of(keys.OneOf("auto", "always", "never"), "security.selinux.label_rootfs"),
	),
	blocking("system calls of other architectures cannot be denied",
		keys.Of(keys.Bool, "security.syscalls.blacklist_compat", "security.syscalls.deny_compat"),
	),
	blocking("system call interception is not supported",
		keys.Of(keys.Bool, "security.syscalls.intercept.bpf", "security.syscalls.intercept.bpf.devices",
			"security.syscalls.intercept.mknod", "security.syscalls.intercept.mount", "security.syscalls.intercept.mount.shift",
			"security.syscalls.intercept.sched_setscheduler", "security.syscalls.intercept.setxattr",
			"security.syscalls.intercept.sysinfo"),
		keys.Of(keys.String, "security.syscalls.intercept.mount.allowed", "security.syscalls.intercept.mount.fuse"),
	),
)
