package doctor

import (
	"context"
	"errors"
	"net"
	"net/netip"
	"strings"
	"testing"
)

// A cluster that is tried out on loopback addresses has no problem. Nor has a member whose name means a loopback
// address, since it listens on all addresses. A member whose host has another address has one.
func TestAddressThatNobodyElseReachesIsFound(t *testing.T) {
	names := map[string]string{"catfish": "127.0.1.1", "node1": "10.0.0.1", "moved": "10.0.0.9"}
	c := AddressCheck{
		Lookup: func(_ context.Context, host string) ([]netip.Addr, error) {
			if ip, ok := names[host]; ok {
				return []netip.Addr{netip.MustParseAddr(ip)}, nil
			}
			return nil, errors.New("no such host")
		},
		Interfaces: func() ([]net.Addr, error) {
			return []net.Addr{
				&net.IPNet{IP: net.IPv4(127, 0, 0, 1), Mask: net.CIDRMask(8, 32)}, &net.IPNet{IP: net.IPv4(10, 0, 0, 1), Mask: net.CIDRMask(24, 32)},
				&net.IPNet{IP: net.ParseIP("2001:db8::1"), Mask: net.CIDRMask(64, 128)},
			}, nil
		},
	}
	for address, says := range map[string]string{
		"127.0.0.11:8443": "", "localhost:8443": "", "10.0.0.1:8443": "", "[2001:db8::1]:8443": "", "node1:8443": "", "[::1]:8443": "",
		"catfish:8443":       "",
		"10.0.0.9:8443":      "does not have the address 10.0.0.9",
		"moved:8443":         "does not have the address 10.0.0.9",
		"[2001:db8::2]:8443": "does not have the address 2001:db8::2",
		"gone:8443":          `cannot resolve the name "gone"`,
	} {
		if got := c.Problem(t.Context(), address); says == "" && got != "" || !strings.Contains(got, says) {
			t.Errorf("%s: got %q, want %q", address, got, says)
		}
	}
}
