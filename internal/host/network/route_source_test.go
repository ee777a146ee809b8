package network

import (
	"net/netip"
	"testing"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"
)

func TestRouteSourceIsAnAddressThatLasts(t *testing.T) {
	needNamespace(t)
	link := &netlink.Bridge{LinkAttrs: netlink.LinkAttrs{Name: "lasting0"}}
	must(t, netlink.LinkAdd(link))
	t.Cleanup(func() { must(t, netlink.LinkDel(link)) })
	must(t, netlink.LinkSetUp(link))
	fixed, expiring := parse(t, "2001:db8:77::2/64"), parse(t, "2001:db8:77::dead/64")
	fixed.Flags, expiring.Flags, expiring.ValidLft = unix.IFA_F_NODAD, unix.IFA_F_NODAD, 600
	must(t, netlink.AddrAdd(link, fixed))
	must(t, netlink.AddrAdd(link, expiring))
	must(t, netlink.RouteAdd(&netlink.Route{LinkIndex: link.Index, Dst: parse(t, "2001:db8:78::/64").IPNet, Src: expiring.IP}))

	if got := new(Manager).RouteSource(netip.MustParseAddr("2001:db8:78::1")); got.String() != "2001:db8:77::2" {
		t.Errorf("the source is %s", got)
	}
}
