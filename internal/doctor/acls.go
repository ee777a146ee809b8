package doctor

import (
	"net/netip"
	"slices"

	"incusd/internal/base/collect"
	"incusd/internal/config/aclrule"
	"incusd/internal/doctor/findings"
	"incusd/internal/state"
)

// aclBypassesOf returns one bypass for each proxy device that has any.
func aclBypassesOf(view *state.View) (all []findings.ACLBypass) {
	for i, bypasses := range view.AllRelayBypasses() {
		last := ""
		for _, b := range bypasses {
			if b.Device != last {
				cause, next := b.Describe(i)
				all = append(all, findings.ACLBypass{Cause: cause, Next: next})
			}
			last = b.Device
		}
	}
	return all
}

// memberRulesOf returns the rules that may allow the members' addresses on an overlay in place of the clients that they masquerade.
func memberRulesOf(view *state.View) (all []findings.MemberRule) {
	for _, network := range collect.Filter(view.Entities(state.EntityNetwork), (*state.Entity).IsOverlay) {
		o := overlayAddressesOf(view, network)
		for _, e := range view.Endpoints(network.ID) {
			i, ok := view.Instance(e.InstanceID)
			if !ok {
				continue
			}
			_, devices := view.Expand(i)
			policy, _ := view.ACLPolicyOf(i.Project, devices[e.Device]) // after an error, it has no rules
			for _, r := range o.memberRules(view, policy, e) {
				if !slices.Contains(all, r) {
					all = append(all, r)
				}
			}
		}
	}
	return all
}

// overlayAddresses has the subnets of an overlay, the members' addresses in them, and the targets of its forwards.
type overlayAddresses struct {
	name             string
	subnets, members []aclrule.Range
	targets          []string
}

func overlayAddressesOf(view *state.View, network *state.Entity) overlayAddresses {
	o := overlayAddresses{name: network.Name}
	for _, like := range []netip.Addr{netip.IPv4Unspecified(), netip.IPv6Unspecified()} {
		if subnet := network.SubnetOf(like); subnet.IsValid() {
			o.subnets = append(o.subnets, aclrule.RangeOf(subnet))
		}
	}
	for _, m := range view.Members() {
		if e, ok := view.HostEndpoint(network.ID, m.ID); ok {
			o.members = append(o.members, parseRanges(e.IPv4, e.IPv6)...)
		}
	}
	for _, f := range view.Forwards(network.ID) {
		o.targets = append(o.targets, collect.Map(f.Targets(), netip.Addr.String)...)
	}
	return o
}

// memberRules returns the rules of a NIC that allow a member's address. A rule for the whole subnet is usually meant for the neighbors,
// so it counts only for the target of a forward that no rule opens to any other client.
func (o overlayAddresses) memberRules(view *state.View, policy state.ACLPolicy, nic *state.Endpoint) []findings.MemberRule {
	if policy.Ingress.Action == aclrule.Allow {
		return nil
	}
	var forMembers, forSubnet []findings.MemberRule
	admitsClients := false
	for _, acl := range policy.ACLs {
		for n, rule := range acl.Rules(aclrule.Ingress) {
			if rule.Disabled || rule.Action != aclrule.Allow {
				continue
			}
			sources := slices.Clone(rule.Source.Ranges)
			for _, name := range rule.Source.Sets {
				if set, ok := view.AddressSet(acl.Project, name); ok {
					sources = append(sources, parseRanges(set.Addresses...)...)
				}
			}
			isAllowed := func(r aclrule.Range) bool { return len(aclrule.Subtract([]aclrule.Range{r}, sources)) == 0 }
			isOpen := rule.Source.IsAny() || rule.Source.External
			admitsClients = admitsClients || isOpen || rule.Source.Internet || len(aclrule.Subtract(sources, o.subnets)) > 0
			switch r := (findings.MemberRule{ACL: acl.Name, Source: acl.Ingress[n].Source, Network: o.name}); {
			case isOpen || !slices.ContainsFunc(o.members, isAllowed):
			case slices.ContainsFunc(o.subnets, isAllowed):
				forSubnet = append(forSubnet, r)
			default:
				forMembers = append(forMembers, r)
			}
		}
	}
	if !admitsClients && (slices.Contains(o.targets, nic.IPv4) || slices.Contains(o.targets, nic.IPv6)) {
		return append(forMembers, forSubnet...)
	}
	return forMembers
}

// parseRanges returns the valid ones of some addresses, subnets and ranges.
func parseRanges(texts ...string) (ranges []aclrule.Range) {
	for _, text := range texts {
		if r, ok := aclrule.ParseRange(text); ok {
			ranges = append(ranges, r)
		}
	}
	return ranges
}
