package forwards

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math"
	"net"
	"net/netip"
	"os"
	"slices"
	"strings"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"incusd/internal/base/collect"
	"incusd/internal/host/network"
)

// forever is the infinite lifetime of an address, or 68 years where an int has 32 bits. Package netlink omits both lifetimes
// unless one is positive.
const forever = min(math.MaxUint32, math.MaxInt)

var errNoRoute = errors.New("the host has no route to it")

// linkIndexes returns the index of the interface of each address of the host.
func linkIndexes() (map[netip.Addr]int, error) {
	all, err := netlink.AddrList(nil, netlink.FAMILY_ALL)
	for try := 0; errors.Is(err, netlink.ErrDumpInterrupted) && try < 10; try++ {
		all, err = netlink.AddrList(nil, netlink.FAMILY_ALL)
	}
	if err != nil {
		return nil, fmt.Errorf("list the host's addresses: %w", err)
	}
	indexes := map[netip.Addr]int{}
	for _, found := range slices.Backward(all) { // the first interface counts
		a, _ := netip.AddrFromSlice(found.IP)
		indexes[a.Unmap()] = found.LinkIndex
	}
	return indexes, nil
}

// linkWith returns the interface that has an address; nil if none has.
func linkWith(a netip.Addr) (netlink.Link, error) {
	indexes, err := linkIndexes()
	if index, ok := indexes[a.Unmap().WithZone("")]; ok {
		return netlink.LinkByIndex(index)
	}
	return nil, err
}

// Addresses returns the addresses of the host's interfaces.
func (Kernel) Addresses() (map[netip.Addr]bool, error) {
	indexes, err := linkIndexes()
	return collect.Set(slices.Collect(maps.Keys(indexes))), err
}

// WatchAddresses reports each address that is deleted from an interface, until ctx ends or events are lost. It omits an address
// whose lifetime has ended, because that is how a lease's expiry withdraws a floating address.
func (Kernel) WatchAddresses(ctx context.Context, deleted func(a netip.Addr, link int)) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	updates := make(chan netlink.AddrUpdate)
	if err := netlink.AddrSubscribe(updates, ctx.Done()); err != nil {
		return fmt.Errorf("subscribe to the host's addresses: %w", err)
	}
	for update := range updates {
		if !update.NewAddr && uint32(update.ValidLft) > 1 { // the kernel's timer may be a fraction of a second early
			a, _ := netip.AddrFromSlice(update.LinkAddress.IP)
			deleted(a.Unmap(), update.LinkIndex)
		}
	}
	return nil
}

// routeTo returns the interface of the route to an address, and whether the address is on-link; nil without a route.
func routeTo(a netip.Addr) (link netlink.Link, onLink bool) {
	routes, err := netlink.RouteGet(a.AsSlice())
	if err != nil || len(routes) == 0 {
		return nil, false
	}
	if link, err = netlink.LinkByIndex(routes[0].LinkIndex); err != nil {
		return nil, false
	}
	return link, routes[0].Gw == nil && routes[0].Via == nil
}

// hostAddress returns a floating address in the form in which the host never selects it as a source address.
func hostAddress(a netip.Addr) *netlink.Addr {
	address := &netlink.Addr{IPNet: &net.IPNet{IP: a.AsSlice(), Mask: net.CIDRMask(a.BitLen(), a.BitLen())}}
	if a.Is6() {
		// Duplicate address detection would fail while the previous holder is still withdrawing the address.
		address.Flags, address.PreferedLft, address.ValidLft = unix.IFA_F_NODAD|unix.IFA_F_NOPREFIXROUTE, 0, forever
	}
	return address
}

// AddAddress adds a floating address to the interface of its route or, without a route, to that with the address own. It
// returns the name of that interface.
//
// formerLink is the index of the interface from which another program has deleted the address, or 0. That interface precedes
// a route through a gateway, because its own address and route may be missing until DHCP has answered.
func (Kernel) AddAddress(a, own netip.Addr, formerLink int) (name string, err error) {
	link, onLink := routeTo(a)
	if !onLink && formerLink != 0 {
		if former, err := netlink.LinkByIndex(formerLink); err == nil && former.Attrs().MasterIndex == 0 {
			link = former
		}
	}
	if link == nil && own.IsValid() {
		link, err = linkWith(own)
	}
	switch {
	case err != nil:
		return "", err
	case link == nil:
		return "", errNoRoute
	}
	return link.Attrs().Name, netlink.AddrReplace(link, hostAddress(a))
}

