package state

import (
	"cmp"
	"maps"
	"slices"
	"strings"

	"incusd/api"
	"incusd/internal/base/collect"
)

// A restricted project is closed while restricted.networks.access names no network. It can attach to the managed bridges, but
// its NICs there are confined: they reach only the project's own NICs, the gateway's DNS and DHCP, and the outside.

func (tx *readTx) isClosed(p *Project) bool { return p.isClosable() && tx.has(FeatureClosedProjects) }

// isClosable reports whether the keys of a project close it, given FeatureClosedProjects.
func (p *Project) isClosable() bool { return p.restricted() && p.Config[restrictedNetworks] == "" }

// IsClosed reports whether the NICs of a project are confined.
func (v *View) IsClosed(project string) bool {
	p, ok := v.Project(project)
	return ok && p.isClosable() && v.Has(FeatureClosedProjects)
}

// ClosedProjects returns the sorted names of the projects whose NICs are confined.
func (v *View) ClosedProjects() []string {
	closed := collect.Filter(projectTable.list(v.txn, primary), v.read().isClosed)
	return collect.Map(closed, func(p *Project) string { return p.Name })
}

// WouldOpen reports whether a project is closed, or filters addresses, only by defaults that this cluster lacks.
func (v *View) WouldOpen(p *Project) bool {
	return (p.isClosable() || p.restricted() && p.Config[FilteringKey] == "") && !v.Has(FeatureClosedProjects)
}

// confinementRestriction returns why a NIC of a closed project could not be confined; nil if it can, or if it may stay unconfined.
func (tx *readTx) confinementRestriction(p *Project, device map[string]string) *api.Error {
	if !tx.isClosed(p) || p.Config[restrictedNIC] == allow {
		return nil
	}
	network, ok := visibleEntity(tx.Txn, EntityNetwork, ownerOf(tx.Txn, p.Name, ProjectFeatureNetworks), device["network"])
	if !ok || network.Type == "bridge" {
		return nil
	}
	return forbidden("The %s network %q cannot be closed to the hosts and other projects", network.Type, network.Name).
		WithHint("use a bridge or an overlay, or let an administrator list the project's networks in %s of project %q",
			restrictedNetworks, p.Name)
}

// PermitUnconfined rejects to plug a NIC that a closed project must not have. Its network may be younger than the device.
func (v *View) PermitUnconfined(project string, device map[string]string) error {
	if p, ok := v.Project(project); ok {
		if err := v.read().confinementRestriction(p, device); err != nil {
			return err
		}
	}
	return nil
}

// keepProjectsOpen writes the network access and the address filtering of each restricted project into its keys.
func (tx *transaction) keepProjectsOpen() {
	var changed []*Project // written afterwards, because a network that one project lists becomes foreign to the others
	for _, p := range collect.Filter(projectTable.list(tx.Txn, primary), (*Project).restricted) {
		next := *p
		next.Config = maps.Clone(p.Config)
		if p.Config[FilteringKey] == "" {
			next.Config[FilteringKey] = "false"
		}
		if p.isClosable() {
			if names := tx.accessibleNetworks(p); len(names) > 0 {
				next.Config[restrictedNetworks] = strings.Join(names, ",")
			}
		}
		if !maps.Equal(next.Config, p.Config) {
			changed = append(changed, &next)
		}
	}
	for _, p := range changed {
		projectTable.put(tx, p)
		tx.emitProject(p, "updated", nil)
	}
}

// accessibleNetworks returns the sorted names of the managed networks that a project can attach to, and of all networks and
// interfaces that its instances, snapshots and profiles use. A foreign network counts only for an instance, since the project cannot
// attach a snapshot's or a profile's NIC to it.
func (tx *readTx) accessibleNetworks(p *Project) (names []string) {
	var foreign []string
	for _, e := range entitiesIn(tx.Txn, EntityNetwork, ownerOf(tx.Txn, p.Name, ProjectFeatureNetworks)) {
		if tx.isForeign(e, p) {
			foreign = append(foreign, e.Name)
		} else if !e.Deleting && p.allowsNetwork(e.Name, true) {
			names = append(names, e.Name)
		}
	}
	add := func(devices map[string]map[string]string) {
		for _, name := range slices.Sorted(maps.Keys(devices)) {
			device := devices[name]
			if network := cmp.Or(device["network"], device["parent"]); device["type"] == "nic" && !slices.Contains(foreign, network) {
				names = append(names, network)
			}
		}
	}
	for _, profile := range profilesIn(tx.Txn, p.Name) {
		add(profile.Devices)
	}
	for _, i := range instancesIn(tx.Txn, p.Name) {
		add(i.Devices)
		names = append(names, tx.foreignNetworksOf(i)...)
		for _, s := range snapshotsOf(tx.Txn, i.ID) {
			if s.Instance != nil {
				add(s.Instance.Devices)
			}
		}
	}
	return slices.DeleteFunc(distinct(names), func(name string) bool { return name == "" }) // a p2p NIC has no parent
}
