package network

import (
	"errors"
	"net/netip"
	"slices"
	"testing"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"incusd/api"
)

func TestOnlyFlowsWithAnOutdatedDestinationAreStale(t *testing.T) {
	rule := func(target string, ports ...api.PortRange) DNAT {
		return DNAT{
			Protocol: "udp", Listen: netip.IPv4Unspecified(), ListenPorts: ports,
			Target: netip.MustParseAddr(target), TargetPorts: api.Ports{{First: 100, Last: 100}, {First: 200, Last: 201}},
		}
	}
	stale := staleFlows{
		before: []DNAT{rule("10.0.0.2", api.PortRange{First: 53, Last: 55})},
		after:  []DNAT{rule("10.0.0.3", api.PortRange{First: 54, Last: 56})},
		local:  map[netip.Addr]bool{netip.MustParseAddr("192.0.2.1"): true},
	}
	for _, c := range []struct {
		original, actual string
		want             bool
	}{
		{"192.0.2.1:53", "10.0.0.2:100", true},  // no rule any more
		{"192.0.2.1:54", "10.0.0.2:200", true},  // another target
		{"192.0.2.1:56", "192.0.2.1:56", true},  // older than the rule
		{"192.0.2.1:56", "10.0.0.3:201", false}, // current
		{"192.0.2.1:57", "192.0.2.1:57", false},
		{"192.0.2.9:54", "192.0.2.9:54", false}, // not a local address
	} {
		original, actual := netip.MustParseAddrPort(c.original), netip.MustParseAddrPort(c.actual)
		flow := &netlink.ConntrackFlow{
			Forward: netlink.IPTuple{Protocol: unix.IPPROTO_UDP, DstIP: original.Addr().AsSlice(), DstPort: original.Port()},
			Reverse: netlink.IPTuple{SrcIP: actual.Addr().AsSlice(), SrcPort: actual.Port()},
		}
		if got := stale.MatchConntrackFlow(flow); got != c.want {
			t.Errorf("%s to %s: stale is %t", c.original, c.actual, got)
		}
	}
}

func TestFlowsThatAFormerDefaultTargetBeganAreStale(t *testing.T) {
	listen, former := netip.MustParseAddr("192.0.2.1"), netip.MustParseAddr("10.0.0.2")
	peer, bystander := netip.MustParseAddr("198.51.100.7"), netip.MustParseAddr("10.0.0.9")
	masqueraded := func(protocol uint8, from netip.Addr) *netlink.ConntrackFlow {
		return &netlink.ConntrackFlow{
			Forward: netlink.IPTuple{Protocol: protocol, SrcIP: from.AsSlice(), DstIP: peer.AsSlice()},
			Reverse: netlink.IPTuple{Protocol: protocol, SrcIP: peer.AsSlice(), DstIP: listen.AsSlice()},
		}
	}
	before := []DNAT{{Listen: listen, Target: former}}
	changed := staleFlows{before: before, after: []DNAT{{Listen: listen, Target: former.Next()}}}
	if !changed.MatchConntrackFlow(masqueraded(unix.IPPROTO_GRE, former)) {
		t.Error("the former target keeps its tunnel")
	}
	if changed.MatchConntrackFlow(masqueraded(unix.IPPROTO_TCP, former)) || changed.MatchConntrackFlow(masqueraded(unix.IPPROTO_GRE, bystander)) {
		t.Error("a TCP connection, or the tunnel of another container, is stale")
	}
	if (staleFlows{before: before, after: before}).MatchConntrackFlow(masqueraded(unix.IPPROTO_GRE, former)) {
		t.Error("the tunnel of an unchanged target is stale")
	}
}

func TestTunnelsFollowTheDefaultTarget(t *testing.T) {
	m := newTestManager(t, t.TempDir(), "c1")
	if Firewall() == "none" {
		t.Skip("needs nft")
	}
	create(t, m, bridge("br0", map[string]string{"ipv4.dhcp": "false", "dns.mode": "none"}))
	listen, first, second := netip.MustParseAddr("10.77.0.200"), netip.MustParseAddr("10.77.0.2"), netip.MustParseAddr("10.77.0.3")
	packets := map[uint8][]byte{
		unix.IPPROTO_GRE:  {0, 0, 8, 0, 0, 0, 0, 0},
		unix.IPPROTO_ESP:  {0, 0, 0, 1, 0, 0, 0, 1},
		unix.IPPROTO_ICMP: {8, 0, 0xf7, 0xfe, 0, 1, 0, 0}, // an echo request
	}
	// requireFlowsTo sends a packet of each protocol to the listen address, and checks where conntrack takes it.
	requireFlowsTo := func(want netip.Addr) {
		t.Helper()
		for protocol, packet := range packets {
			fd, err := unix.Socket(unix.AF_INET, unix.SOCK_RAW|unix.SOCK_CLOEXEC, int(protocol))
			must(t, err)
			must(t, errors.Join(unix.Sendto(fd, packet, 0, &unix.SockaddrInet4{Addr: listen.As4()}), unix.Close(fd)))
			flows, err := netlink.ConntrackTableList(netlink.ConntrackTable, unix.AF_INET)
			must(t, err)
			at := slices.IndexFunc(flows, func(f *netlink.ConntrackFlow) bool {
				return f.Forward.Protocol == protocol && f.Forward.DstIP.Equal(listen.AsSlice())
			})
			if at < 0 || !flows[at].Reverse.SrcIP.Equal(want.AsSlice()) {
				t.Errorf("protocol %d does not lead to %s: %v", protocol, want, flows)
			}
		}
	}
	for _, target := range []netip.Addr{first, second} {
		must(t, m.SetDNAT(t.Context(), ForwardOwner+"1", "br0", []DNAT{{Listen: listen, Target: target}}))
		requireFlowsTo(target)
	}
	// Conntrack runs only while some rule needs it.
	must(t, m.SetDNAT(t.Context(), ForwardOwner+"2", "br0", []DNAT{{Listen: listen.Next(), Target: first}}))
	defer func() { must(t, m.SetDNAT(t.Context(), ForwardOwner+"2", "", nil)) }()
	must(t, m.SetDNAT(t.Context(), ForwardOwner+"1", "", nil))
	requireFlowsTo(listen)
}
