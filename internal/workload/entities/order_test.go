package entities

import (
	"strings"
	"testing"

	"incusd/internal/localstore"
	"incusd/internal/state"
)

func TestNetworksComeAfterThoseWhoseInterfacesTheyNeed(t *testing.T) {
	t.Parallel()
	bridge := func(name, ports string) localstore.Made {
		return localstore.Made{Kind: state.EntityNetwork, Name: name, Type: "bridge", Config: map[string]string{"bridge.external_interfaces": ports}}
	}
	over := func(name, kind, parent, vlan string) localstore.Made {
		return localstore.Made{Kind: state.EntityNetwork, Name: name, Type: kind, Config: map[string]string{"parent": parent, "vlan": vlan}}
	}
	for _, tt := range []struct {
		name string
		list []localstore.Made
		want string
	}{
		{"nothing in common", []localstore.Made{bridge("b", ""), bridge("a", "eth0")}, "b a"},
		{"a parent", []localstore.Made{over("a", "macvlan", "br0", ""), over("b", "physical", "br0", ""), bridge("br0", "")}, "br0 a b"},
		{"a VLAN as port of a bridge", []localstore.Made{bridge("a", "eth0.5"), over("up", "physical", "eth0", "5")}, "up a"},
		{"a VLAN above a bridge, made for another", []localstore.Made{bridge("a", "x/b/7"), bridge("b", "")}, "b a"},
		{"a chain", []localstore.Made{over("c", "macvlan", "br1.9", ""), over("b", "physical", "br1", "9"), bridge("br1", "eth1")}, "br1 b c"},
		{"a circle", []localstore.Made{bridge("a", "b"), bridge("b", "a"), bridge("c", "")}, "b a c"},
	} {
		var names []string
		for _, n := range inOrder(tt.list, func(n localstore.Made) localstore.Made { return n }) {
			names = append(names, n.Name)
		}
		if got := strings.Join(names, " "); got != tt.want {
			t.Errorf("%s: %s, want %s", tt.name, got, tt.want)
		}
	}
}
