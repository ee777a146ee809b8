package entities

import (
	"strings"
	"testing"

	"incusd/internal/localstore"
	"incusd/internal/state"
)

func TestNetworksComeAfterThoseWhoseInterfacesTheyNeed(t *testing.T) {
	t.Parallel()
	bridge := func(name, ports string) localstore.Resource {
		return localstore.Resource{Kind: state.EntityNetwork, Name: name, Type: "bridge", Config: map[string]string{"bridge.external_interfaces": ports}}
	}
	over := func(name, kind, parent, vlan string) localstore.Resource {
		return localstore.Resource{Kind: state.EntityNetwork, Name: name, Type: kind, Config: map[string]string{"parent": parent, "vlan": vlan}}
	}
	for _, tt := range []struct {
		name string
		list []localstore.Resource
		want string
	}{
		{"nothing in common", []localstore.Resource{bridge("b", ""), bridge("a", "eth0")}, "b a"},
		{"a parent", []localstore.Resource{over("a", "macvlan", "br0", ""), over("b", "physical", "br0", ""), bridge("br0", "")}, "br0 a b"},
		{"a VLAN as port of a bridge", []localstore.Resource{bridge("a", "eth0.5"), over("up", "physical", "eth0", "5")}, "up a"},
		{"a VLAN above a bridge, made for another", []localstore.Resource{bridge("a", "x/b/7"), bridge("b", "")}, "b a"},
		{"a chain", []localstore.Resource{over("c", "macvlan", "br1.9", ""), over("b", "physical", "br1", "9"), bridge("br1", "eth1")}, "br1 b c"},
		{"a circle", []localstore.Resource{bridge("a", "b"), bridge("b", "a"), bridge("c", "")}, "b a c"},
	} {
		var names []string
		for _, n := range inOrder(tt.list, func(n localstore.Resource) localstore.Resource { return n }) {
			names = append(names, n.Name)
		}
		if got := strings.Join(names, " "); got != tt.want {
			t.Errorf("%s: %s, want %s", tt.name, got, tt.want)
		}
	}
}
