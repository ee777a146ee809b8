package state

import (
	"cmp"
	"maps"
	"slices"
	"strings"

	"incusd/api"
	"incusd/internal/collect"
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

// nicViolation returns the refusal of a NIC to which the tenant gives a network, an ACL or a MAC address of other projects; nil if there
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
	for _, name := range api.ParseList(device[ACLsKey]) {
		acl, ok := t.view.ACL(t.view.Owner(project, ProjectFeatureNetworks), name)
		if ok && !t.SeesObject(project, acl) && !slices.Contains(api.ParseList(had[ACLsKey]), name) {
			return forbidden("Network ACL %.80q not allowed in project", name).WithHint("it belongs to other projects; use another one")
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
