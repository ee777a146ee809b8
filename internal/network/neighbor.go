package network

import (
	"context"
	"net"
	"net/netip"
	"slices"
	"time"

	"github.com/vishvananda/netlink"

	"incusd/internal/wait"
)

// resolveTimeout is how long a neighbor may take to answer.
const resolveTimeout = 200 * time.Millisecond

// Resolve has the kernel send an ARP request or a neighbor solicitation on the interface with that index, bypassing its
// cache. It returns the MAC address that answers; nil if none does within resolveTimeout.
func Resolve(ctx context.Context, index int, a netip.Addr) net.HardwareAddr {
	entry := netlink.Neigh{LinkIndex: index, Family: netlink.FAMILY_V6, IP: a.AsSlice()}
	if a.Is4() {
		entry.Family = netlink.FAMILY_V4
	}
	lookUp := func(state int) net.HardwareAddr {
		all, _ := netlink.NeighList(index, entry.Family) // an incomplete list counts as no answer
		at := slices.IndexFunc(all, func(n netlink.Neigh) bool { return n.IP.Equal(entry.IP) && n.State&state != 0 })
		if at < 0 {
			return nil
		}
		return all[at].HardwareAddr
	}
	if static := lookUp(netlink.NUD_PERMANENT); static != nil {
		return static
	}
	_ = netlink.NeighDel(&entry) // usually there is none
	entry.Flags = netlink.NTF_USE
	if netlink.NeighSet(&entry) != nil {
		return nil
	}
	const polls = 10
	for range polls {
		if !wait.Sleep(ctx, resolveTimeout/polls) {
			break
		}
		if mac := lookUp(netlink.NUD_REACHABLE); mac != nil {
			return mac
		}
	}
	return nil
}
