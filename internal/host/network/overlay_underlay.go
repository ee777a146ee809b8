package network

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"net"
	"net/netip"
	"slices"
	"strconv"
	"syscall"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"incusd/api"
	"incusd/internal/shared/hostaddr"
)

// An underlay is the path between this member and the others.
type underlay struct {
	// address is this host's end of the tunnel; behind NAT it differs from the published one. It is zero if the member needs
	// no tunnel: it is standalone, or shares its network namespace, and so its bridge, with all other members.
	address netip.Addr
	// peers holds the other members' tunnel addresses, by ID.
	peers map[string]netip.Addr
	// sources holds the peers' sorted addresses by the interface on which their packets may arrive.
	sources map[string][]netip.Addr
}

// findUnderlay looks up the routes to the other members. It leaves out those whose address cannot be used from here, so
// that they do not affect the others. The result is usable even with an error.
func (o *overlay) findUnderlay() (u underlay, problem error) {
	own := o.cluster.Tunnels[o.cluster.Member]
	u = underlay{peers: map[string]netip.Addr{}, sources: map[string][]netip.Addr{}}
	// If the address is missing for a moment, the routes still name the interfaces.
	ownLink, _ := linkWithAddress(own)
	names := linkNames{}
	var local, otherVersion, usable []netip.Addr
	for _, member := range slices.Sorted(maps.Keys(o.cluster.Tunnels)) {
		address := o.cluster.Tunnels[member]
		if member == o.cluster.Member {
			continue
		}
		links, isLocal := names.linksTo(address)
		switch {
		case isLocal:
			local = append(local, address)
			continue
		case own.IsValid() && !own.IsLoopback() && address.Is4() != own.Is4():
			otherVersion = append(otherVersion, address)
			continue
		case ownLink != nil:
			links = append(links, ownLink.Attrs().Name)
		}
		u.peers[member] = address
		usable = append(usable, address)
		for _, name := range slices.Compact(slices.Sorted(slices.Values(links))) {
			if name != "lo" && name != o.network.Name {
				u.sources[name] = append(u.sources[name], address)
			}
		}
	}
	switch {
	case own.IsLoopback() && len(usable) > 0:
		return u, api.Errorf(api.ConfigInvalid, "The tunnel address %s is a loopback address; set the member's overlay.address", own)
	case !own.IsValid(), own.IsLoopback(), len(local) > 0 && len(usable)+len(otherVersion) == 0:
		return u, nil
	}
	u.address = own
	if ownLink == nil && o.cluster.Translated {
		u.address = cmp.Or(o.m.RouteSource(append(usable, own)...), own)
	}
	// A member with a loopback address, or with the less common IP version, reports that itself.
	if len(otherVersion) > len(usable) {
		return u, api.Errorf(api.ConfigInvalid,
			"The tunnel addresses %s and %s have different IP versions; set overlay.address for one of the members",
			own, otherVersion[0])
	}
	local = slices.DeleteFunc(local, netip.Addr.IsLoopback)
	if len(local) > 0 {
		return u, api.Errorf(api.ConfigInvalid,
			"Another member's tunnel address %s also belongs to this host; set that member's overlay.address", local[0])
	}
	return u, nil
}

// RouteSource returns the address from which this host sends to the first of the addresses that it has a route to; the
// zero value if there is none.
func (*Manager) RouteSource(to ...netip.Addr) netip.Addr {
	for _, address := range to {
		routes, _ := netlink.RouteGet(address.AsSlice()) // an error means that there is no route
		if len(routes) > 0 && toAddr(routes[0].Src).IsGlobalUnicast() {
			return lasting(toAddr(routes[0].Src))
		}
	}
	return netip.Addr{}
}

// lasting replaces a temporary IPv6 address, which the kernel prefers as a source, and which a tunnel would outlive.
func lasting(source netip.Addr) netip.Addr {
	if source.Is4() {
		return source
	}
	return hostaddr.Read().Replace(source)
}

// linkNames caches the names of interfaces by their index, since the routes to many members lead through few of them.
type linkNames map[int]string

// linksTo returns the interfaces of the route to an address, if there is one, and whether the address is this host's.
func (known linkNames) linksTo(address netip.Addr) (names []string, local bool) {
	routes, _ := netlink.RouteGetWithOptions(address.AsSlice(), &netlink.RouteGetOptions{FIBMatch: true})
	for _, r := range routes {
		local = local || r.Type == unix.RTN_LOCAL
		indexes := []int{r.LinkIndex}
		for _, hop := range r.MultiPath {
			indexes = append(indexes, hop.LinkIndex)
		}
		for _, index := range indexes {
			if known[index] == "" {
				link, err := netlink.LinkByIndex(index)
				if err != nil {
					continue
				}
				known[index] = link.Attrs().Name
			}
			names = append(names, known[index])
		}
	}
	return names, local || address.IsLoopback()
}

