package network

import (
	"cmp"
	"context"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strings"

	"github.com/vishvananda/netlink"

	"incusd/api"
	"incusd/internal/host/linkcache"
)

// A bridge's subnet becomes a route of its host. If that route is at least as specific as the one to a member or a gateway, it
// captures the traffic: at once, or when the other route is next added behind it. The cluster then cannot undo the change.

// A Peer is an address whose route a bridge must not capture.
type Peer struct {
	Address netip.Addr
	// Role completes "ADDRESS is …", such as "the address of member server2".
	Role string
	// Local is true for this host's own addresses and its gateways. A bridge with external interfaces may share their subnet,
	// because it can lead to the same LAN. It never leads to another member, which has the same bridge address.
	Local bool
}

// A hostRoute is a route of the main table, with one next hop.
type hostRoute struct {
	to      netip.Prefix
	link    string
	gateway netip.Addr // zero for a directly connected subnet
}

// A hostAddress is an address of an interface, with the length of its subnet's prefix.
type hostAddress struct {
	netip.Prefix
	link string
}

// routing is the host's routes, in the kernel's order of preference, and its addresses.
type routing struct {
	routes    []hostRoute
	addresses []hostAddress
}

func prefixOf(n *net.IPNet) netip.Prefix {
	bits, _ := n.Mask.Size()
	return netip.PrefixFrom(toAddr(n.IP), bits)
}

func readRouting(cache *linkcache.Cache) (r routing, err error) {
	links, err := retryDump(cache.List)
	if err != nil {
		return r, err
	}
	names := map[int]string{}
	for _, link := range links {
		names[link.Attrs().Index] = link.Attrs().Name
	}
	routes, err := listRoutes(nil)
	if err != nil {
		return r, err
	}
	for _, route := range routes {
		if route.Dst == nil {
			continue // not an IP route
		}
		if route.LinkIndex != 0 {
			r.routes = append(r.routes, hostRoute{prefixOf(route.Dst), names[route.LinkIndex], toAddr(route.Gw)})
		}
		for _, hop := range route.MultiPath {
			r.routes = append(r.routes, hostRoute{prefixOf(route.Dst), names[hop.LinkIndex], toAddr(hop.Gw)})
		}
	}
	addresses, err := addressesOf(nil)
	for _, a := range addresses {
		r.addresses = append(r.addresses, hostAddress{prefixOf(a.IPNet), names[a.LinkIndex]})
	}
	return r, err
}

// routeTo returns the preferred one of the most specific routes to an address. Without a route, its prefix has -1 bits.
func (r routing) routeTo(address netip.Addr) (best hostRoute) {
	for _, route := range r.routes {
		if route.to.Contains(address) && route.to.Bits() > best.to.Bits() {
			best = route
		}
	}
	return best
}

// withGateways adds the default gateways and those on the way to peers. It omits addresses that no bridge can capture.
func (r routing) withGateways(peers []Peer) []Peer {
	all := slices.Clone(peers)
	for _, route := range r.routes {
		if route.to.Bits() == 0 {
			all = append(all, Peer{route.gateway, "the default gateway", true})
		}
	}
	for _, p := range peers {
		all = append(all, Peer{r.routeTo(p.Address).gateway, "the gateway to " + p.Address.String(), true})
	}
	return slices.DeleteFunc(all, func(p Peer) bool {
		return !p.Address.IsValid() || p.Address.IsLoopback() || p.Address.Is6() && p.Address.IsLinkLocalUnicast()
	})
}

func (r routing) hasAddress(address netip.Addr) bool {
	return slices.ContainsFunc(r.addresses, func(a hostAddress) bool { return a.Addr() == address })
}

func isLinkOf(link string, n Network) bool { return link == n.Name || link == HostLink(n.Name) }

// A claim is a subnet that a key of a network routes to its bridge.
type claim struct {
	key    string
	subnet netip.Prefix
	// address is the bridge's own address; zero for an additional route.
	address netip.Addr
}

func (c claim) String() string {
	if c.address.IsValid() {
		return fmt.Sprintf("%s=%s/%d", c.key, c.address, c.subnet.Bits())
	}
	return fmt.Sprintf("%s=%s", c.key, c.subnet)
}

func claimsOf(n Network) (all []claim) {
	if !TraitsOf(n.Type).OwnsBridge {
		return nil
	}
	for _, family := range []string{"ipv4", "ipv6"} {
		if own, err := netip.ParsePrefix(n.Config[family+".address"]); err == nil {
			all = append(all, claim{family + ".address", own.Masked(), own.Addr()})
		}
		for _, text := range api.ParseList(n.Config[family+".routes"]) {
			if subnet, err := netip.ParsePrefix(text); err == nil && n.Config[family+".address"] != "none" {
				all = append(all, claim{key: family + ".routes", subnet: subnet.Masked()})
			}
		}
	}
	return all
}

