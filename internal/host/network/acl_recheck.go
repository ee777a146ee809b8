package network

import (
	"errors"
	"net/netip"
	"slices"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"incusd/api"
	"incusd/internal/base/collect"
	"incusd/internal/config/aclrule"
)

// dropForbiddenFlows deletes the conntrack entries of the connections that the ruleset would not admit. They may have been opened
// while its rules were missing, and would pass as established.
func (r *aclRuleset) dropForbiddenFlows() (err error) {
	flows := &forbiddenFlows{ruleset: r, owners: map[netip.Prefix][]aclPort{}, rules: map[string][]flowRule{}}
	for _, p := range r.ports.plugged {
		for _, prefix := range p.prefixes([]aclPort{p}) {
			flows.owners[prefix.Prefix] = append(flows.owners[prefix.Prefix], p)
			flows.lengths = append(flows.lengths, prefix.Bits())
		}
	}
	for _, p := range r.ports.remote {
		for _, a := range p.addresses {
			if r.isVouchedFor(p) && !a.IsLinkLocalUnicast() {
				collect.Put(&flows.remote, a, p)
			}
		}
	}
	if len(flows.owners)+len(flows.remote) == 0 {
		return nil
	}
	slices.Sort(flows.lengths)
	flows.lengths = slices.Compact(flows.lengths)
	for _, family := range []netlink.InetFamily{unix.AF_INET, unix.AF_INET6} {
		var failed error
		for range 3 { // the call also fails if an entry expires between its listing and its deletion
			_, failed = netlink.ConntrackDeleteFilters(netlink.ConntrackTable, family, flows)
			if failed == nil {
				break
			}
		}
		err = errors.Join(err, failed)
	}
	return err
}

// forbiddenFlows evaluates the policies of the plugged NICs for conntrack entries, as their chains do for a first packet.
type forbiddenFlows struct {
	ruleset *aclRuleset
	// owners has the NICs by their addresses and routes, and lengths the sorted lengths of those prefixes.
	owners  map[netip.Prefix][]aclPort
	lengths []int
	// remote has the NICs for which this member vouches, by address.
	remote map[netip.Addr]aclPort
	// rules caches the results of rulesOf.
	rules map[string][]flowRule
}

// A connection has the addresses that the rules see: after destination NAT, and before source NAT.
type connection struct {
	protocol uint8
	from, to netip.AddrPort
}

// A flowRule is an enabled rule with its resolved subjects.
type flowRule struct {
	aclrule.Rule
	sources, destinations []aclrule.Range
}

// MatchConntrackFlow implements netlink.CustomConntrackFilter.
func (f *forbiddenFlows) MatchConntrackFlow(flow *netlink.ConntrackFlow) bool {
	c := connection{
		protocol: flow.Forward.Protocol,
		from:     netip.AddrPortFrom(toAddr(flow.Forward.SrcIP), flow.Forward.SrcPort),
		to:       netip.AddrPortFrom(toAddr(flow.Reverse.SrcIP), flow.Reverse.SrcPort),
	}
	isMasqueraded := !flow.Forward.SrcIP.Equal(flow.Reverse.DstIP)
	if p, ok := f.remote[c.to.Addr()]; ok && isMasqueraded && !f.admits(p, aclrule.Ingress, c) {
		return true
	}
	return slices.ContainsFunc(f.portsAt(c.from.Addr()), func(p aclPort) bool { return !f.admits(p, aclrule.Egress, c) }) ||
		slices.ContainsFunc(f.portsAt(c.to.Addr()), func(p aclPort) bool { return !f.admits(p, aclrule.Ingress, c) })
}

// portsAt returns the NICs that have the longest prefix with an address. As in addDispatch, a NIC's route counts only on its bridge:
// the host may have a more specific one, as for its LAN.
func (f *forbiddenFlows) portsAt(a netip.Addr) []aclPort {
	isOnBridge := func(p aclPort) bool {
		return a.IsLinkLocalUnicast() || inAny(f.ruleset.desired.Networks[p.bridge].subnets(), a) || isRoutedTo(p.bridge, a)
	}
	for _, length := range slices.Backward(f.lengths) {
		if prefix, err := a.Prefix(length); err == nil && f.owners[prefix] != nil {
			return collect.Filter(f.owners[prefix], isOnBridge)
		}
	}
	return nil
}

