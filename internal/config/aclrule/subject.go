package aclrule

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"incusd/api"
)

// A Range is an inclusive range of addresses of one family. An address and a subnet are ranges too.
type Range struct{ First, Last netip.Addr }

// String returns the range as "10.0.0.1" or "10.0.0.0-10.0.0.255", which is also the syntax of nftables.
func (r Range) String() string {
	if r.First == r.Last {
		return r.First.String()
	}
	return r.First.String() + "-" + r.Last.String()
}

// RangeOf returns the addresses of a subnet.
func RangeOf(subnet netip.Prefix) Range {
	first := subnet.Masked().Addr()
	bytes := first.AsSlice()
	for bit := subnet.Bits(); bit < first.BitLen(); bit++ {
		bytes[bit/8] |= 0x80 >> (bit % 8)
	}
	last, _ := netip.AddrFromSlice(bytes)
	return Range{first, last}
}

// ParseRange parses an address, a subnet in CIDR notation, or FIRST-LAST. It refuses zones and IPv4-mapped IPv6 addresses,
// which no packet has.
func ParseRange(text string) (r Range, ok bool) {
	if subnet, err := netip.ParsePrefix(text); err == nil {
		return RangeOf(subnet), !subnet.Addr().Is4In6()
	}
	first, last, isRange := strings.Cut(text, "-")
	if !isRange {
		last = first
	}
	r = Range{parseAddress(first), parseAddress(last)}
	return r, r.First.IsValid() && r.First.BitLen() == r.Last.BitLen() && !r.Last.Less(r.First)
}

// parseAddress returns the zero value for an invalid address.
func parseAddress(text string) netip.Addr {
	a, err := netip.ParseAddr(text)
	if err != nil || a.Zone() != "" || a.Is4In6() {
		return netip.Addr{}
	}
	return a
}

// Subjects is the source or the destination of a rule. It matches an address that any of its parts matches. The zero value
// matches every address, whereas an empty address set, or an ACL without NICs, matches none.
type Subjects struct {
	// Ranges has the literal addresses, of both families. They may overlap.
	Ranges []Range
	// Sets has the names of address sets, without "$". ACLs has the names of ACLs, which stand for the NICs that have them.
	Sets, ACLs []string
	// Internal stands for the NIC's own network, and External for all other addresses.
	Internal, External bool
	// Internet stands for the result of the function Internet. Command version 6 introduced it.
	Internet bool
}

// IsAny reports whether the field of the rule is empty.
func (s Subjects) IsAny() bool { return len(s.Ranges) == 0 && s.names() == 0 }

// ParseSubjects parses a comma-separated list of subjects.
func ParseSubjects(list string) (Subjects, error) {
	var s Subjects
	if list == "" {
		return s, nil
	}
	for entry := range strings.SplitSeq(list, ",") {
		entry = strings.TrimSpace(entry)
		r, isRange := ParseRange(entry)
		name, isSet := strings.CutPrefix(entry, "$")
		switch {
		case isRange:
			s.Ranges = append(s.Ranges, r)
		case entry == "@internal" || entry == "#internal": // "#" is the older spelling
			s.Internal = true
		case entry == "@external" || entry == "#external":
			s.External = true
		case entry == "@internet":
			s.Internet = true
		case strings.HasPrefix(entry, "@"):
			return Subjects{}, fmt.Errorf("Invalid subject %.80q: network peers are not supported; use @internal or @external", entry)
		case ValidateName(name) != nil:
			return Subjects{}, fmt.Errorf("Invalid subject %.80q", entry)
		case isSet:
			s.Sets = append(s.Sets, name)
		default:
			s.ACLs = append(s.ACLs, name)
		}
	}
	return s, nil
}

// ValidateName checks the name of an ACL or an address set. It is a host name, so that it cannot be taken for an address.
func ValidateName(name string) error {
	return api.ValidateHostLabel(name)
}

// names returns the number of subjects that are not literal addresses.
func (s Subjects) names() int {
	n := len(s.Sets) + len(s.ACLs)
	for _, isSet := range []bool{s.Internal, s.External, s.Internet} {
		if isSet {
			n++
		}
	}
	return n
}

func (s Subjects) terms() int { return max(1, s.names()+min(1, len(s.Ranges))) }

// hasFamily reports whether a literal address has the IP version 4 or 6.
func (s Subjects) hasFamily(version int) bool {
	return slices.ContainsFunc(s.Ranges, func(r Range) bool { return version == 4 && r.First.Is4() || version == 6 && r.First.Is6() })
}

// lacksFamilyOf reports whether other has literal addresses of a family that s can never match.
func (s Subjects) lacksFamilyOf(other Subjects) bool {
	if s.IsAny() || s.names() > 0 {
		return false
	}
	return other.hasFamily(4) && !s.hasFamily(4) || other.hasFamily(6) && !s.hasFamily(6)
}
