package aclrule

import (
	"net/netip"
	"slices"
	"strings"
	"testing"
)

func FuzzInternetExcludesExactlyTheLocalSubnets(f *testing.F) {
	for _, lan := range []string{"203.0.113.9/25", "10.1.0.0/16", "8.0.0.0/6", "0.0.0.0/0", "2001:db8::5/64", "fd00::/64", "::/0"} {
		for address := range strings.FieldsSeq("203.0.112.255 203.0.113.0 203.0.113.127 203.0.113.128 10.2.0.0 11.0.0.0 255.255.255.255 " +
			"2001:db8::1 2001:db8:0:1:: 3fff::1 fd01::1") {
			f.Add(lan, address)
		}
	}
	f.Fuzz(func(t *testing.T, subnet, address string) {
		lan, _ := netip.ParsePrefix(subnet)
		a, _ := netip.ParseAddr(address)
		if !lan.IsValid() || !a.IsValid() || a.Zone() != "" {
			return
		}
		isIn := func(ranges []Range) bool {
			return slices.ContainsFunc(ranges, func(r Range) bool { return !a.Less(r.First) && !r.Last.Less(a) })
		}
		ranges := Internet([]Range{RangeOf(lan), RangeOf(lan)})
		if want := isIn(unicast) && !isIn(local) && !lan.Contains(a); isIn(ranges) != want {
			t.Errorf("without %s, %s should be allowed: %t: %q", lan, a, want, ranges)
		}
	})
}
