package state

import (
	"slices"

	"incusd/api"
	"incusd/internal/base/collect"
)

// HidesHostNamesFrom reports whether a project is a tenant's, whose networks do not serve the host's /etc/hosts by default.
func (v *View) HidesHostNamesFrom(project string) bool {
	return v.Has(FeatureTenantHostNames) && slices.ContainsFunc(v.tenantProjects(), func(p *Project) bool { return p.Name == project })
}

// tenantProjects returns the projects that are restricted, or have a restricted client.
func (v *View) tenantProjects() []*Project {
	granted := map[string]bool{}
	for _, c := range v.Certificates() {
		for _, name := range c.Projects {
			granted[name] = granted[name] || c.Restricted && c.Type == api.CertificateClient
		}
	}
	return collect.Filter(v.Projects(), func(p *Project) bool { return p.restricted() || granted[p.Name] })
}

// includeHostsKey decides whether the DNS of a bridge serves the host's /etc/hosts.
const includeHostsKey = "dns.include_hosts"

// TenantNetworks returns the IDs of the bridges that do not serve the host's /etc/hosts because tenants use them.
func (v *View) TenantNetworks() []string {
	if !v.Has(FeatureTenantHostNames) {
		return nil
	}
	return collect.Map(v.tenantBridges(isUnset), func(e *Entity) string { return e.ID })
}

// BridgesWithHostNames returns the names of the bridges that serve the host's /etc/hosts although tenants use them.
func (v *View) BridgesWithHostNames() []string {
	isTrue := func(value string) bool {
		b, _ := api.ParseBool(value)
		return b
	}
	return collect.Map(v.tenantBridges(isTrue), func(e *Entity) string { return e.Name })
}

func isUnset(value string) bool { return value == "" }

// tenantBridges returns the bridges that tenants use, and whose includeHostsKey matches. The containers of a project without
// "restricted" reach the DNS of every bridge.
func (v *View) tenantBridges(matches func(value string) bool) []*Entity {
	projects := v.tenantProjects()
	return collect.Filter(v.Entities(EntityNetwork), func(e *Entity) bool {
		return e.Type == "bridge" && e.Created && matches(e.Config[includeHostsKey]) &&
			slices.ContainsFunc(projects, func(p *Project) bool { return !p.restricted() || v.namesNetwork(p, e.Name) })
	})
}

// namesNetwork reports whether a network is in a project's access list, or in a NIC of its instances or of the profiles that they can have.
func (v *View) namesNetwork(p *Project, name string) bool {
	key := useKey(EntityNetwork, "", name)
	_, inInstance := instanceTable.get(v.txn, "use", key+p.Name)
	_, inProfile := profileTable.get(v.txn, "use", key+ownerOf(v.txn, p.Name, ProjectFeatureProfiles))
	return inInstance || inProfile || slices.Contains(api.ParseList(p.Config[restrictedNetworks]), name)
}

// keepHostNames sets includeHostsKey on the tenants' bridges, whose containers may depend on those names. The revisions stay,
// because nothing changes on the members.
func (tx *transaction) keepHostNames() {
	setting := map[string]string{includeHostsKey: "true"}
	for _, e := range tx.view().tenantBridges(isUnset) {
		e = e.Clone()
		e.Config = collect.Merge(e.Config, setting)
		if e.PendingChange != nil { // a rollback must not remove the key
			e.PendingChange = new(*e.PendingChange)
			e.PendingChange.Config = collect.Merge(setting, e.PendingChange.Config)
		}
		if tx.putEntity(e) == nil { // a row without room for the key must not hold up the upgrade
			tx.emitEntity(e, "updated", nil)
		}
	}
}
