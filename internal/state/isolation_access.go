package state

import (
	"maps"
	"slices"

	"incusd/api"
)

// A restricted project without restricted.networks.access may use every bridge; see IsClosed. But an isolated network that other
// projects name in that key is foreign to it: the project keeps the NICs that it has there, and cannot add any.

// isForeign reports whether a network is isolated, and was given to other projects but not to the restricted project p.
func (tx *readTx) isForeign(network *Entity, p *Project) bool {
	return p.restricted() && tx.belongsToOthers(network, p)
}

// belongsToOthers is isForeign for any project.
func (tx *readTx) belongsToOthers(network *Entity, p *Project) bool {
	isGiven := func(to *Project) bool {
		return slices.Contains(api.ParseList(to.Config[restrictedNetworks]), network.Name)
	}
	return network.IsIsolated() && !isGiven(p) && slices.ContainsFunc(projectTable.list(tx.Txn, primary), isGiven)
}

// RefusesNewNICs reports whether a project cannot attach to a network, because that is foreign to it.
func (v *View) RefusesNewNICs(network *Entity, p *Project) bool {
	return v.Has(featureForeignNetworks) && v.read().isForeign(network, p)
}

// ForeignNetworks returns the names of the foreign networks that some devices of a project use, once for each NIC.
func (v *View) ForeignNetworks(project string, devices map[string]map[string]string) []string {
	return v.read().foreignNetworks(project, devices)
}

func (tx *readTx) foreignNetworks(project string, devices map[string]map[string]string) (names []string) {
	p, ok := projectOf(tx.Txn, project)
	if !ok || !p.restricted() {
		return nil
	}
	for _, name := range slices.Sorted(maps.Keys(devices)) {
		for _, bridge := range append(attachedBridges(tx.Txn, project, devices[name]), macvlanBridges(tx.Txn, project, devices[name])...) {
			if tx.isForeign(bridge, p) {
				names = append(names, bridge.Name)
			}
		}
	}
	return names
}

// foreignNetworksOf is foreignNetworks for the expanded devices of an instance, which may be nil.
func (tx *readTx) foreignNetworksOf(i *Instance) []string {
	if i == nil {
		return nil
	}
	if p, ok := projectOf(tx.Txn, i.Project); !ok || !p.restricted() { // spares the expansion
		return nil
	}
	return tx.foreignNetworks(i.Project, expanded(tx.Txn, i).Devices)
}

// ForeignAttachments returns the users of each foreign network in a project, such as "instance web" and "profile default".
func (v *View) ForeignAttachments(project string) map[string][]string {
	tx, users := v.read(), map[string][]string{}
	add := func(user string, networks []string) {
		for _, name := range distinct(networks) {
			users[name] = append(users[name], user)
		}
	}
	for _, i := range instancesIn(v.txn, project) {
		if i.Phase != InstanceDeleting {
			add("instance "+i.Name, tx.foreignNetworksOf(i))
		}
	}
	for _, p := range profilesIn(v.txn, project) {
		add("profile "+p.Name, tx.foreignNetworks(project, p.Devices))
	}
	return users
}

// permitAttachments rejects a change that adds a NIC to a foreign network. had and has are the results of foreignNetworks for an
// instance or a profile, before and after the change.
func (tx *readTx) permitAttachments(project string, had, has []string) error {
	if !tx.has(featureForeignNetworks) {
		return nil
	}
	left := map[string]int{}
	for _, name := range had {
		left[name]++
	}
	for _, name := range has {
		if left[name] == 0 {
			return errForeignNetwork(name, project)
		}
		left[name]--
	}
	return nil
}

func errForeignNetwork(network, project string) *api.Error {
	return forbidden("The isolated network %q belongs to other projects", network).
		WithHint("use another network, or let an administrator list this one in %s of project %q", restrictedNetworks, project)
}
