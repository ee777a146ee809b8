package state

import (
	"cmp"
	"maps"
	"slices"
	"strings"

	"incusd/api"
	"incusd/internal/base/collect"
)

// A network that belongs to other projects is closed to a tenant, also in a project without "restricted". It is hidden with its ACLs,
// because it usually has such a project's name. The clients of the project that has the network administer it, and are exempt.

func (t *Tenant) isExcludedFrom(network *Entity, project string) bool {
	return t != nil && !slices.Contains(t.projects, network.Project) && t.view.read().belongsToOthers(network, t.rules(project))
}

// SeesNetwork reports whether the tenant, in a project, may know of a network.
func (t *Tenant) SeesNetwork(project, name string) bool {
	if t == nil {
		return true
	}
	network, isManaged := t.view.Network(t.view.Owner(project, ProjectFeatureNetworks), name)
	return !isManaged || !t.isExcludedFrom(network, project)
}

// SeesObject reports whether the tenant, in a project, may know of a row of an ObjectKind.
func (t *Tenant) SeesObject(project string, row any) bool {
	acl, isACL := row.(*ACL)
	if t == nil || !isACL || slices.Contains(t.rules(project).grantedACLs(), acl.Name) {
		return true
	}
	users := slices.DeleteFunc(t.view.EntitiesIn(EntityNetwork, acl.Project), func(network *Entity) bool {
		return !slices.Contains(api.ParseList(network.Config[ACLsKey]), acl.Name)
	})
	return len(users) == 0 || slices.ContainsFunc(users, func(network *Entity) bool { return !t.isExcludedFrom(network, project) })
}

// PermitNames refuses the pools, networks and ACLs that the tenant newly names in the devices of an instance, and may not know of. The
// error is the same whether or not they exist. So it must precede any validation that looks them up. old may be nil.
func (t *Tenant) PermitNames(old, next *Instance) error {
	if err := t.nameViolation("instance", t.withInherited(old), next.local()); err != nil {
		return err
	}
	return nil
}

// withInherited returns the own configuration of an instance with its expanded devices; nil if there is no instance.
func (t *Tenant) withInherited(i *Instance) *Profile {
	if t == nil || i == nil {
		return nil
	}
	settings := *i.local()
	settings.Devices = expanded(t.view.txn, i).Devices
	return &settings
}

// WithAttached returns the tenant for a restore with this InstanceCreate.Attached, which may name those networks. The NICs of a lost
// instance are known only to its backup.
func (t *Tenant) WithAttached(networks []string) *Tenant {
	if t == nil {
		return nil
	}
	return &Tenant{view: t.view, projects: t.projects, attached: networks}
}

// PermitProfileNames is PermitNames for a profile of a project.
func (t *Tenant) PermitProfileNames(project string, old, next *Profile) error {
	if err := t.nameViolation("profile", old, &Profile{Project: project, Name: next.Name, Devices: next.Devices}); err != nil {
		return err
	}
	return nil
}

func (t *Tenant) nameViolation(kind string, old, next *Profile) *api.Error {
	if t == nil {
		return nil
	}
	for _, name := range changedDevices(old, next) {
		device := next.Devices[name]
		isUnknown, missing := t.unknownName(next.Project, cmp.Or(old, &Profile{}).Devices[name], device)
		if !isUnknown {
			continue
		}
		alone := &Profile{Name: next.Name, Devices: map[string]map[string]string{name: device}}
		if all := t.rules(next.Project).deviceViolations(kind, alone); len(all) > 0 {
			return all[0].err
		}
		if missing != nil {
			return api.Errorf(missing.Reason, "Device validation failed for %q: %s", name, missing.Message).WithHint("%s", missing.Hint)
		}
	}
	return nil
}

