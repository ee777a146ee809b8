package state

import (
	"net/netip"

	"incusd/api"
)

// checkNetwork refuses a network that needs something for itself that another network has: the address of its bridge,
// or the interface of a member. old is the network before the change; nil for a new one. What the network had before
// is not judged again, because two networks may share it from a time without this rule. shared says that the parent
// interfaces are bridges, which several networks can use.
func (tx *transaction) checkNetwork(old, e *Entity, shared bool) error {
	if e.Kind != EntityNetwork || !e.Made || !tx.knows(2) {
		return nil
	}
	if old == nil || !old.Made {
		old = &Entity{}
	}
	for _, other := range entitiesOf(tx.Txn, EntityNetwork) {
		if other.ID == e.ID || !other.Made || other.Deleting {
			continue
		}
		for _, o := range other.present() {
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

// present returns the entity and, while a change of it is on trial, also the entity as it may become again.
func (e *Entity) present() []*Entity {
	if e.Trial == nil {
		return []*Entity{e}
	}
	back := e.Clone()
	back.goBack()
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
				WithHint("choose another, or let one be chosen: %s=auto", key)
		}
	}
	return nil
}

// checkParent refuses a parent interface that another network uses on the same member, unless each has a VLAN of its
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
				WithHint("choose another interface, or give each network a vlan of its own")
		}
	}
	return nil
}
