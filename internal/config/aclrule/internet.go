package aclrule

import (
	"net/netip"
	"slices"
	"strings"
)

// The internet is the unicast addresses of both IP versions, without those for private, shared and link-local use.
var (
	unicast = parseSubnets("0.0.0.0/0 2000::/3")
	local   = parseSubnets("0.0.0.0/8 10.0.0.0/8 100.64.0.0/10 127.0.0.0/8 169.254.0.0/16 172.16.0.0/12 192.0.0.0/24 192.168.0.0/16 " +
		"198.18.0.0/15 224.0.0.0/3")
)

func parseSubnets(list string) (ranges []Range) {
	for text := range strings.FieldsSeq(list) {
		ranges = append(ranges, RangeOf(netip.MustParsePrefix(text)))
	}
	return ranges
}

// Internet returns the public addresses outside some LANs, in order.
func Internet(lans []Range) []Range { return Subtract(unicast, slices.Concat(local, lans)) }

// Subtract returns the parts of ranges that are outside all gaps. The gaps may overlap, and have any order.
func Subtract(ranges, gaps []Range) (rest []Range) {
	gaps = slices.SortedFunc(slices.Values(gaps), func(a, b Range) int { return a.First.Compare(b.First) })
	for _, r := range ranges {
		next := r.First // invalid after the last address of the IP version
		for _, gap := range gaps {
			if !next.IsValid() || gap.Last.Less(next) || r.Last.Less(gap.First) {
				continue
			}
			if next.Less(gap.First) {
				rest = append(rest, Range{next, gap.First.Prev()})
			}
			next = gap.Last.Next()
		}
		if next.IsValid() && !r.Last.Less(next) {
			rest = append(rest, Range{next, r.Last})
		}
	}
	return rest
}
