package doctor

import (
	"incusd/api"
	"incusd/internal/doctor/findings"
	"incusd/internal/state"
)

// tenantsOf returns the restricted projects that have instances, with what they could connect to.
func tenantsOf(view *state.View) (tenants []findings.Tenant) {
	networks := view.Entities(state.EntityNetwork)
	for _, p := range view.Projects() {
		if !view.IsRestricted(p.Name) || view.ProjectUse(p.Name, "instances") == 0 {
			continue
		}
		t := findings.Tenant{Project: p.Name, Foreign: view.ForeignAttachments(p.Name)}
		isFiltered, _ := api.ParseBool(p.Config[state.FilteringKey]) // without the key, other NICs than those of bridges are possible
		if p.Config["restricted.devices.proxy"] == "allow" {
			t.Bypass = "restricted.devices.proxy"
		} else if p.Config["restricted.devices.nic"] == "allow" && !isFiltered {
			t.Bypass = "restricted.devices.nic"
		}
		for _, e := range networks {
			isUsable := !e.Deleting && view.ShowsNetwork(p.Name, e.Name, true) && (e.Type == "bridge" || !isFiltered)
			if !isUsable || view.RefusesNewNICs(e, p) {
				continue
			}
			policy, _ := view.ACLPolicyOf(e.Project, map[string]string{"type": "nic", "network": e.Name}) // after an error, it drops all
			if view.IsClosed(p.Name) {
				continue
			}
			routed := !e.IsIsolated() && isRouted(e) && policy.AllowsEgress()
			t.Networks = append(t.Networks, findings.TenantNetwork{Name: e.Name, Routed: routed, Filtered: policy.Filters()})
		}
		tenants = append(tenants, t)
	}
	return tenants
}

// openProjectsOf returns the restricted projects whose keys open a network, or permit forged addresses.
func openProjectsOf(view *state.View) (open []findings.OpenProject) {
	const accessKey = "restricted.networks.access"
	listings := map[string]int{}
	for _, p := range view.Projects() {
		for _, name := range api.ParseList(p.Config[accessKey]) {
			listings[name]++
		}
	}
	for _, p := range view.Projects() {
		if !view.IsRestricted(p.Name) || p.Config["restricted.devices.nic"] == "block" {
			continue
		}
		o := findings.OpenProject{Project: p.Name, Unfiltered: p.Config[state.FilteringKey] != "" && !view.FiltersAddresses(p.Name)}
		for _, name := range api.ParseList(p.Config[accessKey]) {
			e, ok := view.Network(view.Owner(p.Name, state.ProjectFeatureNetworks), name)
			if ok && (!e.IsIsolated() || listings[name] > 1) {
				o.Networks = append(o.Networks, name)
			}
		}
		if o.Unfiltered || len(o.Networks) > 0 {
			open = append(open, o)
		}
	}
	return open
}

// isRouted reports whether the hosts route between a network and others, in any IP version.
func isRouted(e *state.Entity) bool {
	isOff := func(key string) bool {
		on, isSet := api.ParseBool(e.Config[key])
		return isSet && !on
	}
	for _, family := range []string{"ipv4", "ipv6"} {
		address := e.Config[family+".address"]
		if address != "" && address != "none" && (!isOff(family+".routing") || isOff(family+".firewall")) {
			return true
		}
	}
	return false
}
