package state

import (
	"cmp"
	"maps"
	"path"
	"slices"
	"strconv"
	"strings"

	"incusd/api"
)

// This file enforces project restrictions. A profile is checked by the same rules as the instances that use it.

const (
	restrictedPools    = "restricted.storage-pools.access"
	restrictedNetworks = "restricted.networks.access"
	restrictedNIC      = "restricted.devices.nic"
	restrictedDisk     = "restricted.devices.disk"
)

// Values of restrictions.
const (
	allow   = "allow"
	managed = "managed"
)

// restricted reports whether the keys "restricted.*" are in force.
func (p *Project) restricted() bool {
	on, _ := api.ParseBool(p.Config["restricted"])
	return on
}

// allowsPool reports whether the project may use a storage pool.
func (p *Project) allowsPool(pool string) bool {
	return !p.restricted() || p.lists(restrictedPools, pool)
}

// allowsNetwork reports whether the project may use a network or, if that is not managed, an interface.
func (p *Project) allowsNetwork(name string, isManaged bool) bool {
	if !p.restricted() {
		return true
	}
	switch cmp.Or(p.Config[restrictedNIC], managed) {
	case allow:
		return p.lists(restrictedNetworks, name)
	case managed:
		return isManaged && p.lists(restrictedNetworks, name)
	}
	return false
}

// lists reports whether the value of key, a comma-separated list, contains name. An empty value allows every name.
func (p *Project) lists(key, name string) bool {
	return p.Config[key] == "" || slices.Contains(api.ParseList(p.Config[key]), name)
}

// AllowsImageServer reports whether a project may use images of a host, which has its port if the URL has one.
func (v *View) AllowsImageServer(project, host string) bool {
	p, ok := v.Project(project)
	return !ok || !p.restricted() || p.lists("restricted.images.servers", host)
}

// NamesImageServer reports whether an administrator has named a host for the images of a project, whether or not the project
// is restricted. host has a port; that of HTTPS may be missing in the list.
func (v *View) NamesImageServer(project, host string) bool {
	p, ok := v.Project(project)
	names := []string{host, strings.TrimSuffix(host, ":443")}
	return ok && slices.ContainsFunc(api.ParseList(p.Config["restricted.images.servers"]),
		func(name string) bool { return slices.Contains(names, name) })
}

// IsLimited reports whether a requestor is a restricted client. It is true if the client is no longer known.
func (v *View) IsLimited(by *api.EventRequestor) bool {
	if by == nil || by.Protocol != "tls" && by.Protocol != "tls-authority" {
		return false
	}
	c, ok := certificateTable.get(v.txn, primary, by.Username)
	if !ok {
		return by.Protocol == "tls"
	}
	return c.Restricted
}

// AllowsTarget reports whether the tenants of a project may choose the member for an instance.
func (v *View) AllowsTarget(project string) bool {
	p, ok := v.Project(project)
	return !ok || !p.restricted() || p.Config["restricted.cluster.target"] == allow
}

// ShowsPool reports whether a project sees a pool. It does not see a pool that it may not use, nor one on which its
// limit is 0.
func (v *View) ShowsPool(project, pool string) bool {
	p, ok := v.Project(project)
	if !ok {
		return true
	}
	limit, err := api.ParseSize(p.Config[limitPool+pool])
	return p.allowsPool(pool) && (err != nil || limit > 0)
}

// ShowsNetwork reports whether a project sees a network or, if that is not managed, an interface.
func (v *View) ShowsNetwork(project, name string, isManaged bool) bool {
	p, ok := v.Project(project)
	return !ok || p.allowsNetwork(name, isManaged)
}

// forbids returns the violation of a restriction. rule is the configuration key that could allow it.
func (p *Project) forbids(rule, what string, err *api.Error) violation {
	if err.Hint == "" {
		err = err.WithHint("an administrator can allow it with the key %s of project %q", rule, p.Name)
	}
	return violation{
		what: what, err: err,
		ruleErr: api.Errorf(err.Reason, "Conflict detected when changing the restrictions of project %q: %s",
			p.Name, err.Message).WithHint("fix the conflict first, or allow it with %s", rule),
	}
}

func forbidden(format string, args ...any) *api.Error {
	return api.Errorf(api.ProjectRestricted, format, args...)
}

func noPool(pool string) *api.Error {
	return forbidden("Storage pool %q is not accessible from this project", pool)
}

