package network

import (
	"context"
	"net"
	"net/netip"
	"slices"
	"strings"
	"time"

	"github.com/vishvananda/netlink"

	"incusd/internal/base/wait"
)

// resolveTimeout is how long a neighbor may take to answer.
const resolveTimeout = 200 * time.Millisecond

// Resolve has the kernel send an ARP request or a neighbor solicitation on the interface with that index, bypassing its
// cache. It returns the MAC address that answers; nil if none does within resolveTimeout.
func Resolve(ctx context.Context, index int, a netip.Addr) net.HardwareAddr {
	return resolveAll(ctx, index, []netip.Addr{a})[a]
}

// Unanswered returns the addresses that neither a bridge nor any of its neighbors answers for. It returns none if ctx ends first.
func Unanswered(ctx context.Context, bridge string, addresses []netip.Addr) []netip.Addr {
	link, err := find(bridge)
	if err != nil {
		return nil
	} else if link == nil {
		return addresses
	}
	own := ipsOf(link)
	addresses = slices.DeleteFunc(slices.Clone(addresses), func(a netip.Addr) bool { return slices.Contains(own, a) })
	answers := resolveAll(ctx, link.Attrs().Index, addresses)
	return slices.DeleteFunc(addresses, func(a netip.Addr) bool { return answers[a] != nil || ctx.Err() != nil })
}

// ipsOf returns the addresses of an interface, without prefix lengths; none if they cannot be listed.
func ipsOf(link netlink.Link) (all []netip.Addr) {
	addresses, _ := addressesOf(link)
	for _, a := range addresses {
		if ip := toAddr(a.IP); ip.IsValid() {
			all = append(all, ip)
		}
	}
	return all
}

// resolveAll is Resolve for several addresses at once. Its result may also have other neighbors.
func resolveAll(ctx context.Context, index int, addresses []netip.Addr) map[netip.Addr]net.HardwareAddr {
	answers := map[netip.Addr]net.HardwareAddr{}
	// collect adds the neighbors in a state to answers, and removes them from the addresses that are awaited.
	awaited := slices.Clone(addresses)
	collect := func(state int) {
		all, _ := netlink.NeighList(index, netlink.FAMILY_ALL) // an incomplete list counts as no answer
		for _, n := range all {
			if a, ok := netip.AddrFromSlice(n.IP); ok && n.State&state != 0 {
				answers[a.Unmap()] = n.HardwareAddr
			}
		}
		awaited = slices.DeleteFunc(awaited, func(a netip.Addr) bool { return answers[a] != nil })
	}
	collect(netlink.NUD_PERMANENT)
	for _, a := range awaited {
		entry := netlink.Neigh{LinkIndex: index, Family: netlink.FAMILY_V6, IP: a.AsSlice()}
		if a.Is4() {
			entry.Family = netlink.FAMILY_V4
		}
		_ = netlink.NeighDel(&entry) // there may be none
		entry.Flags = netlink.NTF_USE
		_ = netlink.NeighSet(&entry) // a failure counts as no answer
	}
	const polls = 10
	for n := 0; n < polls && len(awaited) > 0 && wait.Sleep(ctx, resolveTimeout/polls); n++ {
		collect(netlink.NUD_REACHABLE)
	}
	return answers
}

// forgetNeighbor removes what the host has learned about a MAC address on an interface, which may be nil. If another container gets
// one of its IP addresses, the kernel would otherwise send to the former one for more than half a minute.
func forgetNeighbor(link netlink.Link, mac string) {
	if link == nil || mac == "" {
		return
	}
	all, _ := netlink.NeighList(link.Attrs().Index, netlink.FAMILY_ALL) // an entry that is missed expires
	for _, n := range all {
		if n.IP != nil && n.State&netlink.NUD_PERMANENT == 0 && strings.EqualFold(n.HardwareAddr.String(), mac) {
			_ = netlink.NeighDel(&n) // it may have expired
		}
	}
}
