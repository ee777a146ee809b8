package state

import (
	"cmp"
	"net/netip"

	"incusd/api"
)

// checkNetwork rejects a network that conflicts with another over an exclusive resource: the address of its bridge, or
// a member's interface. old is the network before the change; nil for a new one. Unchanged values are not checked
// again, because they may predate this rule. shared reports that the parent interfaces are bridges, which several
// networks can use.
func (tx *readTx) checkNetwork(old, e *Entity, shared bool) error {
	if e.Kind != EntityNetwork || !e.Created || !tx.has(featureNetworkChecks) {
		return nil
	}
	if err := cmp.Or(tx.checkForwardsOf(e), tx.checkNetworkACLs(e)); err != nil {
		return err
	}
	if old == nil || !old.Created {
		old = &Entity{}
	}
	for _, other := range entitiesOf(tx.Txn, EntityNetwork) {
		if other.ID == e.ID || !other.Created || other.Deleting {
			continue
		}
		for _, o := range other.possibleStates() {
			if err := checkBridgeAddress(old, e, o); err != nil {
				return err
			}
			if e.Type == "physical" && !shared {
				if err := checkParent(old, e, o); err != nil {
					return err
				}
			}
		}
	}
	return nil
}

// possibleStates returns the entity and, while a change is pending, also its state after a rollback.
func (e *Entity) possibleStates() []*Entity {
	if e.PendingChange == nil {
		return []*Entity{e}
	}
	back := e.Clone()
	back.revert()
	return []*Entity{e, back}
}

func checkBridgeAddress(old, e, other *Entity) error {
	for _, key := range []string{"ipv4.address", "ipv6.address"} {
		own, err := netip.ParsePrefix(e.Config[key])
		if err != nil || e.Type != "bridge" || other.Type != "bridge" || old.Config[key] == e.Config[key] {
			continue // "none" is no address
		}
		if taken, err := netip.ParsePrefix(other.Config[key]); err == nil && taken.Addr() == own.Addr() {
			return api.Errorf(api.Conflict, "The address %s in %q is in use by network %q", own.Addr(), key, other.Name).
				WithHint("choose another address, or set %s=auto", key)
		}
	}
	return nil
}

// checkParent rejects a parent interface that another network uses on the same member, unless each has a VLAN of its
// own there.
func checkParent(old, e, other *Entity) error {
	for _, id := range e.memberIDs() {
		parent, vlan := e.Members[id].Config["parent"], e.Config["vlan"]
		same := old.Members[id].Config["parent"] == parent && old.Config["vlan"] == vlan
		if parent == "" || same || other.Members[id].Config["parent"] != parent {
			continue
		}
		if vlan == "" || other.Config["vlan"] == "" || vlan == other.Config["vlan"] {
			return api.Errorf(api.Conflict, "Parent interface %q in use by another network: %s", parent, other.Name).
				WithHint("choose another interface, or set a different vlan on each network")
		}
	}
	return nil
}
