package network

import (
	"context"
	"errors"
	"net/netip"
	"os/exec"
	"strings"
	"testing"

	"incusd/api"
)

func TestSubnetsThatCaptureARouteAreRefused(t *testing.T) {
	prefix, addr := netip.MustParsePrefix, netip.MustParseAddr
	host := routing{
		routes: []hostRoute{
			{prefix("0.0.0.0/0"), "eth0", addr("192.0.2.1")}, {prefix("::/0"), "eth0", addr("fe80::1")},
			{to: prefix("192.0.2.0/24"), link: "eth0"}, {to: prefix("2001:db8::/64"), link: "eth0"},
			{to: prefix("172.16.0.0/24"), link: "eth1"}, {prefix("172.20.0.0/16"), "eth1", addr("172.16.0.1")},
			{to: prefix("10.1.0.0/24"), link: "other"}, {to: prefix("10.2.0.0/24"), link: "br0"},
		},
		addresses: []hostAddress{
			{prefix("192.0.2.101/24"), "eth0"}, {prefix("2001:db8::101/64"), "eth0"}, {prefix("172.16.0.2/24"), "eth1"},
			{prefix("10.1.0.1/24"), "other"}, {prefix("10.2.0.1/24"), "br0"}, {prefix("10.3.0.9/32"), "eth0"},
		},
	}
	var members []Peer
	for _, address := range []string{"192.0.2.102", "2001:db8::102", "198.51.100.7", "172.20.0.5", "10.2.0.50", "127.0.0.1"} {
		members = append(members, Peer{Address: addr(address), Role: "a member"})
	}
	distant := Peer{Address: addr("100.64.0.1"), Role: "a member"}
	const external = " bridge.external_interfaces=eth2"
	for _, tt := range []struct {
		config           string
		peers            []Peer
		refusal, overlap string
	}{
		{"ipv4.address=10.9.0.1/24", members, "", ""},
		{"ipv4.address=192.0.2.200/24", members, "192.0.2.102, which is a member", ""},
		{"ipv4.address=192.0.2.97/28" + external, members, "192.0.2.102", ""},
		{"ipv4.address=192.0.2.102/8", members, "192.0.2.102", ""},
		{"ipv4.address=198.51.0.1/16", members, "198.51.100.7", ""},
		{"ipv4.address=172.16.0.9/24", members, "the gateway to 172.20.0.5", ""},
		{"ipv6.address=2001:db8::1/64", members, "2001:db8::102", ""},
		{"ipv4.address=10.9.0.1/24 ipv4.routes=10.8.0.0/24,192.0.2.96/28", members, "ipv4.routes=192.0.2.96/28", ""},
		{"ipv4.address=none ipv4.routes=192.0.2.96/28" + external, members, "", ""},
		{"ipv4.address=192.0.0.1/16", members, "", `192.0.2.0/24 of the interface "eth0"`},
		{"ipv4.address=192.0.2.225/28", members, "", `"eth0"`},
		{"ipv4.address=10.1.0.2/24", members, "", `"other"`},
		{"ipv4.address=10.2.0.2/24", members, "", ""}, // the member is attached to this bridge
		{"ipv4.address=10.3.0.1/24", members, "", ""},
		{"ipv4.address=192.0.2.1/24", []Peer{distant}, "the default gateway", ""},
		{"ipv4.address=192.0.2.200/24", []Peer{distant}, "the default gateway", ""},
		{"ipv4.address=192.0.2.1/24" + external, []Peer{distant}, "the default gateway", ""},
		{"ipv4.address=192.0.2.200/24" + external, []Peer{distant}, "", `"eth0"`},
		{"ipv4.address=192.0.2.1/24", nil, "", "the default gateway"},
		{"ipv4.address=172.16.0.9/24", []Peer{{addr("172.16.0.2"), "this server", true}}, "this server", ""},
		{"ipv4.address=203.0.113.1/24", []Peer{{addr("203.0.113.9"), "this server, behind NAT", true}}, "", ""},
	} {
		n := Network{Name: "br0", Type: "bridge", Config: map[string]string{}}
		for pair := range strings.FieldsSeq(tt.config) {
			key, value, _ := strings.Cut(pair, "=")
			n.Config[key] = value
		}
		overlaps, err := host.check(Network{}, n, tt.peers)
		if (err == nil) != (tt.refusal == "") || err != nil && !strings.Contains(err.Error(), tt.refusal) {
			t.Errorf("%s: %v, want %q", tt.config, err, tt.refusal)
		}
		if got := strings.Join(overlaps, "\n"); (got == "") != (tt.overlap == "") || !strings.Contains(got, tt.overlap) {
			t.Errorf("%s: overlaps %q, want %q", tt.config, got, tt.overlap)
		}
		if overlaps, err := host.check(n, n, tt.peers); err != nil || len(overlaps) > 0 {
			t.Errorf("%s, unchanged: %q, %v", tt.config, overlaps, err)
		}
	}
}

func TestExistingBridgeOnTheGatewaysSubnetStartsAndIsReported(t *testing.T) {
	m := newTestManager(t, t.TempDir(), "cluster")
	m.cfg.Peers = func(context.Context) []Peer { return []Peer{{Address: netip.MustParseAddr("100.64.0.1")}} }
	ip := func(script string) {
		t.Helper()
		if out, err := exec.Command("sh", "-ec", script).CombinedOutput(); err != nil {
			t.Fatalf("%s: %v\n%s", script, err, out)
		}
	}
	ip("ip link add lan0 type veth peer name lan1; ip link set lan0 up; ip link set lan1 up; ip address add 10.66.0.2/24 dev lan0")
	t.Cleanup(func() { ip("ip link delete lan0") })
	ip("ip route add default via 10.66.0.1")
	n := bridge("lanbr", map[string]string{"ipv4.address": "10.66.0.200/24", "ipv4.nat": "false", "ipv4.dhcp": "false"})
	if err := m.Create(t.Context(), n); !errors.Is(err, api.Conflict) {
		t.Fatalf("create: %v", err)
	}

	if err := m.checkNICRoutes(t.Context(), NIC{Settings: Settings{Routes: []string{"10.66.0.0/28"}}}, "veth0"); !errors.Is(err, api.Conflict) {
		t.Errorf("a NIC's route: %v", err)
	}

	defer func() { must(t, m.Delete(t.Context(), n)) }()
	if err := m.Start(t.Context(), n); err != nil && !errors.As(err, new(DegradedError)) {
		t.Fatal(err)
	}
	edited := bridge("lanbr", n.Config)
	edited.Config["user.note"] = "kept"
	must(t, m.Update(t.Context(), n, edited))
	requireOverlap := func(captures bool) {
		t.Helper()
		found, err := m.FindOverlaps([]Network{n}, []Peer{{Address: netip.MustParseAddr("10.66.0.3")}})
		if err != nil || len(found) != 1 || found[0].Captures != captures {
			t.Fatalf("%+v, %v", found, err)
		}
	}
	requireOverlap(false)
	ip("ip link set lan0 down; ip link set lan0 up")
	requireOverlap(true)
}
