package state

import (
	"slices"

	"incusd/api"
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

// networkViolation returns the refusal of a NIC that the tenant adds to a network of other projects; nil if there is none.
func (t *Tenant) networkViolation(added *Profile) *api.Error {
	for _, name := range changedDevices(nil, added) {
		device := added.Devices[name]
		for _, network := range append(attachedBridges(t.view.txn, added.Project, device), macvlanBridges(t.view.txn, added.Project, device)...) {
			if t.isExcludedFrom(network, added.Project) {
				return errForeignNetwork(network.Name, added.Project)
			}
		}
	}
	return nil
}
