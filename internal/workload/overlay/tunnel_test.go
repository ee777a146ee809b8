package overlay

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"testing"

	"incusd/api"
	"incusd/internal/state"
)

// dualStackHost has 192.0.2.1, 10.0.0.1 and 2001:db8::1, and routes to their networks.
type dualStackHost struct{ Host }

func ownPrefixes() []netip.Prefix {
	return []netip.Prefix{netip.MustParsePrefix("192.0.2.1/24"), netip.MustParsePrefix("10.0.0.1/24"), netip.MustParsePrefix("2001:db8::1/64")}
}

func (dualStackHost) UnderlayMTU(address netip.Addr) (int, error) {
	if address.IsLoopback() || slices.ContainsFunc(ownPrefixes(), func(p netip.Prefix) bool { return p.Addr() == address }) {
		return 1400, nil
	}
	return 0, errors.New("no interface")
}

func (dualStackHost) RouteSource(to ...netip.Addr) netip.Addr {
	for _, address := range to {
		for _, p := range ownPrefixes() {
			if p.Contains(address) {
				return p.Addr()
			}
		}
	}
	return netip.Addr{}
}

func testPlanner() *Planner {
	names := map[string]string{"self": "127.0.1.1", "both": "2001:db8::1 192.0.2.1", "mixed": "127.0.1.1 2001:db8::1", "peer": "192.0.2.2 2001:db8::2"}
	return &Planner{
		Host:         dualStackHost{},
		ListensOnAll: func(address string) bool { return strings.HasSuffix(address, ":1") },
		Lookup: func(_ context.Context, host string) (found []netip.Addr, _ error) {
			for text := range strings.FieldsSeq(names[host]) {
				found = append(found, netip.MustParseAddr(text))
			}
			return found, nil
		},
	}
}

// peersOf parses peers such as "peer:8443=192.0.2.2".
func peersOf(text string) (peers []api.OverlayPeer) {
	for field := range strings.FieldsSeq(text) {
		address, tunnel, _ := strings.Cut(field, "=")
		peers = append(peers, api.OverlayPeer{Address: address, Tunnel: tunnel})
	}
	return peers
}

func TestTunnelHasAnAddressThatTheOthersReach(t *testing.T) {
	for _, c := range []struct{ address, reported, peers, want string }{
		{"192.0.2.1:8443", "", "", "192.0.2.1"},
		{"127.0.0.1:8443", "", "127.0.0.2:8443=127.0.0.2", "127.0.0.1"},
		{"both:8443", "", "", "192.0.2.1"},
		{"both:8443", "192.0.2.1", "peer:8443=2001:db8::2", "2001:db8::1"},
		{"self:8443", "127.0.1.1", "", ""},
		{"self:8443", "", "self:8444=", ""},
		{"self:8443", "127.0.1.1", "gone:8443= peer:8443=", "192.0.2.1"},
		{"self:8443", "", "peer:8443=2001:db8::2", "2001:db8::1"},
		{"self:8443", "192.0.2.1", "10.0.0.2:8443=10.0.0.2 peer:8443=192.0.2.2", "192.0.2.1"},
		{"self:8443", "", "gone:8443=", "error"},
		{"mixed:8443", "", "peer:8443=192.0.2.2", "192.0.2.1"},
		{"gone:8443", "", "", "error"},
		{"203.0.113.1:8443", "", "peer:8443=192.0.2.2", "error"},
		{"203.0.113.1:1", "", "peer:8443=192.0.2.2", "203.0.113.1"},
		{"203.0.113.1:1", "203.0.113.1", "peer:8443=192.0.2.2", "error"}, // the address of a VPN that is down
	} {
		tunnel, err := testPlanner().findTunnel(t.Context(), source{address: c.address, reported: state.Tunnel{Address: c.reported}, peers: peersOf(c.peers)})
		if err != nil {
			tunnel.Address = "error"
		} else if tunnel.Address != "" && tunnel.MTU != 1400 {
			t.Errorf("%+v: MTU %d", c, tunnel.MTU)
		}
		if tunnel.Address != c.want {
			t.Errorf("%+v: got %q (%v)", c, tunnel.Address, err)
		}
	}
}

func TestJoinIsRefusedUnlessTheOthersCanUseItsTunnel(t *testing.T) {
	const ipv4 = "a:1=192.0.2.2 b:1=192.0.2.3 "
	for _, c := range []struct{ address, configured, peers, refusal string }{
		{"192.0.2.1:8443", "", ipv4 + "c:1=127.0.1.1 d:1=2001:db8::4", ""},
		{"[2001:db8::1]:8443", "", ipv4 + "d:1=2001:db8::4", "another IP version"},
		{"[2001:db8::1]:8443", "192.0.2.1", ipv4, ""},
		{"192.0.2.1:8443", "2001:db8::1", ipv4, "another IP version"},
		{"192.0.2.1:1", "192.0.2.9", ipv4, "no interface"},
		{"127.0.0.1:8443", "", ipv4, "loopback"},
		{"127.0.0.1:8443", "", "a:1=127.0.0.2", ""},
		{"192.0.2.1:8443", "", "a:1=192.0.2.1 b:1=10.0.0.1", ""},
		{"192.0.2.1:8443", "10.0.0.1", ipv4 + "c:1=10.0.0.1", "Another member has"},
	} {
		err := testPlanner().CheckJoin(t.Context(), api.JoinEntity{Name: "net0", Peers: peersOf(c.peers)}, c.address, c.configured)
		if (err == nil) != (c.refusal == "") || !strings.Contains(fmt.Sprint(err), c.refusal) {
			t.Errorf("%+v: %v", c, err)
		} else if err != nil && !strings.Contains(api.AsError(err).Hint, "key: overlay.address, value: 192.0.2.1}") {
			t.Errorf("%+v: hint %q", c, api.AsError(err).Hint)
		}
	}
}
