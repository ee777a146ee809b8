package resolve

import (
	"context"
	"net"
	"net/netip"
	"slices"

	"incusd/internal/base/collect"
)

// lookupOwn is Lookup for a name of this server, whose addresses are verified against the host's interfaces. An answer
// without any address of this host counts only once the host has lost the verified address, or never had one, as behind NAT.
func (c *Cache) lookupOwn(ctx context.Context, name string) ([]netip.Addr, error) {
	e, err := c.refresh(ctx, name)
	if err != nil {
		return nil, err
	}
	if len(e.Answer) == 0 || slices.Equal(e.Answer, []netip.Addr{e.Verified}) {
		return []netip.Addr{e.Verified}, nil
	}
	isLocal := c.localAddresses()
	local := collect.Filter(e.Answer, isLocal)
	// Every host has the loopback addresses, so they prove nothing, and yield to any other address.
	keepsVerified := isLocal(e.Verified) && !e.Verified.IsLoopback()
	switch {
	case keepsVerified && len(Remote(local)) == 0:
		return []netip.Addr{e.Verified}, nil
	case len(local) > 0 && !slices.Contains(local, e.Verified):
		c.setVerified(name, local[0])
	}
	return slices.Clone(e.Answer), nil
}

// localAddresses returns a function that reports whether this host has an address.
func (c *Cache) localAddresses() func(netip.Addr) bool {
	var all []net.Addr
	if c.cfg.Interfaces != nil {
		all, _ = c.cfg.Interfaces() // after an error the resolver's answer counts
	}
	return func(ip netip.Addr) bool { return IsLocal(ip, all) }
}

// IsLocal reports whether ip is a loopback address, or among the addresses of interfaces.
func IsLocal(ip netip.Addr, interfaces []net.Addr) bool {
	ip = ip.Unmap().WithZone("")
	return ip.IsLoopback() || slices.ContainsFunc(interfaces, func(a net.Addr) bool {
		prefix, err := netip.ParsePrefix(a.String())
		return err == nil && prefix.Addr().Unmap() == ip
	})
}

// Listener returns listen with the names resolved by the cache. Of several addresses it takes the first that this host has.
func (c *Cache) Listener(listen func(network, address string) (net.Listener, error)) func(network, address string) (net.Listener, error) {
	return func(network, address string) (net.Listener, error) {
		name := Name(address)
		if name == "" {
			return listen(network, address)
		}
		found, err := c.lookupOwn(context.Background(), name)
		if err != nil {
			return nil, err
		}
		first := max(0, slices.IndexFunc(found, c.localAddresses()))
		return listen(network, withHost(address, found[first]))
	}
}

// withHost replaces the host in host:port.
func withHost(address string, ip netip.Addr) string {
	_, port, _ := net.SplitHostPort(address) // Name has accepted it
	return net.JoinHostPort(ip.String(), port)
}
