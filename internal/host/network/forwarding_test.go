package network

import (
	"net"
	"net/netip"
	"testing"
	"time"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"incusd/internal/testenv/poll"
)

// withoutForwarding gives the test's namespace the IPv6 settings of a new host.
func withoutForwarding(t *testing.T) {
	needNamespace(t)
	for _, s := range [][3]string{{"all", "forwarding", "0"}, {"default", "accept_ra", "1"}} {
		key, before := "net/ipv6/conf/"+s[0]+"/"+s[1], ipv6Setting(s[0], s[1])
		must(t, sysctl(key, s[2]))
		t.Cleanup(func() { must(t, sysctl(key, before)) })
	}
}

// advertise sends a router advertisement from an address on an interface.
func advertise(link netlink.Link, router string) error {
	socket, err := unix.Socket(unix.AF_INET6, unix.SOCK_RAW|unix.SOCK_CLOEXEC, unix.IPPROTO_ICMPV6)
	if err != nil {
		return err
	}
	defer unix.Close(socket)
	for option, value := range map[int]int{unix.IPV6_FREEBIND: 1, unix.IPV6_MULTICAST_HOPS: 255, unix.IPV6_MULTICAST_LOOP: 0} {
		if err := unix.SetsockoptInt(socket, unix.IPPROTO_IPV6, option, value); err != nil {
			return err
		}
	}
	at := func(address string) unix.Sockaddr {
		return &unix.SockaddrInet6{Addr: netip.MustParseAddr(address).As16(), ZoneId: uint32(link.Attrs().Index)}
	}
	if err := unix.Bind(socket, at(router)); err != nil {
		return err
	}
	const advertisement, lifetime = 134, 200
	return unix.Sendto(socket, []byte{0: advertisement, 7: lifetime, 15: 0}, 0, at("ff02::1"))
}

func hasRouter(t *testing.T, router string) bool {
	routes, err := netlink.RouteListFiltered(netlink.FAMILY_V6, &netlink.Route{Gw: net.ParseIP(router)}, netlink.RT_FILTER_GW)
	must(t, err)
	return len(routes) > 0
}

// learnRouter creates an uplink, and waits until the host has the default route that a router advertises there.
func learnRouter(t *testing.T, uplink, router string) {
	t.Helper()
	pair(t, uplink, uplink+"r")
	var far netlink.Link
	for _, name := range []string{uplink, uplink + "r"} {
		link, err := linkByName(name)
		must(t, err)
		must(t, netlink.LinkSetUp(link))
		far = link
	}
	poll.Require(t, time.Minute, "the host learns the router "+router, poll.True(func() bool {
		return advertise(far, router) == nil && hasRouter(t, router)
	}))
}

func TestHostKeepsItsAdvertisedRouteBesideARoutedBridge(t *testing.T) {
	withoutForwarding(t)
	m := newTestManager(t, t.TempDir(), "c1")
	learnRouter(t, "wan0", "fe80::91")
	pair(t, "static0", "static1")
	must(t, sysctl("net/ipv6/conf/static0/accept_ra", "0"))
	pair(t, "proxy0", "proxy1")
	must(t, sysctl("net/ipv6/conf/proxy0/proxy_ndp", "1"))
	create(t, m, bridge("br0", map[string]string{"ipv6.address": "fd42:1::1/64"}))
	if forwarding := ipv6Setting("all", "forwarding"); forwarding != "1" || !hasRouter(t, "fe80::91") {
		t.Errorf("forwarding is %s, and the host has its default route: %t", forwarding, hasRouter(t, "fe80::91"))
	}
	learnRouter(t, "wan1", "fe80::92")

	must(t, sysctl("net/ipv6/conf/wan0/accept_ra", "1")) // as ifup does for "inet6 dhcp"
	far, err := linkByName("wan0r")
	must(t, err)
	poll.Require(t, time.Minute, "the host learns a router after ifup", poll.True(func() bool {
		return advertise(far, "fe80::94") == nil && hasRouter(t, "fe80::94")
	}))
	if got := ipv6Setting("proxy0", "forwarding"); got != "1" {
		t.Errorf("the proxy for neighbors has forwarding=%s", got)
	}

	_, err = m.Plug(t.Context(), NIC{Container: "c1", Device: "eth0", Kind: "p2p", HostName: "direct0"})
	must(t, err)
	defer func() { must(t, m.Unplug(t.Context(), "c1", "")) }()
	for _, link := range []string{"static0", "br0", "direct0"} {
		if got := ipv6Setting(link, "accept_ra"); got != "0" {
			t.Errorf("%s has accept_ra=%s", link, got)
		}
	}
}

func TestOnlyABridgeWithAnUplinkKeepsAcceptingAdvertisements(t *testing.T) {
	withoutForwarding(t)
	m := newTestManager(t, t.TempDir(), "c1")
	add := func(link netlink.Link) netlink.Link {
		must(t, netlink.LinkAdd(link))
		t.Cleanup(func() { must(t, netlink.LinkDel(link)) })
		must(t, netlink.LinkSetUp(link))
		return link
	}
	on := func(bridge, port string) netlink.LinkAttrs {
		master := add(&netlink.Bridge{LinkAttrs: netlink.LinkAttrs{Name: bridge}})
		return netlink.LinkAttrs{Name: port, MasterIndex: master.Attrs().Index}
	}
	add(&netlink.Veth{LinkAttrs: on("inner", "guest0"), PeerName: "guest1"})
	add(&netlink.Veth{LinkAttrs: on("nested", "up0"), PeerName: "router0"})
	router, err := linkByName("router0")
	must(t, err)
	must(t, netlink.LinkSetUp(router))
	poll.Require(t, time.Minute, "the host learns its router", poll.True(func() bool {
		return advertise(router, "fe80::93") == nil && hasRouter(t, "fe80::93")
	}))
	pair(t, "wire0", "wire1")
	wire, err := linkByName("wire0")
	must(t, err)
	card := on("outer", "card0")
	card.ParentIndex = wire.Attrs().Index
	add(&netlink.Macvlan{LinkAttrs: card})

	create(t, m, bridge("br0", map[string]string{"ipv6.address": "fd42:1::1/64"}))
	for link, want := range map[string]string{"inner": "1", "nested": "2", "outer": "2"} {
		if got := ipv6Setting(link, "accept_ra"); got != want {
			t.Errorf("%s has accept_ra=%s, want %s", link, got, want)
		}
	}
}

func TestRouterDoesNotBeginToAcceptAdvertisements(t *testing.T) {
	withoutForwarding(t)
	m := newTestManager(t, t.TempDir(), "c1")
	pair(t, "lan0", "lan1")
	must(t, sysctl("net/ipv6/conf/all/forwarding", "1"))
	create(t, m, bridge("br0", map[string]string{"ipv6.address": "fd42:1::1/64"}))
	if got := ipv6Setting("lan0", "accept_ra") + ipv6Setting("default", "accept_ra"); got != "11" {
		t.Errorf("accept_ra of the interface and of the default has become %s", got)
	}
}

func TestBridgeSkipsDuplicateAddressDetection(t *testing.T) {
	m := newTestManager(t, t.TempDir(), "c1")
	create(t, m, bridge("br0", map[string]string{"ipv6.address": "fd42:1::1/64"}))
	if got := ipv6Setting("br0", "accept_dad"); got != "0" {
		t.Errorf("accept_dad is %s", got)
	}
}
