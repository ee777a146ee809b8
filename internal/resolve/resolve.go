// Package resolve interprets the host names in the addresses of members.
//
// A name may resolve differently on each host. Debian, for example, maps a host's own name to 127.0.1.1 in /etc/hosts,
// while all other hosts resolve it to the address of an interface.
//
// The name servers may be containers of the cluster, so every connection between members goes through a Cache, which needs
// them only to find a new address.
package resolve

import (
	"context"
	"errors"
	"net"
	"net/netip"
	"slices"
	"strings"
	"time"

	"incusd/api"
	"incusd/internal/base/collect"
)

// Hint is the next step for a name that does not resolve to its server.
const Hint = "make the name resolve to its server's address on every member (DNS or /etc/hosts), or use an IP address"

// slowServerHint is the next step if the lookup had no result yet. The name may exist.
const slowServerHint = "on the host that looked the name up, repair the name servers in /etc/resolv.conf, or add the name to /etc/hosts; " +
	"then retry"

// explainTimeout limits the lookup of Explain.
const explainTimeout = time.Second

// Func returns the addresses of a host name.
type Func func(ctx context.Context, host string) ([]netip.Addr, error)

// Name returns the host name in host:port. It returns "" for an IP address, and for localhost, which is meant to be a
// loopback address everywhere.
func Name(address string) string {
	host, _, err := net.SplitHostPort(address)
	if _, notIP := netip.ParseAddr(host); err != nil || notIP == nil || IsLocalhost(host) {
		return ""
	}
	return host
}

// IsLocalhost reports whether host is a name that is reserved, or customary, for the loopback addresses.
func IsLocalhost(host string) bool {
	host = strings.ToLower(strings.TrimSuffix(host, "."))
	return strings.HasSuffix(host, ".localhost") ||
		slices.Contains([]string{"localhost", "localhost.localdomain", "localhost4", "localhost6", "ip6-localhost", "ip6-loopback"}, host)
}

// Addresses returns the addresses of a host, which is a name or an IP address, with IPv4 first. Unless it fails, there
// is at least one.
func (f Func) Addresses(ctx context.Context, host string) ([]netip.Addr, error) {
	literal, err := netip.ParseAddr(host)
	found := []netip.Addr{literal}
	if err != nil {
		if found, err = f(ctx, host); err != nil {
			return nil, err
		}
	}
	if len(found) == 0 {
		return nil, &net.DNSError{Name: host, Err: "no such host", IsNotFound: true}
	}
	addresses := collect.Map(found, func(address netip.Addr) netip.Addr { return address.Unmap().WithZone("") })
	slices.SortFunc(addresses, netip.Addr.Compare)
	return addresses, nil
}

// Remote returns the addresses that are not loopback addresses.
func Remote(addresses []netip.Addr) []netip.Addr {
	return slices.DeleteFunc(slices.Clone(addresses), netip.Addr.IsLoopback)
}

// Explain says why name resolution is the cause of a failed connection to another host at address; nil if it is not. The
// result has the detail api.NameUnresolved and a hint. err is nil if the wrong server has answered. A nil Func recognizes only
// unknown names.
func (f Func) Explain(ctx context.Context, address string, err error) *api.Error {
	if unknown, ok := errors.AsType[*net.DNSError](err); ok {
		if unknown.IsTimeout || errors.Is(unknown, context.Canceled) {
			return failure(unknown.Name, "cannot be resolved in time: a name server did not answer").WithHint("%s", slowServerHint)
		}
		return failure(unknown.Name, "cannot be resolved")
	}
	name := Name(address)
	if name == "" || f == nil {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, explainTimeout)
	defer cancel()
	if found, err := f.Addresses(ctx, name); err == nil && len(Remote(found)) == 0 {
		return failure(name, "resolves to the loopback address "+found[0].String())
	}
	return nil
}

func failure(name, problem string) *api.Error {
	return api.Errorf(api.AddressUnreach, "name resolution failed: %q %s", name, problem).WithDetail(api.NameUnresolved).WithHint("%s", Hint)
}