// deviceViolations returns everything in the configuration and the devices of a profile, or of an expanded instance, that
// the restrictions forbid. kind says which of the two it is.
func (p *Project) deviceViolations(kind string, profile *Profile) []violation {
	var out []violation
	config := profile.Config
	if kind == "instance" && config[isolated] == "" && p.Config["restricted.containers.privilege"] == "isolated" {
		config = map[string]string{isolated: "false"} // an instance shares its IDs unless it says otherwise
		maps.Copy(config, WithoutEmpty(profile.Config))
	}
	for _, key := range slices.Sorted(maps.Keys(config)) {
		value := config[key]
		rule, why := p.keyRestriction(key, value)
		if kind == "instance" && key == oomPriority && value != "" && p.Config["restricted.containers.lowlevel"] != allow {
			rule = "restricted.containers.lowlevel"
		}
		if rule == "" {
			continue
		}
		err := forbidden("Use of low-level config %q on %s %q of project %q is forbidden", key, kind, profile.Name, p.Name)
		if why != "" {
			err = forbidden("Invalid value %q for config %q on %s %q of project %q: %s", value, key, kind, profile.Name, p.Name, why)
		}
		b := p.forbids(rule, strings.Join([]string{"key", profile.Name, key, value}, "\x01"), err)
		if seconds, err := strconv.Atoi(value); key == ShutdownTimeoutKey && err == nil && seconds >= 0 && seconds <= maxTenantShutdown {
			b.until = FeatureKills
		}
		out = append(out, b)
	}
	for _, name := range slices.Sorted(maps.Keys(profile.Devices)) {
		device := profile.Devices[name]
		if rule, why := p.deviceRestriction(device); rule != "" {
			err := forbidden("Invalid device %q on %s %q of project %q: %s", name, kind, profile.Name, p.Name, why)
			b := p.forbids(rule, strings.Join([]string{"device", profile.Name, name, exposedResource(device)}, "\x01"), err)
			if p.allowsTmpfs(device) {
				b.until = featureTenantTmpfs
			}
			out = append(out, b)
		}
		if hostName := device["host_name"]; hostName != "" && device["type"] == "nic" && p.Config[restrictedNIC] != allow {
			err := forbidden("Invalid device %q on %s %q of project %q: Naming the host's interface with host_name is forbidden",
				name, kind, profile.Name, p.Name)
			b := p.forbids(restrictedNIC, strings.Join([]string{"host_name", profile.Name, name, hostName}, "\x01"), err)
			b.since = featureTenantRules
			out = append(out, b)
		}
		if p.forbidsShift(device) {
			err := forbidden("Invalid device %q on %s %q of project %q: %s", name, kind, profile.Name, p.Name, shiftForbidden).
				WithHint(shiftHint)
			b := p.forbids(restrictedDisk+".paths",
				strings.Join([]string{"shift", profile.Name, name, exposedResource(device)}, "\x01"), err)
			b.since = featureInstanceChecks
			out = append(out, b)
		}
	}
	return out
}

// exposedResource returns the options of a device that select the host resource it exposes. If a device has become
// forbidden, its other options can still be changed while these stay the same.
func exposedResource(device map[string]string) string {
	out := ""
	for _, option := range []string{"type", "pool", "source", "path", "network", "nictype", "parent", "listen", "connect", "address",
		"id", "pci", "vendorid", "productid", "major", "minor", "raw.mount.options", "ipv4.routes", "ipv6.routes"} {
		out += device[option] + "\x01"
	}
	return out
}

// ShutdownTimeoutKey has the seconds after which a shutdown kills a container.
const ShutdownTimeoutKey = "boot.host_shutdown_timeout"

// maxTenantShutdown is the largest value of that key that is not low-level. Planned work waits that long without the key.
const maxTenantShutdown = 600

// lowLevel holds the container keys that weaken isolation. An entry with a trailing dot is a prefix.
var lowLevel = []string{
	ShutdownTimeoutKey, "limits.memory.swap", "linux.kernel_modules", "raw.apparmor", "raw.idmap", "raw.lxc", "raw.seccomp",
	"security.bpffs.", "security.guestapi.images", "security.idmap.base", "security.idmap.size", "security.selinux.", "security.syscalls.",
}

// lowLevelVM holds the same for virtual machines.
var lowLevelVM = []string{"limits.memory.hugepages", "raw.qemu", "raw.qemu."}

// oomPriority can make the OOM killer prefer other workloads. Profiles of restricted projects may set it, since they
// could before it had an effect; their instances may not.
const oomPriority = "limits.memory.oom_priority"

// isolated gives a container a range of host IDs that no other container has.
const isolated = "security.idmap.isolated"

