package schema

import (
	"errors"
	"maps"
	"slices"
	"strings"

	"incusd/api"
	"incusd/internal/config/schedule"
	"incusd/internal/config/support"
)

var priority = between(0, 10)

// instanceKeys has the keys that profiles and instances may have; see projectKeys.
var instanceKeys = with(
	working(rules{
		"boot.autorestart":           boolean,
		"boot.autostart":             either(boolean, oneOf("last-state")),
		"boot.autostart.delay":       number,
		"boot.autostart.priority":    number,
		"boot.host_shutdown_timeout": number,
		"boot.stop.priority":         number,
		"cloud-init.network-config":  document,
		"cloud-init.user-data":       cloudConfig,
		"cloud-init.vendor-data":     cloudConfig,
		"environment.":               line,

		"limits.cpu.allowance":       allowance,
		"limits.cpu.nodes":           either(cpuSet, oneOf("balanced")),
		"limits.cpu.priority":        priority,
		"limits.disk.priority":       priority,
		"limits.hugepages.1GB":       size,
		"limits.hugepages.1MB":       size,
		"limits.hugepages.2MB":       size,
		"limits.hugepages.64KB":      size,
		"limits.kernel.":             kernelLimit,
		"limits.memory":              memory,
		"limits.memory.enforce":      oneOf("soft", "hard"),
		"limits.memory.oom_priority": between(-1000, 1000),
		"limits.memory.swap":         either(boolean, size),
		"limits.processes":           positive,

		"linux.kernel_modules": listOf(kernelModule),
		"linux.sysctl.":        anything,

		"placement.group": name,

		"raw.apparmor": anything,
		"raw.idmap":    idMap,
		"raw.lxc":      lxcLines,
		"raw.seccomp":  anything,

		"replication.interval": replicationInterval,
		"replication.failover": oneOf("auto", "manual"),
		"replication.max_age":  replicationMaxAge,
		"replication.target":   memberOrGroup,

		"snapshots.expiry":           expiry,
		"snapshots.expiry.manual":    expiry,
		"snapshots.pattern":          schedule.CheckPattern,
		"snapshots.schedule":         snapshotSchedule,
		"snapshots.schedule.stopped": boolean,

		"security.guestapi":                   boolean,
		"security.idmap.isolated":             boolean,
		"security.nesting":                    boolean,
		"security.privileged":                 boolean,
		"security.protection.delete":          boolean,
		"security.protection.shift":           boolean,
		"security.protection.start":           boolean,
		"security.syscalls.allow":             anything,
		"security.syscalls.blacklist":         anything,
		"security.syscalls.blacklist_default": boolean,
		"security.syscalls.deny":              anything,
		"security.syscalls.deny_default":      boolean,
		"security.syscalls.whitelist":         anything,

		"systemd.credential-binary.": encoded,
		"systemd.credential.":        anything,
		"user.":                      anything,
	}),
	limited(support.NoVMs, rules{
		"agent.nic_config":          boolean,
		"boot.pxe":                  boolean,
		"initial.nvram-binary.":     anything,
		"initial.nvram.":            anything,
		"initial.secureboot.db":     anything,
		"initial.secureboot.dbt":    anything,
		"initial.secureboot.dbx":    anything,
		"initial.secureboot.kek":    anything,
		"initial.secureboot.mok":    anything,
		"initial.secureboot.pk":     anything,
		"limits.memory.hotplug":     either(boolean, size),
		"limits.memory.hugepages":   boolean,
		"raw.qemu":                  anything,
		"raw.qemu.conf":             anything,
		"raw.qemu.qmp.early":        anything,
		"raw.qemu.qmp.post-start":   anything,
		"raw.qemu.qmp.pre-start":    anything,
		"raw.qemu.scriptlet":        anything,
		"security.agent.metrics":    boolean,
		"security.csm":              boolean,
		"security.iommu":            boolean,
		"security.secureboot":       boolean,
		"security.sev":              boolean,
		"security.sev.policy.es":    boolean,
		"security.sev.session.data": anything,
		"security.sev.session.dh":   anything,
		"smbios11.":                 anything,
	}),
	limited(support.Gap{Reason: "stateful-stop acts as stop", When: support.ValueIn("stateful-stop")}, rules{
		"boot.host_shutdown_action": oneOf("stop", "force-stop", "stateful-stop"),
	}),
	limited(support.Gap{
		Reason: "the state of a container cannot be saved: live-migrate acts as migrate, and stateful-stop as stop",
		When:   support.ValueIn("live-migrate", "stateful-stop"),
	}, rules{
		"cluster.evacuate": oneOf("auto", "migrate", "live-migrate", "refresh-migrate", "stop", "stateful-stop", "force-stop"),
	}),
	limited(support.Gap{
		Reason: "it needs security.idmap.isolated=true on the instance or one of its profiles",
		When:   func(s support.Setting) bool { return !isOn(s.Config["security.idmap.isolated"]) },
	}, rules{
		"security.idmap.base": id,
		"security.idmap.size": id,
	}),
	blockingWhen("a CPU topology, such as sockets=2, applies only to virtual machines", func(s support.Setting) bool { return isTopology(s.Value) }, rules{
		"limits.cpu": cpus,
	}),
	ignored("cgroup v2 has no swap priority", rules{
		"limits.memory.swap.priority": priority,
	}),
	ignored("live migration is not supported", rules{
		"migration.incremental.memory":            boolean,
		"migration.incremental.memory.goal":       number,
		"migration.incremental.memory.iterations": number,
		"migration.stateful":                      boolean,
	}),
	ignored("the NVIDIA runtime is not supported", rules{
		"nvidia.driver.capabilities": anything,
		"nvidia.require.cuda":        anything,
		"nvidia.require.driver":      anything,
		"nvidia.runtime":             boolean,
	}),
	ignored("BPF delegation is not supported", rules{
		"security.bpffs.delegate_attachs": anything,
		"security.bpffs.delegate_cmds":    anything,
		"security.bpffs.delegate_maps":    anything,
		"security.bpffs.delegate_progs":   anything,
		"security.bpffs.path":             absolutePath,
	}),
	ignored("OCI containers are not supported", rules{
		"oci.": anything,
	}),
	ignored("the feature is not implemented", rules{
		"security.guestapi.images": boolean,
		"security.tags":            anything,
		"ubuntu_pro.guest_attach":  anything,
	}),
	blocking("SELinux is not supported", rules{
		"security.selinux.domain":       anything,
		"security.selinux.label_rootfs": oneOf("auto", "always", "never"),
		"security.selinux.level":        anything,
		"security.selinux.type":         anything,
	}),
	blocking("system calls of other architectures cannot be denied", rules{
		"security.syscalls.blacklist_compat": boolean,
		"security.syscalls.deny_compat":      boolean,
	}),
	blocking("system call interception is not supported", rules{
		"security.syscalls.intercept.bpf":                boolean,
		"security.syscalls.intercept.bpf.devices":        boolean,
		"security.syscalls.intercept.mknod":              boolean,
		"security.syscalls.intercept.mount":              boolean,
		"security.syscalls.intercept.mount.allowed":      anything,
		"security.syscalls.intercept.mount.fuse":         anything,
		"security.syscalls.intercept.mount.shift":        boolean,
		"security.syscalls.intercept.sched_setscheduler": boolean,
		"security.syscalls.intercept.setxattr":           boolean,
		"security.syscalls.intercept.sysinfo":            boolean,
	}),
)

