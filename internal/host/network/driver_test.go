package network

import (
	"slices"
	"strings"
	"testing"
)

func TestDriversDescribeLinksAndAttachments(t *testing.T) {
	for _, tt := range []struct {
		kind              string
		config            map[string]string
		created, required []string
		attachment        Attachment
	}{
		{"bridge", nil, []string{"net0"}, nil, Attachment{Kind: "bridged", Parent: "net0"}},
		{"bridge", map[string]string{"bridge.external_interfaces": "eth1,v5/eth2/5"}, []string{"net0", "v5"}, []string{"eth1", "eth2"}, Attachment{Kind: "bridged", Parent: "net0"}},
		{"physical", map[string]string{"parent": "eth0"}, nil, []string{"eth0"}, Attachment{Kind: "physical", Parent: "eth0"}},
		{"physical", map[string]string{"parent": "eth0", "vlan": "5"}, []string{"eth0.5"}, []string{"eth0"}, Attachment{Kind: "physical", Parent: "eth0.5"}},
		{"macvlan", map[string]string{"parent": "eth0"}, nil, []string{"eth0"}, Attachment{Kind: "macvlan", Parent: "eth0"}},
		{"macvlan", map[string]string{"parent": "eth0", "vlan": "5"}, nil, []string{"eth0"}, Attachment{Unsupported: "interfaces on a macvlan network with a VLAN"}},
		{"sriov", map[string]string{"parent": "eth0"}, nil, []string{"eth0"}, Attachment{Unsupported: `interfaces on networks of type "sriov"`}},
		{"unknown", map[string]string{"parent": "eth0"}, nil, []string{"eth0"}, Attachment{Unsupported: `interfaces on networks of type "unknown"`}},
	} {
		n := Network{Name: "net0", Type: tt.kind, Config: tt.config}
		if !slices.Equal(n.CreatedLinks(), tt.created) || !slices.Equal(n.RequiredLinks(), tt.required) || n.Attachment() != tt.attachment {
			t.Errorf("%s %v: creates %v, requires %v, attachment %+v", tt.kind, tt.config, n.CreatedLinks(), n.RequiredLinks(), n.Attachment())
		}
	}
}

func TestEachTypeAgreesWithItsSchema(t *testing.T) {
	for kind, row := range types {
		key := row.traits.MemberKey
		if _, ok := row.keys.Find(key); !ok || !MemberSpecific(kind, key) {
			t.Errorf("%s: %q is not a member-specific key", kind, key)
		}
		if len(row.keys.Sorted()) != len(row.keys) {
			t.Errorf("%s: a key is declared twice", kind)
		}
	}
}

func TestBridgeWarnsAboutKeysThatOtherKeysDisable(t *testing.T) {
	for _, tt := range []struct {
		config map[string]string
		want   string // the key in the warning; "" for none
	}{
		{map[string]string{"ipv4.routes": "10.7.0.0/24"}, ""},
		{map[string]string{"ipv4.routes": "10.7.0.0/24", "ipv4.address": "none"}, "ipv4.routes"},
		{map[string]string{"ipv6.routes": "fd43::/64", "ipv4.address": "none"}, ""},
		{map[string]string{"ipv6.routes": "fd43::/64", "ipv6.address": "none"}, "ipv6.routes"},
		{map[string]string{"ipv4.dhcp.routes": "10.8.0.0/16,10.9.0.5"}, ""},
		{map[string]string{"ipv4.dhcp.routes": "10.8.0.0/16,10.9.0.5", "ipv4.dhcp": "No"}, "ipv4.dhcp.routes"},
		{map[string]string{"ipv6.dhcp.expiry": "2h"}, "ipv6.dhcp.expiry"},
		{map[string]string{"ipv6.dhcp.expiry": "2h", "ipv6.dhcp.stateful": "Yes"}, ""},
	} {
		got := strings.Join(Warnings("bridge", nil, tt.config), "\n")
		if (got == "") != (tt.want == "") || !strings.Contains(got, tt.want) {
			t.Errorf("%v: got %q, want a warning about %q", tt.config, got, tt.want)
		}
	}
}
