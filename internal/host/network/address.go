package network

import (
	"net"

	"github.com/vishvananda/netlink"

	"incusd/api"
)

// checkAddress rejects an address that another interface of the host has. With a duplicate, neither would be reachable,
// and one would have no DHCP and DNS.
func checkAddress(n Network, key string) error {
	ip, _, err := net.ParseCIDR(address(n, key))
	if err != nil {
		return nil // the network has no address
	}
	all, err := addressesOf(nil)
	if err != nil {
		return err
	}
	for _, a := range all {
		if !a.IP.Equal(ip) {
			continue
		}
		holder, err := retryDump(func() (netlink.Link, error) { return netlink.LinkByIndex(a.LinkIndex) })
		if err != nil {
			continue // it has just gone
		}
		if name := holder.Attrs().Name; name != n.Name && name != HostLink(n.Name) {
			return api.Errorf(api.Conflict, "The address %s in %q is in use by the interface %q", ip, key, name).
				WithHint("choose another address, or select one automatically: %s=auto", key)
		}
	}
	return nil
}