// addedClaims returns the claims of next that before lacks. Only these are checked, so an existing network stays editable.
func addedClaims(before, next Network) []claim {
	existing := claimsOf(before)
	return slices.DeleteFunc(claimsOf(next), func(c claim) bool { return slices.Contains(existing, c) })
}

// AddsSubnets reports whether a change of a network routes further subnets to its bridge. before is zero for a new network.
func AddsSubnets(before, next Network) bool { return len(addedClaims(before, next)) > 0 }

// captures reports whether a new claim of n would take over the traffic to a peer.
func (r routing) captures(n Network, c claim, p Peer) bool {
	if p.Address == c.address {
		return !r.hasAddress(c.address) // the bridge has it already, or checkAddress names the interface that does
	}
	present := r.routeTo(p.Address)
	switch {
	case !c.subnet.Contains(p.Address), c.subnet.Bits() < present.to.Bits(), isLinkOf(present.link, n):
		return false
	case slices.Contains(r.addresses, hostAddress{netip.PrefixFrom(c.address, c.subnet.Bits()), n.Name}):
		return false // a returning member has kept its bridge
	case p.Local:
		// Without a connected subnet, the address is translated by a router, or is a gateway with the flag onlink.
		return len(ports(n)) == 0 && present.link != "" && !present.gateway.IsValid()
	}
	return true
}

// A Route is a route of a host's main table to a particular destination.
type Route struct {
	To   netip.Prefix `json:"to"`
	Link string       `json:"link"`
}

func (r Route) String() string { return fmt.Sprintf("%s through the interface %+q", r.To, r.Link) }

// Routes returns this host's routes. It omits default routes, also those that a VPN has split, and rejecting ones.
func Routes() (all []Route, err error) {
	const shortestPrefix = 7 // fc00::/7
	r, err := readRouting(nil)
	for _, route := range r.routes {
		if route.to.Bits() >= shortestPrefix && route.link != "lo" {
			all = append(all, Route{route.to, route.link})
		}
	}
	return all, explain(err)
}

// CapturedRoute returns a route, other than those of before, that would lose traffic to a subnet which next adds.
func CapturedRoute(before, next Network, routes []Route) (Route, bool) {
	for _, c := range addedClaims(before, next) {
		for _, route := range routes {
			if route.To.Bits() <= c.subnet.Bits() && route.To.Overlaps(c.subnet) && !isLinkOf(route.Link, before) {
				return route, true
			}
		}
	}
	return Route{}, false
}

// overlaps describes the subnets of other interfaces that overlap a claim.
func (r routing) overlaps(n Network, c claim) (all []string) {
	for _, a := range r.addresses {
		// An overlay's host link and floating addresses have single addresses, which belong to a subnet by design.
		if !isLinkOf(a.link, n) && !a.IsSingleIP() && a.Addr().IsGlobalUnicast() && c.address.IsValid() && a.Overlaps(c.subnet) {
			all = append(all, fmt.Sprintf("%s of network %q overlaps the subnet %s of the interface %+q", c, n.Name, a.Masked(), a.link))
		}
	}
	return slices.Compact(all)
}

// check is CheckSubnets for a known routing.
func (r routing) check(before, next Network, peers []Peer) (overlaps []string, err error) {
	// A server that has neither other members nor a configured address can undo the change, and Incus accepts it there.
	alone := !slices.ContainsFunc(peers, func(p Peer) bool { return !p.Address.IsLoopback() })
	peers = r.withGateways(peers)
	for _, c := range addedClaims(before, next) {
		for _, p := range peers {
			if !r.captures(next, c, p) {
				continue
			}
			if alone {
				warning := fmt.Sprintf("%s of network %q takes over the route to %s, which is %s", c, next.Name, p.Address, p.Role)
				overlaps = append(overlaps, warning)
				continue
			}
			hint := fmt.Sprintf("choose a subnet that the hosts do not use, or set %s=auto; to put containers on an existing LAN, "+
				"use a macvlan network, or bridge.external_interfaces with %[1]s=none", c.key)
			if !c.address.IsValid() {
				hint = fmt.Sprintf("remove %s from %s, or narrow it", c.subnet, c.key)
			}
			return nil, api.Errorf(api.Conflict, "%s would take over the route to %s, which is %s", c, p.Address, p.Role).
				WithDetail(api.SubnetCaptures).WithHint("%s", hint)
		}
		overlaps = append(overlaps, r.overlaps(next, c)...)
	}
	return overlaps, nil
}