// Deprecate keeps the host from selecting floating IPv6 addresses as a source. Releases up to 0.4.0 added them as preferred ones.
func (Kernel) Deprecate(floating []netip.Addr) error {
	if !slices.ContainsFunc(floating, netip.Addr.Is6) {
		return nil
	}
	all, err := netlink.AddrList(nil, netlink.FAMILY_V6)
	if err != nil && !errors.Is(err, netlink.ErrDumpInterrupted) { // the next refresh finds the others
		return fmt.Errorf("list the host's addresses: %w", err)
	}
	for _, found := range all {
		a, _ := netip.AddrFromSlice(found.IP)
		if ones, bits := found.Mask.Size(); found.PreferedLft == 0 || ones != bits || !slices.Contains(floating, a) {
			continue
		}
		address := hostAddress(a)
		address.LinkIndex = found.LinkIndex
		if err := netlink.AddrReplace(nil, address); err != nil {
			return fmt.Errorf("deprecate the floating address %s: %w", a, err)
		}
	}
	return nil
}

// RemoveAddress removes a floating address, if the host has it.
func (Kernel) RemoveAddress(a netip.Addr) error {
	link, err := linkWith(a)
	if err == nil && link != nil {
		err = netlink.AddrDel(link, hostAddress(a))
	}
	if err != nil && !errors.Is(err, unix.EADDRNOTAVAIL) { // with another prefix length it belongs to another program
		return fmt.Errorf("remove the floating address %s: %w", a, err)
	}
	return nil
}

// NeighborAt returns the MAC address of the host that answers for an on-link address; nil if there is none. An answer for
// any other address would be a router's proxy ARP.
func (Kernel) NeighborAt(ctx context.Context, a netip.Addr) net.HardwareAddr {
	link, onLink := routeTo(a)
	if !onLink {
		return nil
	}
	return network.Resolve(ctx, link.Attrs().Index, a)
}

// IsAnswered reports whether a host answers for an address on the interface to which AddAddress would add it.
func (Kernel) IsAnswered(ctx context.Context, a netip.Addr) bool {
	const attempts = 3 // each sends a single packet
	link, _ := routeTo(a)
	for n := 0; link != nil && n < attempts; n++ {
		if network.Resolve(ctx, link.Attrs().Index, a) != nil {
			return true
		}
	}
	return false
}

// InSubnet reports whether an address is in the subnet of another address of the host, or on its LAN by a route.
func (Kernel) InSubnet(a netip.Addr) bool {
	if link, onLink := routeTo(a); onLink && link.Attrs().Flags&net.FlagBroadcast != 0 {
		return true
	}
	all, _ := netlink.AddrList(nil, netlink.FAMILY_ALL) // without a list, no subnet is known
	return slices.ContainsFunc(all, func(own netlink.Addr) bool { return own.Contains(a.AsSlice()) && !own.IP.Equal(a.AsSlice()) })
}

// EnableHairpin lets a port of one of the bridges receive its own frames. That is necessary only with br_netfilter, which
// bridges a translated packet instead of routing it. A missing port is ignored.
func (Kernel) EnableHairpin(port string, bridges []string) error {
	if !slices.ContainsFunc([]string{"iptables", "ip6tables"}, func(family string) bool {
		value, _ := os.ReadFile("/proc/sys/net/bridge/bridge-nf-call-" + family) // missing without the module
		return strings.TrimSpace(string(value)) == "1"
	}) {
		return nil
	}
	link, err := netlink.LinkByName(port)
	if err != nil || link.Attrs().MasterIndex == 0 {
		return nil
	}
	if bridge, err := netlink.LinkByIndex(link.Attrs().MasterIndex); err != nil || !slices.Contains(bridges, bridge.Attrs().Name) {
		return nil
	}
	if err := netlink.LinkSetHairpin(link, true); err != nil && !errors.Is(err, unix.ENODEV) {
		return fmt.Errorf("set hairpin mode of %s: %w", port, err)
	}
	return nil
}
