package state

import (
	"maps"
	"slices"

	"incusd/api"
	"incusd/internal/base/collect"
)

// A Tenant decides whether a request of a restricted client could reach a host. It applies the restrictions that protect the hosts
// in every project, also without "restricted", and to existing instances as well as to new settings.
//
// Only requests consult it. Commands and reconcilers do not, so an instance that a tenant may not use still runs, moves and fails
// over. A nil Tenant stands for an administrator or the daemon, and permits everything.
type Tenant struct {
	view     *View
	projects []string
	// attached has the hidden networks that the tenant may name; see WithAttached.
	attached []string
}

// Tenant returns the Tenant for a requestor; nil unless that is a restricted client.
func (v *View) Tenant(by *api.EventRequestor) *Tenant {
	if !v.IsLimited(by) {
		return nil
	}
	t := &Tenant{view: v}
	if c, ok := v.Certificate(by.Username); ok {
		t.projects = c.Projects
	}
	return t
}

// rules returns a project with its restrictions in force. The exceptions of a project count only for its own clients.
func (t *Tenant) rules(project string) *Project {
	config := map[string]string{}
	if p, ok := t.view.Project(project); ok && slices.Contains(t.projects, project) {
		maps.Copy(config, p.Config)
	}
	config["restricted"] = "true"
	if config["restricted.containers.privilege"] != allow { // "isolated" protects other containers, not the host
		delete(config, "restricted.containers.privilege")
	}
	return &Project{Name: project, Config: config}
}

// A reach says how far a setting exposes the host.
type reach int

const (
	// reachNone is for settings that only a project's own restrictions limit.
	reachNone reach = iota
	// reachShared settings give no control over the host. A tenant cannot add them, but can use an instance that has them.
	reachShared
	// reachHost settings put an instance out of a tenant's hands.
	reachHost
)

// keyReach classifies an instance key, in case the restrictions forbid it.
func keyReach(key string) reach {
	switch {
	case IsReplicationKey(key), slices.Contains([]string{ShutdownTimeoutKey, "limits.memory.swap", "limits.memory.hugepages", oomPriority}, key):
		return reachNone
	case slices.Contains([]string{"security.nesting", "security.idmap.size", "security.syscalls.deny", "security.syscalls.blacklist"}, key):
		return reachShared
	}
	return reachHost
}

// deviceReach is keyReach for a device.
func (t *Tenant) deviceReach(project string, device map[string]string) reach {
	switch nicType := device["nictype"]; {
	case device["type"] == "disk" && (device["pool"] != "" || device["source"] == "tmpfs:"):
		return reachNone
	case device["type"] != "nic", device["ipv4.routes"]+device["ipv6.routes"] != "",
		!slices.Contains([]string{"", "bridged", "macvlan", "p2p"}, nicType):
		return reachHost
	case device["host_name"] == "" && (device["network"] != "" || nicType == "p2p" || bridgeOf(t.view.txn, project, device) != nil):
		return reachNone
	}
	return reachShared
}

// violation returns the first forbidden setting that has at least a reach; nil if there is none. kind is "instance" or "profile".
func (t *Tenant) violation(kind string, settings *Profile, least reach) *api.Error {
	judged := &Profile{Name: settings.Name, Config: maps.Clone(settings.Config), Devices: maps.Clone(settings.Devices)}
	maps.DeleteFunc(judged.Config, func(key, _ string) bool { return keyReach(key) < least })
	maps.DeleteFunc(judged.Devices, func(_ string, d map[string]string) bool { return t.deviceReach(settings.Project, d) < least })
	if all := t.rules(settings.Project).deviceViolations(kind, judged); len(all) > 0 {
		return all[0].err
	}
	return nil
}

// addedViolation is violation for the settings of next that old, which may be nil, does not have. had is old with the devices that
// it inherits, whose names and networks next may keep.
func (t *Tenant) addedViolation(kind string, old, had, next *Profile) *api.Error {
	added := &Profile{Project: next.Project, Name: next.Name, Config: maps.Clone(next.Config)}
	maps.DeleteFunc(added.Config, func(key, value string) bool { return old != nil && old.Config[key] == value })
	exposed := func(device map[string]string) string {
		return exposedResource(device) + device["vlan"] + "\x01" + device["host_name"]
	}
	for _, name := range changedDevices(old, next) {
		if device := next.Devices[name]; old == nil || exposed(old.Devices[name]) != exposed(device) {
			collect.Put(&added.Devices, name, device)
		}
	}
	if err := t.nameViolation(kind, had, next); err != nil {
		return err
	}
	if err := t.nicViolation(had, next); err != nil {
		return err
	}
	return t.violation(kind, added, reachShared)
}