// unknownName reports whether a device has a new name that is missing or hidden. missing is the error for it; nil if only the
// restrictions can refuse it, as for an interface of the host.
func (t *Tenant) unknownName(project string, had, device map[string]string) (isUnknown bool, missing *api.Error) {
	isNew := func(key string) bool { return device[key] != "" && device[key] != had[key] }
	if device["type"] == "disk" {
		p, ok := t.view.Project(project)
		return ok && isNew("pool") && !p.allowsPool(device["pool"]), nil
	}
	if device["type"] != "nic" {
		return false, nil
	}
	if isNew("network") && !t.knowsNetwork(project, device["network"]) {
		return true, api.Errorf(api.NotFound, "Network not found: %.80s", device["network"]).WithHint("see incus network list")
	}
	if isNew("parent") && !t.knowsNetwork(project, device["parent"]) {
		return true, nil
	}
	if t.view.IsRestricted(project) { // it can name only the ACLs that it was granted
		return false, nil
	}
	for _, name := range api.ParseList(device[ACLsKey]) {
		acl, ok := t.view.ACL(t.view.Owner(project, ProjectFeatureNetworks), name)
		if (!ok || !t.SeesObject(project, acl)) && !slices.Contains(api.ParseList(had[ACLsKey]), name) {
			return true, api.Errorf(api.ConfigInvalid, "Network ACL %.80q does not exist", name).WithHint("see incus network acl list")
		}
	}
	return false, nil
}

// knowsNetwork reports whether a managed network exists, and the project sees it or has a NIC there already.
func (t *Tenant) knowsNetwork(project, name string) bool {
	_, exists := t.view.Network(t.view.Owner(project, ProjectFeatureNetworks), name)
	if !exists || !t.view.ShowsNetwork(project, name, true) {
		return false
	}
	return t.SeesNetwork(project, name) || slices.Contains(t.attached, name) || len(t.view.ForeignAttachments(project)[name]) > 0
}

// nicViolation returns the refusal of a NIC to which the tenant gives a network or a MAC address of other projects; nil if there
// is none. old may be nil.
func (t *Tenant) nicViolation(old, next *Profile) *api.Error {
	had := cmp.Or(old, &Profile{})
	for _, name := range changedDevices(old, next) {
		if t.view.IsRestricted(next.Project) { // the command decides, and knows which NICs a restored instance may keep
			break
		}
		if err := t.attachmentViolation(next.Project, had.Devices[name], next.Devices[name]); err != nil {
			return err
		}
	}
	isAdded := collect.Set(next.macAddresses())
	for _, mac := range had.macAddresses() {
		delete(isAdded, mac)
	}
	if len(isAdded) == 0 {
		return nil
	}
	for _, i := range t.view.Instances("") { // on any member, or the tenant could block its moves and its failover
		if i.Project == next.Project || slices.Contains(t.projects, i.Project) {
			continue
		}
		if mac, ok := collect.Find(i.local().macAddresses(), func(mac string) bool { return isAdded[mac] }); ok {
			return forbidden("MAC address %q already defined on another NIC", mac).WithHint("choose another address, or set none")
		}
	}
	return nil
}

func (t *Tenant) attachmentViolation(project string, had, device map[string]string) *api.Error {
	networksOf := func(device map[string]string) []*Entity {
		return append(attachedBridges(t.view.txn, project, device), macvlanBridges(t.view.txn, project, device)...)
	}
	for _, network := range networksOf(device) {
		if t.isExcludedFrom(network, project) && !slices.Contains(networksOf(had), network) {
			return errForeignNetwork(network.Name, project)
		}
	}
	return nil
}

// macAddresses returns those in the devices and the volatile keys.
func (p *Profile) macAddresses() (all []string) {
	for _, key := range slices.Sorted(maps.Keys(p.Config)) {
		if IsVolatile(key) && strings.HasSuffix(key, ".hwaddr") && p.Config[key] != "" {
			all = append(all, strings.ToLower(p.Config[key]))
		}
	}
	for _, name := range slices.Sorted(maps.Keys(p.Devices)) {
		if mac := p.Devices[name]["hwaddr"]; mac != "" {
			all = append(all, strings.ToLower(mac))
		}
	}
	return all
}