// interception is the prefix of the keys for system call interception.
const interception = "security.syscalls.intercept."

// safeInterception are those that do not let a container mount anything.
var safeInterception = []string{"bpf", "bpf.devices", "mknod", "mount.fuse", "setxattr", "sysinfo"}

// keyRestriction returns the restriction that forbids an instance key; empty if none does. why is empty for keys that
// are forbidden with every value.
func (p *Project) keyRestriction(key, value string) (rule, why string) {
	on, isBool := api.ParseBool(value)
	switch {
	case value == "":
		return "", ""
	case IsReplicationKey(key):
		return p.replicationRestriction(key, value)
	case strings.HasPrefix(key, interception):
		rule = "restricted.containers.interception"
		level := p.Config[rule]
		safe := slices.Contains(safeInterception, strings.TrimPrefix(key, interception))
		if isBool && !on || level == "full" || level == allow && safe {
			return "", ""
		}
		return rule, "Container syscall interception is forbidden"
	case matchesKey(lowLevel, key):
		rule = "restricted.containers.lowlevel"
		if p.Config[rule] == allow || key == "raw.idmap" && p.allowsIDs(value) {
			return "", ""
		}
		return rule, ""
	case matchesKey(lowLevelVM, key):
		rule = "restricted.virtual-machines.lowlevel"
		if p.Config[rule] == allow {
			return "", ""
		}
		return rule, ""
	case key == "security.nesting" && on && p.Config["restricted.containers.nesting"] != allow:
		return "restricted.containers.nesting", "Container nesting is forbidden"
	case key == "security.privileged" && on && p.Config["restricted.containers.privilege"] != allow:
		return "restricted.containers.privilege", "Privileged containers are forbidden"
	case key == isolated && !on && p.Config["restricted.containers.privilege"] == "isolated":
		return "restricted.containers.privilege", "Non-isolated containers are forbidden"
	}
	return "", ""
}

// matchesKey reports whether key is one of keys, or has as its prefix one that ends with a dot.
func matchesKey(keys []string, key string) bool {
	return slices.ContainsFunc(keys, func(k string) bool {
		return key == k || strings.HasSuffix(k, ".") && strings.HasPrefix(key, k)
	})
}

// allowsIDs reports whether the project may map all IDs of the host that the value of raw.idmap names.
func (p *Project) allowsIDs(value string) bool {
	for line := range strings.Lines(value) {
		fields := strings.Fields(line)
		if len(fields) == 0 {
			continue
		}
		if len(fields) != 3 || !slices.Contains([]string{"both", "uid", "gid"}, fields[0]) {
			return false
		}
		if fields[0] != "gid" && !within(fields[1], p.Config["restricted.idmap.uid"]) ||
			fields[0] != "uid" && !within(fields[1], p.Config["restricted.idmap.gid"]) {
			return false
		}
	}
	return true
}

// within reports whether ids, one ID or a range such as 1000-1010, lies in one of the allowed ranges.
func within(ids, allowed string) bool {
	first, last, ok := idRange(ids)
	return ok && slices.ContainsFunc(api.ParseList(allowed), func(text string) bool {
		low, high, ok := idRange(text)
		return ok && low <= first && last <= high
	})
}

func idRange(text string) (first, last uint64, ok bool) {
	low, high, isRange := strings.Cut(text, "-")
	if !isRange {
		high = low
	}
	first, err := strconv.ParseUint(low, 10, 32)
	if err != nil {
		return 0, 0, false
	}
	last, err = strconv.ParseUint(high, 10, 32)
	return first, last, err == nil && first <= last
}

// blockedDevices holds the types of devices that a restricted project may use only if the key for the type says
// "allow".
var blockedDevices = map[string]string{
	"gpu": "GPU", "infiniband": "Infiniband", "pci": "PCI", "proxy": "Proxy", "unix-block": "Unix block", "unix-char": "Unix character",
	"unix-hotplug": "Unix hotplug", "usb": "USB",
}

// deviceRestriction returns which restriction forbids a device, and why; both are empty if none does.
func (p *Project) deviceRestriction(device map[string]string) (rule, why string) {
	kind := device["type"]
	switch words, blocked := blockedDevices[kind]; {
	case kind == "disk":
		return p.diskRestriction(device)
	case kind == "nic":
		return p.nicRestriction(device)
	case blocked && p.Config["restricted.devices."+kind] != allow:
		return "restricted.devices." + kind, words + " devices are forbidden"
	}
	return "", ""
}

