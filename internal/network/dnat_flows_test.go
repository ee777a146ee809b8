package network

import (
	"net/netip"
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
