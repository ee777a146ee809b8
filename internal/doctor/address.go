package doctor

import (
	"context"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strings"
	"time"
)

// An AddressCheck checks addresses against those of this machine.
type AddressCheck struct {
	// Lookup returns the addresses of a name.
	Lookup func(ctx context.Context, host string) ([]netip.Addr, error)
	// Interfaces returns the addresses of this machine. If it is nil, nothing is checked.
	Interfaces func() ([]net.Addr, error)
}

// Problem returns the reason why other servers cannot reach this one at address; "" if this machine knows none.
// Loopback addresses are used to try out a cluster on one machine. So they are a problem only if the address is a
// name that turns out to mean a loopback address.
func (c AddressCheck) Problem(ctx context.Context, address string) string {
	host, _, err := net.SplitHostPort(address)
	if err != nil || c.Interfaces == nil || host == "localhost" {
		return ""
	}
	found, name := []netip.Addr(nil), false
	if ip, err := netip.ParseAddr(host); err == nil {
		found = []netip.Addr{ip}
	} else {
		name = true
		ctx, cancel := context.WithTimeout(ctx, 500*time.Millisecond)
		defer cancel()
		if found, err = c.Lookup(ctx, host); err != nil || len(found) == 0 {
			return fmt.Sprintf("this host cannot resolve the name %q", host)
		}
	}
	switch {
	case slices.ContainsFunc(found, netip.Addr.IsUnspecified):
		return ""
	case name && !slices.ContainsFunc(found, func(ip netip.Addr) bool { return !ip.Unmap().IsLoopback() }):
		return fmt.Sprintf("%s resolves to %s on this host (see /etc/hosts), which other hosts cannot reach", host, joined(found))
	case !slices.ContainsFunc(found, c.isOwn):
		return fmt.Sprintf("this host does not have the address %s", joined(found))
	}
	return ""
}

func joined(ips []netip.Addr) string {
	texts := make([]string, len(ips))
	for i, ip := range ips {
		texts[i] = ip.Unmap().String()
	}
	return strings.Join(texts, ", ")
}

// isOwn reports whether this machine has the address. It also returns true if the machine's addresses cannot be read.
func (c AddressCheck) isOwn(ip netip.Addr) bool {
	ip = ip.Unmap().WithZone("")
	all, err := c.Interfaces()
	return err != nil || ip.IsLoopback() || slices.ContainsFunc(all, func(a net.Addr) bool {
		prefix, err := netip.ParsePrefix(a.String())
		return err == nil && prefix.Addr().Unmap() == ip
	})
}