// CheckProfile checks what a change does to the configuration of a profile. It fails with api.ConfigInvalid.
func CheckProfile(before, after map[string]string) error {
	for _, key := range changed(before, after) {
		switch {
		case strings.HasPrefix(key, "volatile."):
			return api.Errorf(api.ConfigInvalid, "Volatile keys can only be set on instances")
		case strings.HasPrefix(key, "image."):
			return api.Errorf(api.ConfigInvalid, "Image keys can only be set on instances")
		}
	}
	return checkKeys(before, after)
}

func checkKeys(before, after map[string]string) error {
	for _, key := range changed(before, after) {
		check, ok := find(instanceKeys, key)
		if name, volatile := strings.CutPrefix(key, "volatile."); volatile {
			check.rule, ok = findVolatile(name)
		}
		switch {
		case strings.HasPrefix(key, "image."):
			continue
		case !ok:
			return api.Errorf(api.ConfigInvalid, "Unknown configuration key: %s", key).WithHint("custom keys must start with user.")
		}
		if err := check.of(after[key]); err != nil {
			return api.Errorf(api.ConfigInvalid, "Invalid value for configuration key %q: %v", key, err).
				WithHint("correct the value, or set an empty value to unset the key")
		}
	}
	return CheckCredentials(before, after)
}

// CheckCredentials refuses a change that gives a systemd credential both a text and a binary value. It fails with
// api.ConfigInvalid.
func CheckCredentials(before, after map[string]string) error {
	for _, text := range slices.Sorted(maps.Keys(after)) {
		name, ok := strings.CutPrefix(text, "systemd.credential.")
		binary := "systemd.credential-binary." + name
		hasBoth := func(config map[string]string) bool { return config[text] != "" && config[binary] != "" }
		if ok && hasBoth(after) && !hasBoth(before) {
			return api.Errorf(api.ConfigInvalid, "Mutually exclusive keys %s and %s are set", text, binary).
				WithHint("a credential has one value; unset one of the keys, on the instance or its profile")
		}
	}
	return nil
}

// CheckInstance checks what a change does to the configuration of an instance. Unlike a profile, an instance also has
// keys that the server sets: volatile.* and image.*. CheckInstance fails with api.ConfigInvalid.
func CheckInstance(before, after map[string]string) error {
	if cpus := after["limits.cpu"]; cpus != before["limits.cpu"] && isTopology(cpus) {
		return api.Errorf(api.ConfigInvalid, "CPU topology syntax for limits.cpu is only supported for virtual machines").
			WithHint("specify a CPU count, such as 2, or a CPU set, such as 0-3")
	}
	return checkKeys(before, after)
}

// isTopology reports whether a value of limits.cpu describes sockets, cores and threads.
func isTopology(value string) bool { return strings.Contains(value, "=") }

// CheckSnapshots checks what a change does to the snapshot keys of a storage volume, which have the same values as
// those of an instance. A pool has defaults for its volumes under the same keys with a prefix. CheckSnapshots fails
// with api.ConfigInvalid.
func CheckSnapshots(prefix string, before, after map[string]string) error {
	for _, key := range changed(before, after) {
		option, ok := strings.CutPrefix(key, prefix)
		judge, known := instanceKeys[option]
		if !ok || !known || !strings.HasPrefix(option, "snapshots.") {
			continue
		}
		err := judge.of(after[key])
		if parsed, _ := schedule.ParseSchedule(after[key], ""); option == "snapshots.schedule" && parsed.Startup {
			err = errors.New("@startup applies only to instances")
		}
		if err != nil {
			return api.Errorf(api.ConfigInvalid, "Invalid value for option %q: %v", key, err).
				WithHint("correct the value, or set an empty value to unset the key")
		}
	}
	return nil
}
