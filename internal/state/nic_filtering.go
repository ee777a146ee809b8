package state

import (
	"maps"

	"incusd/api"
)

// FilteringKey is the restriction that makes the MAC and IP filters mandatory on all NICs of a project. While it is unset, they
// are mandatory on the managed bridges, and the other restrictions decide about the NICs that cannot be filtered.
const FilteringKey = "restricted.networks.filtering"

// filterKeys are the options of a NIC that FilteringKey sets.
var filterKeys = []string{"security.mac_filtering", "security.ipv4_filtering", "security.ipv6_filtering"}

func (tx *readTx) filtersAddresses(p *Project) bool {
	on, _ := api.ParseBool(p.Config[FilteringKey])
	return p.restricted() && (on || p.Config[FilteringKey] == "" && tx.has(FeatureClosedProjects))
}

// filtersNIC reports whether the filters are mandatory on a device of a project.
func (tx *readTx) filtersNIC(p *Project, device map[string]string) bool {
	return tx.filtersAddresses(p) && (p.Config[FilteringKey] != "" || bridgeOf(tx.Txn, p.Name, device) != nil)
}

// FiltersAddresses reports whether FilteringKey is in force in a project.
func (v *View) FiltersAddresses(project string) bool {
	p, ok := v.Project(project)
	return ok && p.restricted() && v.read().filtersAddresses(p)
}

// EffectiveNIC returns the options of a NIC with the filters that its project makes mandatory. It does not change device.
func (v *View) EffectiveNIC(project string, device map[string]string) map[string]string {
	if p, ok := v.Project(project); !ok || !p.restricted() || !v.read().filtersNIC(p, device) {
		return device
	}
	device = maps.Clone(device)
	for _, key := range filterKeys {
		device[key] = "true"
	}
	return device
}

// HasAddressFilters reports whether the options or the project of a NIC filter both of its IP versions.
func (v *View) HasAddressFilters(project string, device map[string]string) bool {
	device = v.EffectiveNIC(project, device)
	ipv4, _ := api.ParseBool(device["security.ipv4_filtering"])
	ipv6, _ := api.ParseBool(device["security.ipv6_filtering"])
	return ipv4 && ipv6
}

// filteringRestriction returns why a NIC would escape the mandatory filters of its project; nil if it would not.
func (tx *readTx) filteringRestriction(p *Project, device map[string]string) *api.Error {
	if !tx.filtersNIC(p, device) {
		return nil
	}
	why := func(format string, args ...any) *api.Error {
		return forbidden(format, args...).
			WithHint("each NIC of project %q may use only the addresses that it is assigned, unless an administrator sets %s=false",
				p.Name, FilteringKey)
	}
	for _, key := range filterKeys {
		if on, isSet := api.ParseBool(device[key]); isSet && !on {
			return why("Disabling %s is forbidden", key)
		}
	}
	bridge := bridgeOf(tx.Txn, p.Name, device)
	switch {
	case bridge == nil || device["network"] == "" && p.Config[FilteringKey] != "":
		return why("Only network devices whose network is a managed bridge or overlay are allowed")
	case device["ipv4.routes"]+device["ipv6.routes"] != "":
		return why("Routes to network devices are forbidden")
	}
	// Only an overlay knows all addresses in use. Elsewhere a static address could be another NIC's DHCP lease or SLAAC address.
	for _, key := range []string{"ipv4.address", "ipv6.address"} {
		if address := device[key]; address != "" && address != "none" && !bridge.IsOverlay() {
			return why("A static %s is allowed only on an overlay", key)
		}
	}
	isStateful, _ := api.ParseBool(bridge.Config["ipv6.dhcp.stateful"])
	if isStateful && !bridge.IsOverlay() && device["ipv6.address"] == "" {
		return why("Addresses from stateful DHCPv6 can be filtered only on an overlay")
	}
	return nil
}
