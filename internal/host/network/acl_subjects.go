package network

import (
	"fmt"
	"net/netip"
	"slices"

	"incusd/internal/base/collect"
	"incusd/internal/config/aclrule"
)

// An ipFamily has the names of an IP version in nftables.
type ipFamily struct {
	header, keyType, ttl string
	// foreignICMP is the protocol of rules that never matches this version.
	foreignICMP string
}

var ipFamilies = []ipFamily{{"ip", "ipv4_addr", "ttl", aclrule.ICMP6}, {"ip6", "ipv6_addr", "hoplimit", aclrule.ICMP4}}

// linkScope has the broadcast and multicast addresses that never leave a network, except for a subnet's own broadcast address.
var linkScope = rangesOf([]netip.Prefix{
	netip.MustParsePrefix("224.0.0.0/24"), netip.MustParsePrefix("255.255.255.255/32"), netip.MustParsePrefix("ff02::/16"),
})

// subjectMatch returns the match for the source or the destination of a rule in one family. ok is false if no packet of that
// family can match. Subjects with names become one set, so that the rules stay as they are when their addresses change.
func (r *aclRuleset) subjectMatch(scope aclScope, f ipFamily, field string, s aclrule.Subjects) (match string, ok bool, err error) {
	if s.IsAny() {
		return "", true, nil
	}
	if len(s.Sets)+len(s.ACLs) == 0 && !s.Internal && !s.External && !s.Internet {
		literal := f.literal(s.Ranges)
		return fmt.Sprintf("%s %s %s ", f.header, field, literal), literal != "", nil
	}
	id := chainID{scope.table, fmt.Sprintf("subjects.%s.%s", f.header, digest(scope.bridge, s))}
	if _, exists := r.sets[id]; !exists {
		ranges, err := r.resolve(scope.bridge, s)
		if err != nil {
			return "", false, err
		}
		r.sets[id] = nftSet{keyType: f.keyType, ranges: f.elements(ranges)}
	}
	return fmt.Sprintf("%s %s @%s ", f.header, field, id.name), true, nil
}

// resolve returns the addresses of subjects, as seen from a bridge.
func (r *aclRuleset) resolve(bridge string, s aclrule.Subjects) ([]aclrule.Range, error) {
	ranges := slices.Clone(s.Ranges)
	for _, name := range s.Sets {
		entries, ok := r.desired.AddressSets[name]
		if !ok {
			return nil, fmt.Errorf("the address set %q does not exist", name)
		}
		for _, entry := range entries {
			parsed, ok := aclrule.ParseRange(entry)
			if !ok {
				return nil, fmt.Errorf("the address set %q has an invalid entry", name)
			}
			ranges = append(ranges, parsed)
		}
	}
	for _, p := range r.ports.list() {
		if !slices.ContainsFunc(p.policy.ACLs, func(name string) bool { return slices.Contains(s.ACLs, name) }) {
			continue
		}
		for _, a := range p.addresses {
			if p.bridge == bridge || !a.IsLinkLocalUnicast() {
				ranges = append(ranges, aclrule.Range{First: a, Last: a})
			}
		}
	}
	if s.Internal {
		ranges = append(ranges, r.internal(bridge)...)
	}
	if s.External {
		ranges = append(ranges, r.external(bridge)...)
	}
	if s.Internet {
		ranges = append(ranges, r.desired.Internet...)
	}
	return ranges, nil
}

// internal returns the addresses of a bridge's NICs, and those of its broadcast and multicast. The hosts' addresses are not
// among them: they are the source of all masqueraded traffic.
func (r *aclRuleset) internal(bridge string) []aclrule.Range {
	ranges := slices.Clone(linkScope)
	for _, subnet := range r.desired.Networks[bridge].subnets() {
		if broadcast := aclrule.RangeOf(subnet).Last; broadcast.Is4() && subnet.Bits() < 31 {
			ranges = append(ranges, aclrule.Range{First: broadcast, Last: broadcast})
		}
	}
	for _, p := range r.ports.list() {
		for _, a := range p.addresses {
			if p.bridge == bridge {
				ranges = append(ranges, aclrule.Range{First: a, Last: a})
			}
		}
	}
	return ranges
}

// external returns the hosts' addresses on a bridge, and all addresses beyond it. An unassigned address of the subnet is neither
// internal nor external, because a member whose state is outdated cannot know who has it.
func (r *aclRuleset) external(bridge string) []aclrule.Range {
	n := r.desired.Networks[bridge]
	inside := slices.Concat(r.internal(bridge), rangesOf(append(n.subnets(), netip.MustParsePrefix("fe80::/10"))))
	ranges := aclrule.Subtract(rangesOf([]netip.Prefix{netip.MustParsePrefix("0.0.0.0/0"), netip.MustParsePrefix("::/0")}), inside)
	hosts := slices.Clone(n.Hosts)
	for _, gateway := range n.subnets() {
		hosts = append(hosts, gateway.Addr())
	}
	for _, a := range hosts {
		ranges = append(ranges, aclrule.Range{First: a, Last: a})
	}
	return ranges
}

func rangesOf(subnets []netip.Prefix) []aclrule.Range {
	return collect.Map(subnets, aclrule.RangeOf)
}

// merge returns the ranges of one family in order, with those that overlap or adjoin combined.
func merge(ranges []aclrule.Range, header string) []aclrule.Range {
	var merged []aclrule.Range
	for _, next := range slices.SortedFunc(slices.Values(ranges), func(a, b aclrule.Range) int { return a.First.Compare(b.First) }) {
		last := len(merged) - 1
		switch {
		case headerOf(next.First) != header:
		case last < 0 || merged[last].Last.Less(next.First.Prev()):
			merged = append(merged, next)
		case merged[last].Last.Less(next.Last):
			merged[last].Last = next.Last
		}
	}
	return merged
}

// elements returns the ranges of the family as the elements of a set, which must not overlap.
func (f ipFamily) elements(ranges []aclrule.Range) []string {
	return collect.Map(merge(ranges, f.header), aclrule.Range.String)
}

// literal returns the nft expression for the ranges of the family; "" if there are none.
func (f ipFamily) literal(ranges []aclrule.Range) string {
	if elements := f.elements(ranges); len(elements) > 0 {
		return anyOf(elements)
	}
	return ""
}
