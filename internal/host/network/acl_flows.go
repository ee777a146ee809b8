package network

import (
	"net/netip"
	"slices"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"
)

// filteredAddresses returns the addresses of a plugged NIC; none unless its bridge is filtered.
func (m *Manager) filteredAddresses(hostName string) []netip.Addr {
	m.acls.Lock()
	defer m.acls.Unlock()
	if m.acls.installed == nil {
		return nil
	}
	return m.acls.installed.ports.plugged[hostName].addresses
}

// allocatedSince returns the addresses that NICs of all members have gained on the overlays that were already filtered in old.
func (d *ACLs) allocatedSince(old *ACLs) (addresses []netip.Addr) {
	if old == nil {
		return nil
	}
	for name, n := range d.Networks {
		if before := old.Networks[name]; before.Filtered {
			for key, nic := range n.NICs {
				addresses = append(addresses, gained(before.NICs[key].Addresses, nic.Addresses)...)
			}
		}
	}
	return addresses
}

func gained(before, after []netip.Addr) []netip.Addr {
	return slices.DeleteFunc(slices.Clone(after), func(a netip.Addr) bool { return slices.Contains(before, a) })
}

// dropInheritedFlows deletes the conntrack entries of addresses that have a new owner. The connections of the former owner would
// otherwise count as established, and pass the policies of both ends.
func (m *Manager) dropInheritedFlows(addresses []netip.Addr) {
	flows := flowsOf{}
	for _, a := range addresses {
		flows[a] = true
	}
	for family, has := range map[netlink.InetFamily]func(netip.Addr) bool{unix.AF_INET: netip.Addr.Is4, unix.AF_INET6: netip.Addr.Is6} {
		if !slices.ContainsFunc(addresses, has) {
			continue
		}
		if _, err := netlink.ConntrackDeleteFilters(netlink.ConntrackTable, family, flows); err != nil {
			m.cfg.Log.Debug("cannot delete all conntrack entries of reassigned addresses", "err", err) // one may have expired
		}
	}
}

type flowsOf map[netip.Addr]bool

// MatchConntrackFlow implements netlink.CustomConntrackFilter.
func (addresses flowsOf) MatchConntrackFlow(flow *netlink.ConntrackFlow) bool {
	return addresses[toAddr(flow.Forward.SrcIP)] || addresses[toAddr(flow.Reverse.SrcIP)]
}