// CheckSubnets fails with api.Conflict if a change of a network would capture the route to a peer or a gateway, unless
// there are no peers but on loopback. Otherwise it describes the new subnets that overlap those of other interfaces. before
// is zero for a new network. It changes nothing.
func CheckSubnets(before, next Network, peers []Peer) (overlaps []string, err error) {
	r, err := readRouting(nil)
	if err != nil {
		return nil, explain(err)
	}
	return r.check(before, next, peers)
}

// checkPeers is CheckSubnets for Config.Peers. It protects a member that was not asked before the change, such as an offline one.
func (m *Manager) checkPeers(ctx context.Context, before, next Network) error {
	if !AddsSubnets(before, next) {
		return nil
	}
	var peers []Peer
	if m.cfg.Peers != nil {
		peers = m.cfg.Peers(ctx)
	}
	_, err := CheckSubnets(before, next, peers)
	return err
}

// checkNICRoutes is checkPeers for the subnets that the host routes to a container.
func (m *Manager) checkNICRoutes(ctx context.Context, n NIC, hostName string) error {
	return m.checkPeers(ctx, Network{}, Network{Name: cmp.Or(n.Parent, hostName), Type: DefaultType, Config: map[string]string{
		"ipv4.routes": strings.Join(routesOf(n.Settings.Routes, true), ","),
		"ipv6.routes": strings.Join(routesOf(n.Settings.Routes, false), ","),
	}})
}

// An Overlap is a conflict between an existing bridge and the rest of its host's routing.
type Overlap struct {
	// Captures is true if the traffic to a peer or a gateway ends on the bridge.
	Captures      bool
	Cause, Remedy string
}

// FindOverlaps returns the conflicts of the networks' bridges on this host.
func (m *Manager) FindOverlaps(networks []Network, peers []Peer) (all []Overlap, err error) {
	r, err := readRouting(&m.linkCache)
	if err != nil {
		return nil, explain(err)
	}
	peers = r.withGateways(peers)
	for _, n := range networks {
		for _, c := range claimsOf(n) {
			all = append(all, r.conflicts(n, c, peers)...)
		}
	}
	return all, nil
}

// conflicts is FindOverlaps for one claim.
func (r routing) conflicts(n Network, c claim, peers []Peer) (all []Overlap) {
	own := hostAddress{netip.PrefixFrom(c.address, c.subnet.Bits()), n.Name}
	release := fmt.Sprintf("ip route delete %s dev %s", c.subnet, n.Name)
	change := fmt.Sprintf("remove %s from the network's %s", c.subnet, c.key)
	if c.address.IsValid() {
		if !slices.Contains(r.addresses, own) {
			return nil
		}
		release = fmt.Sprintf("ip address delete %s dev %s", own.Prefix, n.Name)
		change = fmt.Sprintf("choose another subnet: incus network set %s %s=auto", n.Name, c.key)
	}
	for _, p := range peers {
		route := r.routeTo(p.Address)
		isRouted := route.to == c.subnet && route.link == n.Name && !r.hasAddress(p.Address)
		// Members that share a host may listen on a bridge's address, and a witness may be attached to a bridge.
		isGateway := slices.ContainsFunc(r.routes, func(other hostRoute) bool { return other.gateway == p.Address })
		if p.Address == c.address && isGateway || isRouted && !isNeighbor(n.Name, p.Address) {
			return []Overlap{{
				Captures: true,
				Cause:    fmt.Sprintf("%s of network %q has taken over the route to %s, which is %s", c, n.Name, p.Address, p.Role),
				Remedy:   fmt.Sprintf("run `%s` on each member that has lost its route; then %s", release, change),
			}}
		}
	}
	if len(ports(n)) > 0 { // the bridge is meant to share a LAN
		return nil
	}
	for _, overlap := range r.overlaps(n, c) {
		all = append(all, Overlap{Cause: overlap + ", so the host reaches the common addresses on only one of them", Remedy: change})
	}
	return all
}

// isNeighbor reports whether a host with the address has answered on an interface.
func isNeighbor(name string, address netip.Addr) bool {
	link, err := find(name)
	if err != nil || link == nil {
		return false
	}
	neighbors, _ := retryDump(func() ([]netlink.Neigh, error) { return netlink.NeighList(link.Attrs().Index, netlink.FAMILY_ALL) })
	return slices.ContainsFunc(neighbors, func(n netlink.Neigh) bool {
		return toAddr(n.IP) == address && n.State&(netlink.NUD_INCOMPLETE|netlink.NUD_FAILED) == 0 && len(n.HardwareAddr) > 0
	})
}