func (p *Project) diskRestriction(device map[string]string) (rule, why string) {
	pool, source := device["pool"], device["source"]
	level := cmp.Or(p.Config[restrictedDisk], managed)
	isRoot := device["path"] == "/" && pool != ""
	isDrive := source == "cloud-init:config" || source == "agent:config" // made by the daemon, with what the instance may read anyway
	switch {
	case pool != "" && !p.allowsPool(pool):
		return restrictedPools, noPool(pool).Message
	case isRoot || isDrive && device["path"] == "":
		return "", ""
	case level != allow && level != managed:
		return restrictedDisk, "Disk devices are forbidden"
	case pool != "":
		return "", ""
	case level == managed:
		return restrictedDisk, "Attaching disks not backed by a pool is forbidden"
	case !p.allowsPath(source):
		return restrictedDisk + ".paths", "Disk source path " + strconv.Quote(source) + " not allowed"
	}
	return "", ""
}

// allowsTmpfs reports whether a device is a tmpfs disk, and the project may have disks. A container's root can mount a tmpfs anyway.
func (p *Project) allowsTmpfs(device map[string]string) bool {
	return device["type"] == "disk" && device["source"] == "tmpfs:" && device["pool"] == "" && p.Config[restrictedDisk] != "block"
}

const (
	shiftForbidden = `The "shift" property cannot be used with a restricted source path`
	shiftHint      = "unset shift, or use a storage volume"
)

// forbidsShift reports whether a device would let the root of a container create setuid-root files on the host, although
// the project may use only certain host paths.
func (p *Project) forbidsShift(device map[string]string) bool {
	shift, _ := api.ParseBool(device["shift"])
	return shift && device["type"] == "disk" && path.IsAbs(device["source"]) && p.restricted() && p.Config[restrictedDisk+".paths"] != ""
}

// PermitShift rejects to attach such a device, which an earlier version may have stored.
func (v *View) PermitShift(project string, device map[string]string) error {
	if p, ok := v.Project(project); ok && p.forbidsShift(device) {
		return forbidden(shiftForbidden).WithHint(shiftHint)
	}
	return nil
}

// AllowsLowLevel reports whether a project's containers may get low-level keys from a requestor, which may be nil.
func (v *View) AllowsLowLevel(project string, by *api.EventRequestor) bool {
	p, ok := v.Project(project)
	return !ok || !p.restricted() && !v.IsLimited(by) || p.Config["restricted.containers.lowlevel"] == allow
}

// allowsPath reports whether disks may mount a host path: it must be an allowed path, or below one. The member that
// attaches the disk checks symbolic links; see DiskBaseDir.
func (p *Project) allowsPath(source string) bool {
	return len(api.ParseList(p.Config[restrictedDisk+".paths"])) == 0 || p.allowedAncestor(source) != ""
}

// allowedAncestor returns the highest allowed path that contains or equals source, since a container may replace
// anything below it. It is empty if there is none.
func (p *Project) allowedAncestor(source string) string {
	source = path.Clean(source)
	highest := ""
	for _, parent := range api.ParseList(p.Config[restrictedDisk+".paths"]) {
		parent = path.Clean(parent)
		isAbove := source == parent || strings.HasPrefix(source, strings.TrimSuffix(parent, "/")+"/")
		if isAbove && (highest == "" || len(parent) < len(highest)) {
			highest = parent
		}
	}
	return highest
}

// DiskBaseDir returns the host directory that a disk with this source must not escape through symbolic links, which a
// container may have put there. It is empty if the project may mount every path.
func (v *View) DiskBaseDir(project, source string) string {
	p, ok := v.Project(project)
	if !ok || !p.restricted() && (p.Config[restrictedDisk] != allow || !slices.Contains(v.tenantProjects(), p)) {
		return ""
	}
	return p.allowedAncestor(source)
}

func (p *Project) nicRestriction(device map[string]string) (rule, why string) {
	name, isManaged := device["network"], device["network"] != ""
	if !isManaged {
		name = device["parent"]
	}
	level := cmp.Or(p.Config[restrictedNIC], managed)
	switch {
	case level != allow && level != managed:
		return restrictedNIC, "Network devices are forbidden"
	case level == managed && !isManaged:
		return restrictedNIC, "Only managed network devices are allowed"
	case level == managed && device["ipv4.routes"]+device["ipv6.routes"] != "": // the machine would send there what is for others
		return restrictedNIC, "Routes to network devices are forbidden"
	case name != "" && !p.allowsNetwork(name, isManaged):
		return restrictedNetworks, "Network not allowed in project"
	}
	return "", ""
}
