package state

import (
	"cmp"
	"fmt"
	"maps"
	"slices"

	"github.com/hashicorp/go-memdb"

	"incusd/api"
)

// A macvlan NIC sends and receives through its parent itself, and has no port that a host could filter or disconnect. So a
// bridge cannot have both ACLs and macvlan NICs. Stopped instances count, because a start plugs its NICs before it is recorded.

// macvlanBridges is the bridgeSelector for the parent of a macvlan NIC. That of a managed network may differ between members,
// and all of them count, so that the rule never stops a move.
func macvlanBridges(txn *memdb.Txn, project string, device map[string]string) (bridges []*Entity) {
	var parents []string
	switch {
	case device["type"] != "nic":
	case device["network"] != "":
		if network, ok := visibleEntity(txn, EntityNetwork, ownerOf(txn, project, ProjectFeatureNetworks), device["network"]); ok {
			parents = macvlanParents(network)
		}
	case device["nictype"] == "macvlan":
		parents = []string{device["parent"]}
	}
	return bridgesNamed(txn, parents)
}

// macvlanParents returns the parents of a macvlan network on all members; none for any other entity.
func macvlanParents(network *Entity) (parents []string) {
	if network.Kind != EntityNetwork || network.Type != "macvlan" {
		return nil
	}
	for _, id := range network.memberIDs() {
		parents = append(parents, cmp.Or(network.Members[id].Config["parent"], network.Config["parent"]))
	}
	return distinct(parents)
}

func bridgesNamed(txn *memdb.Txn, names []string) (bridges []*Entity) {
	for _, name := range names {
		if e, ok := visibleEntity(txn, EntityNetwork, api.DefaultProject, name); ok && e.Type == "bridge" {
			bridges = append(bridges, e)
		}
	}
	return bridges
}

// bridgesWithNICACLs is the bridgeSelector for a NIC that has ACLs of its own.
func bridgesWithNICACLs(txn *memdb.Txn, project string, device map[string]string) []*Entity {
	if device[ACLsKey] == "" {
		return nil
	}
	return attachedBridges(txn, project, device)
}

// checkMacvlans rejects a command that adds an ACL to a bridge with a macvlan NIC, or a macvlan NIC to a bridge with an ACL.
func (tx *transaction) checkMacvlans() error {
	if _, hasACLs := aclTable.edge(tx.Txn, primary, false); !hasACLs || tx.restoresRows() {
		return nil
	}
	for _, bridge := range tx.bridgesWithNewACLsOrMacvlans() {
		bypassing, ok := tx.findInstanceOn(bridge, macvlanBridges)
		if !ok {
			continue
		}
		if _, hasNICACLs := tx.findInstanceOn(bridge, bridgesWithNICACLs); !hasNICACLs && bridge.Config[ACLsKey] == "" {
			continue
		}
		owner := "another project"
		if tx.mayDisclose(bypassing.Project) {
			owner = fmt.Sprintf("instance %q in project %q", bypassing.Name, bypassing.Project)
		}
		return api.Errorf(api.ConfigInvalid, "A macvlan NIC of %s would bypass the ACLs on network %q", owner, bridge.Name).
			WithHint("remove that NIC, or connect it with network=%s", bridge.Name)
	}
	return nil
}

func (tx *transaction) bridgesWithNewACLsOrMacvlans() (bridges []*Entity) {
	if _, hadACLs := aclTable.edge(tx.before, primary, false); !hadACLs { // an earlier release may have stored ACLsKey on NICs
		for _, i := range instanceTable.list(tx.Txn, primary) {
			bridges = append(bridges, bridgesWithIDs(tx.Txn, countNICs(tx.Txn, i, bridgesWithNICACLs))...)
		}
	}
	for _, i := range tx.changedInstances() {
		bridges = append(bridges, tx.gainedBridges(i, macvlanBridges)...)
		bridges = append(bridges, tx.gainedBridges(i, bridgesWithNICACLs)...)
	}
	for _, id := range distinct(tx.changed) {
		e, exists := entityTable.get(tx.Txn, primary, id)
		former, existed := entityTable.get(tx.before, primary, id)
		if !exists || e.Kind != EntityNetwork {
			continue
		}
		if e.Config[ACLsKey] != "" && (!existed || former.Config[ACLsKey] == "") {
			bridges = append(bridges, e)
		}
		if existed && tx.cmd.Kind == KindEntityUpdate && !slices.Equal(macvlanParents(former), macvlanParents(e)) {
			bridges = append(bridges, bridgesNamed(tx.Txn, macvlanParents(e))...)
		}
	}
	slices.SortFunc(bridges, func(a, b *Entity) int { return cmp.Compare(a.ID, b.ID) })
	return slices.Compact(bridges)
}

// findInstanceOn returns an instance with a device that uses a bridge. Expanding every instance is slow, so it first checks
// whether any profile has such a device.
func (tx *readTx) findInstanceOn(bridge *Entity, bridgesOf bridgeSelector) (*Instance, bool) {
	uses := func(project string, devices map[string]map[string]string) bool {
		return slices.ContainsFunc(slices.Sorted(maps.Keys(devices)), func(name string) bool {
			return slices.Contains(bridgesOf(tx.Txn, project, devices[name]), bridge)
		})
	}
	inProfile := slices.ContainsFunc(profileTable.list(tx.Txn, primary), func(p *Profile) bool { return uses(p.Project, p.Devices) })
	for _, i := range instanceTable.list(tx.Txn, primary) {
		if i.Phase != InstanceDeleting && (inProfile || uses(i.Project, i.Devices)) && uses(i.Project, expanded(tx.Txn, i).Devices) {
			return i, true
		}
	}
	return nil, false
}
