// Package hostaddr lists this host's IP addresses, and chooses those that last.
//
// An address that is stored in a member's row, a token or a remote must outlive the day. The kernel, however, lists a
// temporary IPv6 address (RFC 8981) before the fixed ones, and prefers it as the source of connections.
//
// An address from DHCP or SLAAC counts as lasting, because nothing on the host says whether it will be renewed.
package hostaddr

import (
	"cmp"
	"fmt"
	"net/netip"
	"slices"
)

// A State says how far an address can be relied on. Lower values are better.
type State int

// The states of an address.
const (
	Lasting    State = iota
	Deprecated       // the kernel avoids it as a source, but does not remove it
	Temporary        // a privacy address: the kernel replaces it within days, and at each boot
	Expiring         // deprecated, and removed at the end of its lifetime
	Tentative        // unusable, because duplicate address detection has not finished or has failed
)

// An Address is a global unicast address of this host.
type Address struct {
	// Prefix has the address and the length of its subnet.
	Prefix netip.Prefix
	// Interface is the index of its interface.
	Interface int
	State     State
	// Dynamic is true if the address has a limited lifetime, which its source may renew.
	Dynamic bool
}

// A List has the addresses of one host, in the kernel's order.
type List []Address

// Preferred returns the addresses to offer to other hosts, the best first. It omits an address that does not last if its
// interface has a better one of the same IP version. If subnet is valid, only the addresses in it are considered.
func (l List) Preferred(subnet netip.Prefix) []netip.Addr {
	all := slices.DeleteFunc(l.sorted(), func(a Address) bool { return subnet.IsValid() && !subnet.Contains(a.Prefix.Addr()) })
	var preferred []netip.Addr
	for _, a := range all {
		if a.State < Temporary || len(all.alternatives(a)) == 0 {
			preferred = append(preferred, a.Prefix.Addr())
		}
	}
	return preferred
}

// Replace returns the address to use instead of ip, which is usually the source of a connection: a better one of the same
// interface and IP version, if possible in the same subnet. It returns ip if that lasts, is unknown, or has no alternative.
func (l List) Replace(ip netip.Addr) netip.Addr {
	a, known := l.find(ip)
	if !known || a.State < Temporary {
		return ip
	}
	better := l.sorted().alternatives(a)
	if len(better) == 0 {
		return ip
	}
	inSubnet := slices.IndexFunc(better, func(b Address) bool { return a.Prefix.Contains(b.Prefix.Addr()) })
	return better[max(inSubnet, 0)].Prefix.Addr()
}

// Removal explains that the kernel will remove ip, and returns an address to use instead. The cause is empty if ip stays
// or is unknown. The replacement is invalid if the interface has no address that lasts.
func (l List) Removal(ip netip.Addr) (cause string, replacement netip.Addr) {
	switch a, _ := l.find(ip); a.State {
	case Temporary:
		cause = fmt.Sprintf("%s is a temporary IPv6 address, which the kernel removes within days and at each boot", ip)
	case Expiring:
		cause = fmt.Sprintf("%s is a deprecated address, which the kernel removes when its lifetime ends", ip)
	default:
		return "", netip.Addr{}
	}
	if other, _ := l.find(l.Replace(ip)); other.State < Temporary {
		replacement = other.Prefix.Addr()
	}
	return cause, replacement
}

func (l List) find(ip netip.Addr) (Address, bool) {
	i := slices.IndexFunc(l, func(a Address) bool { return a.Prefix.Addr() == ip.Unmap().WithZone("") })
	if i < 0 {
		return Address{}, false
	}
	return l[i], true
}

// alternatives returns the addresses of a's interface and IP version that are in a better state than a.
func (l List) alternatives(a Address) List {
	return slices.DeleteFunc(slices.Clone(l), func(b Address) bool {
		return b.Interface != a.Interface || b.Prefix.Addr().Is4() != a.Prefix.Addr().Is4() || b.State >= a.State
	})
}

// sorted returns the addresses by state, IP version and interface. On one interface, a static IPv6 address precedes a dynamic
// one. Static addresses have no precedence across interfaces, because they are often those of local bridges.
func (l List) sorted() List {
	dynamic6 := func(a Address) int {
		if a.Dynamic && a.Prefix.Addr().Is6() {
			return 1
		}
		return 0
	}
	return slices.SortedStableFunc(slices.Values(l), func(a, b Address) int {
		return cmp.Or(
			cmp.Compare(a.State, b.State),
			cmp.Compare(a.Prefix.Addr().BitLen(), b.Prefix.Addr().BitLen()),
			cmp.Compare(a.Interface, b.Interface),
			cmp.Compare(dynamic6(a), dynamic6(b)),
		)
	})
}
