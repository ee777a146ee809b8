package network

import (
	"net"
	"net/netip"
	"testing"

	"github.com/vishvananda/netlink"
)

func TestSingleAddressGetsTheSubnetOfItsOnLinkRoute(t *testing.T) {
	route := func(link int, to, gateway string) netlink.Route {
		_, subnet, _ := net.ParseCIDR(to)
		return netlink.Route{LinkIndex: link, Dst: subnet, Gw: net.ParseIP(gateway)}
	}
	routes := []netlink.Route{
		route(1, "::/0", ""), route(1, "fd01::5/128", ""), route(1, "fd01::/64", ""), route(1, "fd02::/64", "fe80::1"), route(2, "fd03::/64", ""),
	}
	for single, want := range map[string]string{"fd01::5/128": "fd01::5/64", "fd02::5/128": "fd02::5/128", "fd03::5/128": "fd03::5/128"} {
		if got := onLinkSubnet(routes, 1, netip.MustParsePrefix(single)); got.String() != want {
			t.Errorf("%s: got %s, want %s", single, got, want)
		}
	}
}
