package listen

import (
	"net"
	"net/netip"
)

// Source returns the part of a remote address that the client cannot choose: the whole IPv4 address, or the /64
// network of an IPv6 address. Limits for untrusted clients are counted by source. The address may have a port.
func Source(address string) string {
	host := Host(address)
	ip, err := netip.ParseAddr(host)
	if err != nil {
		return host
	}
	ip = ip.Unmap()
	if ip.Is4() {
		return ip.String()
	}
	network, err := ip.WithZone("").Prefix(64)
	if err != nil {
		return host
	}
	return network.String()
}

// Host returns an address without its port.
func Host(address string) string {
	host, _, err := net.SplitHostPort(address)
	if err != nil {
		return address
	}
	return host
}