// linkWithAddress returns the interface that has an address, or nil.
func linkWithAddress(address netip.Addr) (netlink.Link, error) {
	all, err := addressesOf(nil)
	for _, a := range all {
		if toAddr(a.IP) == address {
			return netlink.LinkByIndex(a.LinkIndex)
		}
	}
	return nil, err
}

// UnderlayMTU returns the MTU of the interface that has a tunnel address; 0 if that is the loopback interface. It fails with
// api.ConfigInvalid if this host lacks the address.
func (m *Manager) UnderlayMTU(address netip.Addr) (int, error) {
	if address.IsLoopback() {
		return 0, nil
	}
	link, err := linkWithAddress(address)
	switch {
	case err != nil:
		return 0, err
	case link == nil:
		return 0, api.Errorf(api.ConfigInvalid, "No interface of this host has the tunnel address %s", address).
			WithHint("set the member's overlay.address to one of its addresses")
	case link.Attrs().Flags&net.FlagLoopback != 0:
		return 0, nil
	}
	return link.Attrs().MTU, nil
}

// checkOverlay rejects a change to an overlay that this host cannot run.
func (m *Manager) checkOverlay(before, next Network) error {
	if !isOverlay(next) {
		return nil
	}
	changed := func(key string) bool { return !isOverlay(before) || before.Config[key] != next.Config[key] }
	if address, err := netip.ParseAddr(next.Config["overlay.address"]); err == nil && changed("overlay.address") {
		if _, err := m.UnderlayMTU(address); err != nil {
			return err
		}
	}
	if !changed("overlay.port") {
		return nil
	}
	if Firewall() == "none" {
		return errNoFirewall()
	}
	attrs := netlink.NewLinkAttrs()
	attrs.Name = m.draftName(next)
	switch err := netlink.LinkAdd(&netlink.Vxlan{LinkAttrs: attrs}); {
	case errors.Is(err, syscall.EOPNOTSUPP):
		return api.Errorf(api.DriverUnavailable, "The kernel does not support VXLAN").WithHint("install or load the module vxlan")
	case errors.Is(err, syscall.EPERM):
		return fmt.Errorf("create a VXLAN interface: %w", err)
	}
	if err := m.removeDraft(next); err != nil {
		return err
	}
	port, err := strconv.Atoi(next.Config["overlay.port"])
	if err != nil {
		port = api.DefaultOverlayPort
	}
	if m.firewall.proxiesUDP(uint16(port)) {
		return errPortInUse(port)
	}
	return checkTunnelPort(port)
}

// checkTunnelPort rejects a UDP port that a program has bound. VXLAN interfaces share theirs.
func checkTunnelPort(port int) error {
	// SO_REUSEADDR is not set, so members that share the namespace can collide with each other's probe.
	for range bindAttempts {
		conn, err := net.ListenPacket("udp", fmt.Sprintf(":%d", port))
		if err == nil {
			return conn.Close()
		} else if !errors.Is(err, syscall.EADDRINUSE) {
			return err
		}
		links, err := retryDump(netlink.LinkList)
		if err != nil || slices.ContainsFunc(links, func(link netlink.Link) bool {
			v, ok := link.(*netlink.Vxlan)
			return ok && v.Port == port && !v.FlowBased && !v.GBP
		}) {
			return err
		}
	}
	return errPortInUse(port)
}

func errPortInUse(port int) error {
	return api.Errorf(api.Conflict, "UDP port %d is in use on this host", port).WithHint("choose another one with overlay.port")
}

// validateOverlay rejects the keys that cannot be combined with bridge.mode=overlay.
func validateOverlay(config map[string]string) error {
	switch {
	case config["bridge.mode"] != "overlay":
	case config["bridge.external_interfaces"] != "":
		return api.Errorf(api.ConfigInvalid, "An overlay network cannot have bridge.external_interfaces").
			WithHint("they could form a loop with the tunnels; unset the key on every member")
	case config["dns.mode"] == "dynamic":
		return api.Errorf(api.ConfigInvalid, "An overlay network cannot have dns.mode=dynamic").
			WithHint("its DNS records are the instances' names; use managed or none")
	}
	return nil
}
