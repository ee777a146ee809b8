package state

import (
	"testing"

	"incusd/api"
)

func bridgeWith(id, key, value string) EntityCreate {
	return EntityCreate{ID: id, Kind: EntityNetwork, Project: "default", Name: id, Type: "bridge", MemberID: "id1", Config: map[string]string{key: value}}
}

func physical(id, parent, vlan string) EntityCreate {
	return EntityCreate{ID: id, Kind: EntityNetwork, Project: "default", Name: id, Type: "physical", MemberID: "id1",
		Config: map[string]string{"vlan": vlan}, MemberConfig: map[string]string{"parent": parent}}
}

// change returns an update of a network with one member. All keys stay except the given ones.
func (w *world) change(id string, config, own map[string]string) EntityUpdate {
	w.t.Helper()
	e, ok := w.s.View().Entity(id)
	if !ok {
		w.t.Fatalf("no %s", id)
	}
	if own == nil {
		own = e.Members["id1"].Config
	}
	return EntityUpdate{ID: id, Expect: e.Hash(), Config: config, Members: map[string]map[string]string{"id1": own}}
}

func TestTwoBridgesDoNotHaveOneAddress(t *testing.T) {
	t.Parallel()
	w := newCluster(t)
	w.must(KindEntityCreate, bridgeWith("br0", "ipv4.address", "10.9.0.1/24"))
	w.must(KindEntityCreate, bridgeWith("br6", "ipv6.address", "fd42::1/64"))
	w.must(KindEntityCreate, bridgeWith("none", "ipv4.address", "none"))
	w.must(KindEntityCreate, bridgeWith("none2", "ipv4.address", "none"))
	w.refused(api.Conflict, KindEntityCreate, bridgeWith("br1", "ipv4.address", "10.9.0.1/16"))
	w.refused(api.Conflict, KindEntityCreate, bridgeWith("br1", "ipv6.address", "FD42:0::1/64"))
	w.must(KindEntityCreate, bridgeWith("br1", "ipv4.address", "10.10.0.1/24"))
	w.made("br0", "id1", 1)
	w.made("br1", "id1", 1)
	w.refused(api.Conflict, KindEntityUpdate, w.change("br1", map[string]string{"ipv4.address": "10.9.0.1/24"}, nil))

	// While a change is pending, the former address may come back.
	w.must(KindEntityUpdate, w.change("br0", map[string]string{"ipv4.address": "10.11.0.1/24"}, nil))
	w.refused(api.Conflict, KindEntityUpdate, w.change("br1", map[string]string{"ipv4.address": "10.9.0.1/24"}, nil))
	w.made("br0", "id1", 2)
	w.must(KindEntityUpdate, w.change("br1", map[string]string{"ipv4.address": "10.9.0.1/24"}, nil))

	w.must(KindEntityDelete, EntityDelete{ID: "br6"})
	w.must(KindEntityCreate, bridgeWith("br7", "ipv6.address", "fd42::1/64"))
}

func TestPhysicalNetworkParentIsExclusive(t *testing.T) {
	t.Parallel()
	w := newCluster(t)
	w.must(KindEntityCreate, physical("u1", "eth1", ""))
	w.refused(api.Conflict, KindEntityCreate, physical("u2", "eth1", ""))
	w.refused(api.Conflict, KindEntityCreate, physical("u2", "eth1", "5"))
	shared := physical("u2", "eth1", "")
	shared.SharedParent = true
	w.must(KindEntityCreate, shared)
	w.must(KindEntityCreate, physical("v5", "eth2", "5"))
	w.refused(api.Conflict, KindEntityCreate, physical("v6", "eth2", "5"))
	w.must(KindEntityCreate, physical("v6", "eth2", "6"))
	w.made("v6", "id1", 1)
	w.refused(api.Conflict, KindEntityUpdate, w.change("v6", map[string]string{"vlan": "5"}, nil))
	w.refused(api.Conflict, KindEntityUpdate, w.change("v6", map[string]string{"vlan": "6"}, map[string]string{"parent": "eth1"}))
	// If two networks share something already, other changes of them are still allowed.
	w.made("u2", "id1", 1)
	w.must(KindEntityUpdate, w.change("u2", map[string]string{"user.a": "b"}, nil))
	macvlan := physical("m", "eth1", "")
	macvlan.Type = "macvlan"
	w.must(KindEntityCreate, macvlan)
}

// Old and new members apply the same log, so the released rule stays until all members are upgraded.
func TestNetworksOfAClusterThatIsNotUpgraded(t *testing.T) {
	t.Parallel()
	w := clusterAtVersion(t, 1)
	w.must(KindEntityCreate, bridgeWith("br0", "ipv4.address", "10.9.0.1/24"))
	w.must(KindEntityCreate, bridgeWith("br1", "ipv4.address", "10.9.0.1/24"))
	w.must(KindEntityCreate, physical("u1", "eth1", ""))
	w.must(KindEntityCreate, physical("u2", "eth1", ""))
}