// isRoutedTo reports whether the host sends the packets for an address to a bridge.
func isRoutedTo(bridge string, a netip.Addr) bool {
	link, err := find(bridge)
	if err != nil || link == nil {
		return false
	}
	routes, _ := netlink.RouteGet(a.AsSlice()) // none if the address is unreachable
	return len(routes) > 0 && routes[0].LinkIndex == link.Attrs().Index
}

func (f *forbiddenFlows) admits(p aclPort, direction aclrule.Direction, c connection) bool {
	isDestination := func(gateway netip.Prefix) bool { return gateway.Addr() == c.to.Addr() }
	if !p.policy.Filters() || c.to.Port() == dnsPort && slices.ContainsFunc(f.ruleset.desired.Networks[p.bridge].subnets(), isDestination) {
		return true
	}
	allowed := p.policy.Ingress.Action == aclrule.Allow
	if direction == aclrule.Egress {
		allowed = p.policy.Egress.Action == aclrule.Allow
	}
	// Conntrack does not record the TTL, so the connections from other members are left to their checks.
	isFromMember := slices.Contains(f.ruleset.desired.Networks[p.bridge].Hosts, c.from.Addr())
	isVouched := direction == aclrule.Ingress && p.hostName != "" && isFromMember
	for _, name := range p.policy.ACLs {
		for _, rule := range f.rulesOf(aclScope{bridge: p.bridge, direction: direction, vouched: isVouched}, name) {
			if !rule.matches(c) {
				continue
			}
			if rule.Action != aclrule.Allow {
				return false
			}
			allowed = true
		}
	}
	return allowed
}

// rulesOf returns the rules of an ACL. One that cannot be resolved drops everything, as in policyChain.
func (f *forbiddenFlows) rulesOf(scope aclScope, name string) []flowRule {
	key := scope.chainOf(name, "")
	rules, cached := f.rules[key]
	if cached {
		return rules
	}
	dropAll := flowRule{Rule: aclrule.Rule{Action: aclrule.Drop}}
	acl, exists := f.ruleset.desired.Rules[name]
	if !exists {
		rules = append(rules, dropAll)
	}
	for _, text := range acl.of(scope.direction) {
		rule, parseErr := scope.parse(text)
		sources, sourceErr := f.ruleset.resolve(scope.bridge, rule.Source)
		destinations, destinationErr := f.ruleset.resolve(scope.bridge, rule.Destination)
		switch {
		case rule.Disabled:
		case errors.Join(parseErr, sourceErr, destinationErr) != nil:
			rules = append(rules, dropAll)
		default:
			rules = append(rules, flowRule{
				Rule:         rule,
				sources:      append(merge(sources, "ip"), merge(sources, "ip6")...),
				destinations: append(merge(destinations, "ip"), merge(destinations, "ip6")...),
			})
		}
	}
	f.rules[key] = rules
	return rules
}

func (r flowRule) matches(c connection) bool {
	// Package netlink does not report the ICMP type, so in doubt the entry is deleted. The next request then meets the rules.
	isICMP := r.Protocol == aclrule.ICMP4 || r.Protocol == aclrule.ICMP6
	if isICMP && r.Action == aclrule.Allow && (r.ICMPType != aclrule.AnyICMP || r.ICMPCode != aclrule.AnyICMP) {
		return false
	}
	hasPort := func(ports api.Ports, port uint16) bool { return len(ports) == 0 || ports.Contains(port) }
	return (r.Protocol == "" || protocolNumbers[r.Protocol] == c.protocol) &&
		hasPort(r.SourcePorts, c.from.Port()) && hasPort(r.DestinationPorts, c.to.Port()) &&
		(r.Source.IsAny() || rangesContain(r.sources, c.from.Addr())) &&
		(r.Destination.IsAny() || rangesContain(r.destinations, c.to.Addr()))
}

// rangesContain reports whether sorted and disjoint ranges contain an address.
func rangesContain(ranges []aclrule.Range, a netip.Addr) bool {
	n, _ := slices.BinarySearchFunc(ranges, a, func(r aclrule.Range, a netip.Addr) int { return r.Last.Compare(a) })
	return n < len(ranges) && !a.Less(ranges[n].First)
}
