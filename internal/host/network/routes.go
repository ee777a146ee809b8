package network

import (
	"errors"
	"fmt"
	"net"
	"slices"
	"syscall"

	"github.com/vishvananda/netlink"

	"incusd/api"
)

// routeMetric identifies the routes of a bridge's ipv4.routes and ipv6.routes. NICs and administrators add routes to
// the same bridge, possibly for the same subnets, and those must stay.
const routeMetric = 1066

// routedSubnets returns the additional subnets of a bridge, for the families in which it has an address.
func routedSubnets(n Network) []string {
	var subnets []string
	for _, family := range []string{"ipv4", "ipv6"} {
		if address(n, family+".address") != "" {
			subnets = append(subnets, api.ParseList(n.Config[family+".routes"])...)
		}
	}
	return subnets
}

// listRoutes returns the routes of the main table through an interface, or through all if link is nil.
func listRoutes(link netlink.Link) ([]netlink.Route, error) {
	return retryDump(func() ([]netlink.Route, error) { return netlink.RouteList(link, netlink.FAMILY_ALL) })
}

// checkRoutes fails with api.Conflict if the host routes one of the subnets through another interface than the bridge.
func checkRoutes(bridge string, subnets ...string) error {
	if len(subnets) == 0 {
		return nil
	}
	link, err := find(bridge)
	if err != nil {
		return err
	}
	routes, err := listRoutes(nil)
	for _, r := range routes {
		if slices.Contains(subnets, r.Dst.String()) && (link == nil || r.LinkIndex != link.Attrs().Index) {
			return api.Errorf(api.Conflict, "The host already routes %s through an interface other than %q", r.Dst, bridge).
				WithHint("delete that route, or remove the subnet from the network's ipv4.routes or ipv6.routes")
		}
	}
	return err
}

// setRoutes reconciles the routes of a bridge's additional subnets. It skips conflicting ones, which Start reports.
func setRoutes(link netlink.Link, n Network) error {
	desired := routedSubnets(n)
	observed, err := listRoutes(link)
	if err != nil {
		return err
	}
	for _, r := range observed {
		if r.Priority != routeMetric || slices.Contains(desired, r.Dst.String()) {
			continue
		}
		if err := netlink.RouteDel(bridgeRoute(link, r.Dst)); err != nil && !errors.Is(err, syscall.ESRCH) {
			return fmt.Errorf("remove the route to %s: %w", r.Dst, err)
		}
	}
	for _, subnet := range desired {
		_, to, err := net.ParseCIDR(subnet)
		if err != nil {
			continue // an earlier version stored the value without validating it
		}
		if err = checkRoutes(n.Name, subnet); err == nil {
			err = addRoute(bridgeRoute(link, to))
		}
		if err != nil && !errors.Is(err, api.Conflict) {
			return fmt.Errorf("add the route to %s: %w", subnet, err)
		}
	}
	return nil
}

// bridgeRoute has another protocol than a NIC's route, because the deletion of that one matches any metric.
func bridgeRoute(link netlink.Link, to *net.IPNet) *netlink.Route {
	route := linkRoute(link, to)
	route.Protocol, route.Priority = syscall.RTPROT_BOOT, routeMetric
	return route
}

// linkRoute returns a route to a subnet that is directly reachable on an interface.
func linkRoute(link netlink.Link, to *net.IPNet) *netlink.Route {
	route := &netlink.Route{LinkIndex: link.Attrs().Index, Dst: to, Protocol: syscall.RTPROT_STATIC}
	if to.IP.To4() != nil {
		route.Scope = netlink.SCOPE_LINK
	}
	return route
}

// deleteAddress removes an address of a bridge. The kernel drops the routes of NICs with the last IPv4 address, so they
// are added again.
func deleteAddress(link netlink.Link, a netlink.Addr) error {
	routes, err := listRoutes(link)
	if err != nil {
		return err
	}
	// Another member on this host may have removed it meanwhile.
	if err := netlink.AddrDel(link, &a); err != nil && !errors.Is(err, syscall.EADDRNOTAVAIL) {
		return err
	}
	for _, r := range routes {
		if r.Protocol == syscall.RTPROT_STATIC && r.Scope == netlink.SCOPE_LINK && r.Priority == 0 {
			err = errors.Join(err, addRoute(linkRoute(link, r.Dst)))
		}
	}
	return err
}
