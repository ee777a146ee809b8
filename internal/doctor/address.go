package doctor

import (
	"context"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strings"
	"time"

	"incusd/internal/base/collect"
	"incusd/internal/resolve"
)

// An AddressCheck checks addresses against those of this host.
type AddressCheck struct {
	// Lookup returns the addresses of a name.
	Lookup resolve.Func
	// Interfaces returns the addresses of this host. If it is nil, nothing is checked.
	Interfaces func() ([]net.Addr, error)
	// ListensOnAll reports whether a wildcard listener covers an address.
	ListensOnAll func(address string) bool
}

// Problem returns the reason why this host does not have address; "" if it knows none. Other servers may reach it there
// all the same, through a router that translates the address. A loopback address is no problem: either the cluster
// runs on one host, or the address is a name, for which the member listens on all addresses.
func (c AddressCheck) Problem(ctx context.Context, address string) string {
	host, _, err := net.SplitHostPort(address)
	if err != nil || c.Interfaces == nil || resolve.IsLocalhost(host) {
		return ""
	}
	ctx, cancel := context.WithTimeout(ctx, 500*time.Millisecond)
	defer cancel()
	found, err := c.Lookup.Addresses(ctx, host)
	switch {
	case err != nil:
		return fmt.Sprintf("this host cannot resolve the name %q", host)
	case !slices.ContainsFunc(found, netip.Addr.IsUnspecified) && !slices.ContainsFunc(found, c.isOwn):
		return fmt.Sprintf("this host does not have the address %s", joined(found))
	}
	return ""
}

func joined(ips []netip.Addr) string {
	texts := collect.Map(ips, func(ip netip.Addr) string { return ip.Unmap().String() })
	return strings.Join(texts, ", ")
}

// isOwn reports whether this host has the address. It also returns true if the host's addresses cannot be read.
func (c AddressCheck) isOwn(ip netip.Addr) bool {
	all, err := c.Interfaces()
	return err != nil || resolve.IsLocal(ip, all)
}
