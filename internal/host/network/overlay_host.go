package network

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"net/netip"
	"slices"
	"syscall"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"incusd/internal/base/collect"
)

// The gateway's addresses exist on every member, so a remote container's reply to them stays on its own member. The host
// therefore reaches remote containers through a second interface, with the addresses of its own endpoint. That is a veth
// pair: a macvlan would make the bridge promiscuous.

// HostLink returns the name of the interface through which this host reaches an overlay's remote endpoints.
func HostLink(network string) string { return overlayLink("ivh", network) }

// hostPort returns the name of HostLink's peer, which is a port of the bridge.
func hostPort(network string) string { return overlayLink("ivp", network) }

// reconcileHost reconciles the host's interface, its addresses and its routes.
func (o *overlay) reconcileHost(bridge netlink.Link) error {
	o.host, o.own = nil, Endpoint{}
	for _, e := range o.endpoints {
		if o.isOwn(e) {
			o.own = e
		}
	}
	if o.own.HWAddr == "" {
		return nil
	}
	link, err := o.createHostLink()
	if err != nil {
		return err
	}
	if err := joinManagedGroup(link); err != nil {
		return err
	}
	port, err := linkByName(hostPort(o.network.Name))
	if err != nil {
		return err
	}
	if err := errors.Join(configureHostLink(o.network), attachPort(port, bridge), netlink.LinkSetUp(link)); err != nil {
		return err
	}
	addresses := collect.Map(o.own.addresses(), func(address netip.Addr) string { return netip.PrefixFrom(address, address.BitLen()).String() })
	remove := func(link netlink.Link, a netlink.Addr) error { return netlink.AddrDel(link, &a) }
	if err := replaceAddresses(link, addresses, remove); err != nil {
		return err
	}
	o.host = link
	return o.reconcileRoutes()
}

func (e Endpoint) addresses() []netip.Addr {
	var all []netip.Addr
	for _, text := range []string{e.IPv4, e.IPv6} {
		if address, err := netip.ParseAddr(text); err == nil {
			all = append(all, address)
		}
	}
	return all
}

func (o *overlay) createHostLink() (netlink.Link, error) {
	name := HostLink(o.network.Name)
	mac, err := net.ParseMAC(o.own.HWAddr)
	if err != nil {
		return nil, err
	}
	if link, err := find(name); err != nil || link != nil && bytes.Equal(link.Attrs().HardwareAddr, mac) {
		return link, err
	}
	if err := removeLink(name); err != nil {
		return nil, err
	}
	attrs := netlink.NewLinkAttrs()
	attrs.Name = name
	attrs.MTU = o.mtu()
	attrs.HardwareAddr = mac
	if err := netlink.LinkAdd(&netlink.Veth{LinkAttrs: attrs, PeerName: hostPort(o.network.Name), PeerMTU: uint32(attrs.MTU)}); err != nil {
		return nil, fmt.Errorf("create the interface %s: %w", name, err)
	}
	return linkByName(name)
}

// configureHostLink makes the host's two interfaces on the bridge use ARP only for their own addresses. Local containers
// are routed through the bridge, so their packets to the host's address need a loose reverse path filter.
func configureHostLink(n Network) error {
	host, noIPv6 := HostLink(n.Name), "0"
	if address(n, "ipv6.address") == "" {
		noIPv6 = "1"
	}
	for _, s := range [][4]string{
		{"ipv4", n.Name, "arp_ignore", "1"}, {"ipv4", n.Name, "arp_announce", "2"},
		{"ipv4", host, "arp_ignore", "1"}, {"ipv4", host, "arp_announce", "2"}, {"ipv4", host, "rp_filter", "2"},
		{"ipv6", host, "accept_ra", "0"}, {"ipv6", host, "accept_dad", "0"}, {"ipv6", host, "disable_ipv6", noIPv6},
	} {
		if err := sysctl("net/"+s[0]+"/conf/"+s[1]+"/"+s[2], s[3]); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
	}
	return nil
}

// source returns the host's own address with the IP version of to; it is zero if there is none.
func (o *overlay) source(to netip.Addr) netip.Addr {
	text := o.own.IPv6
	if to.Is4() {
		text = o.own.IPv4
	}
	address, _ := netip.ParseAddr(text)
	return address
}

// routesOf returns the addresses of an endpoint that are routed through the host's interface.
func (o *overlay) routesOf(e Endpoint) []netip.Addr {
	if _, remote := o.peers[e.Member]; !remote || o.host == nil {
		return nil
	}
	return slices.DeleteFunc(e.addresses(), func(to netip.Addr) bool { return !o.source(to).IsValid() })
}

func (o *overlay) changeRoute(change func(*netlink.Route) error, to netip.Addr) error {
	route := linkRoute(o.host, &net.IPNet{IP: to.AsSlice(), Mask: net.CIDRMask(to.BitLen(), to.BitLen())})
	route.Src = o.source(to).AsSlice()
	if err := change(route); err != nil && !errors.Is(err, syscall.ESRCH) {
		return fmt.Errorf("update the route to %s: %w", to, err)
	}
	return nil
}

func (o *overlay) reconcileRoutes() error {
	missing := map[netip.Addr]bool{}
	for _, e := range o.endpoints {
		for _, to := range o.routesOf(e) {
			missing[to] = true
		}
	}
	observed, err := listRoutes(o.host)
	if err != nil {
		return err
	}
	for _, r := range observed {
		if r.Protocol != unix.RTPROT_STATIC || r.Dst == nil {
			continue
		}
		if to := toAddr(r.Dst.IP); missing[to] && toAddr(r.Src) == o.source(to) {
			delete(missing, to)
		} else if err := netlink.RouteDel(linkRoute(o.host, r.Dst)); err != nil && !errors.Is(err, syscall.ESRCH) {
			return fmt.Errorf("remove the route to %s: %w", r.Dst, err)
		}
	}
	for to := range missing {
		if err := o.changeRoute(netlink.RouteReplace, to); err != nil {
			return err
		}
	}
	return nil
}