// hostAccess returns the forbidden setting by which an instance reaches its host; nil if there is none. Each profile is judged without
// the others, because the tenant could change the profile that overrides it at the same moment.
func (t *Tenant) hostAccess(i *Instance) *api.Error {
	one := *i
	if i.Running && i.Config["volatile.idmap.current"] == "[]" { // it stays privileged until it stops
		one.Config = collect.Merge(i.Config, map[string]string{"security.privileged": "true"})
	}
	for n := range max(1, len(i.Profiles)) {
		one.Profiles = i.Profiles[n:min(n+1, len(i.Profiles))]
		if err := t.violation("instance", expanded(t.view.txn, &one), reachHost); err != nil {
			return err
		}
	}
	if !i.Running || len(i.StartedWith) == 0 {
		return nil
	}
	if err := t.violation("instance", &Profile{Project: i.Project, Name: i.Name, Config: i.StartedWith}, reachHost); err != nil {
		return err.WithHint("the container keeps that setting until it stops")
	}
	return nil
}

// lastingKeys returns the keys of a configuration that expose the host, and that a container keeps until it stops; nil if there are none.
// It omits the texts that may be long, since no restriction depends on them.
func lastingKeys(config map[string]string) (lasting map[string]string) {
	for _, key := range []string{"raw.apparmor", "raw.lxc", "raw.seccomp", "security.syscalls.allow"} {
		if config[key] != "" {
			collect.Put(&lasting, key, "set")
		}
	}
	for _, key := range []string{"raw.idmap", "security.syscalls.deny_default"} {
		if config[key] != "" {
			collect.Put(&lasting, key, config[key])
		}
	}
	return lasting
}

// PermitUse refuses an instance through which the tenant would reach the host, by running programs in it or by changing its files.
func (t *Tenant) PermitUse(i *Instance) error {
	if t == nil {
		return nil
	}
	if err := t.hostAccess(i); err != nil {
		return forbidden("A restricted client cannot use an instance with access to the host: %s", err.Message).WithHint("%s", err.Hint)
	}
	return t.permitVolumesOf(i)
}

// PermitSettings refuses the settings that the tenant gives a new (old is nil) or changed instance. They must pass PermitUse.
func (t *Tenant) PermitSettings(old, next *Instance) error {
	if t == nil {
		return nil
	}
	if err := t.addedViolation("instance", old.localOrNil(), t.withInherited(old), next.local()); err != nil {
		return err
	}
	return t.PermitUse(next)
}

func (t *Tenant) permitVolumesOf(i *Instance) error {
	for _, id := range t.view.WritableVolumes(i) {
		if err := t.permitVolume(id, i.ID); err != nil {
			return err
		}
	}
	return nil
}

// PermitVolume refuses to write to a custom volume that an instance with access to the host mounts, and may run programs from.
func (t *Tenant) PermitVolume(id string) error { return t.permitVolume(id, "") }

// permitVolume is PermitVolume, and ignores the instance with the ID except.
func (t *Tenant) permitVolume(id, except string) error {
	if t == nil {
		return nil
	}
	volume, ok := t.view.Entity(id)
	if ok && slices.ContainsFunc(t.view.OtherUsers(volume, except), func(i *Instance) bool { return t.hostAccess(i) != nil }) {
		return forbidden("A restricted client cannot write to the volume %q, which an instance with access to the host mounts", volume.Name).
			WithHint("use another volume, or attach this one with readonly=true")
	}
	return nil
}

// PermitVolumeName refuses to give a volume with content a name that an instance with access to the host has in a disk. A disk can
// name a missing volume, such as an optional one, and mounts it at the next start.
func (t *Tenant) PermitVolumeName(project, pool, name string) error {
	if t == nil {
		return nil
	}
	for _, i := range t.view.instancesNaming(project, pool, name) {
		if ownerOf(t.view.txn, i.Project, ProjectFeatureVolumes) == project && t.hostAccess(i) != nil {
			return forbidden("A restricted client cannot write to the volume %q, which an instance with access to the host names", name).
				WithHint("choose another name")
		}
	}
	return nil
}

// PermitProfile refuses a new (old is nil) or changed profile of a project, and any change that reaches an instance that fails PermitUse.
func (t *Tenant) PermitProfile(project string, old, next *Profile) error {
	if t == nil {
		return nil
	}
	settings := &Profile{Project: project, Name: next.Name, Config: next.Config, Devices: next.Devices}
	if err := t.addedViolation("profile", old, old, settings); err != nil {
		return err
	}
	if err := t.violation("profile", settings, reachHost); err != nil {
		return err
	}
	if old == nil {
		return nil
	}
	view, users, err := t.view.TryProfile(next)
	if err != nil {
		return nil // the command rejects it, and knows what the requestor may learn of the cause
	}
	after := &Tenant{view: view, projects: t.projects}
	for _, i := range users {
		if t.PermitUse(i) != nil || after.PermitUse(i) != nil {
			return forbidden("A restricted client cannot change the profile %q, because one of its instances would have access to the host",
				next.Name).WithHint("use another profile, or ask an administrator")
		}
	}
	return nil
}
