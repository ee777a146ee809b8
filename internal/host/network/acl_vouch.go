package network

import (
	"fmt"
	"maps"
	"net/netip"
	"slices"

	"incusd/internal/config/aclrule"
)

// A member masquerades the traffic of forwards and of networks with NAT when it sends it to a NIC on another member, so the NIC's
// member cannot see the client. The sending member therefore applies the NIC's ingress policy, and vouches for the packet by
// setting its TTL to 255. No routed packet has that value otherwise, so a client cannot forge it (RFC 5082). The NIC's member
// then applies its policy without the sources. It applies the whole policy to the packets of a member that lacks these rules.

// addVouching adds the chains that filter this host's own and masqueraded packets for the NICs on other members.
func (r *aclRuleset) addVouching() {
	verdicts := map[string]map[string]string{"ip": {}, "ip6": {}}
	var links []string
	for _, p := range r.ports.remote {
		if !r.isVouchedFor(p) {
			continue
		}
		policy := r.policyChain(aclScope{table: r.inet, bridge: p.bridge, direction: aclrule.Ingress}, p.policy)
		r.addChain(r.inet, "vouch."+policy, "", "ip ttl set 255", "ip6 hoplimit set 255", established, "goto "+policy)
		addVerdicts(verdicts, p, "goto vouch."+policy)
		links = append(links, p.bridge)
	}
	if len(links) == 0 {
		return
	}
	slices.Sort(links)
	links = slices.Compact(links)
	for n, bridge := range links {
		links[n] = fmt.Sprintf("%q", HostLink(bridge))
	}
	// Other routed packets keep their source, and may be the replies of a connection that this host has not seen.
	forward := []string{"oifname != " + anyOf(links) + " accept", "ct status dnat goto remote"}
	var dispatch []string
	for _, f := range ipFamilies {
		r.sets[chainID{r.inet, "remote." + f.header}] = nftSet{keyType: f.keyType, verdicts: verdicts[f.header]}
		dispatch = append(dispatch, fmt.Sprintf("ct direction original %[1]s daddr vmap @remote.%[1]s", f.header))
		if sources := f.literal(rangesOf(r.masqueradedSubnets())); sources != "" {
			forward = append(forward, fmt.Sprintf("%s saddr %s goto remote", f.header, sources))
		}
	}
	r.addChain(r.inet, "remote", "", dispatch...)
	r.addChain(r.inet, "forward.remote", "type filter hook forward priority -4", forward...)
	r.addChain(r.inet, "output.remote", "type filter hook output priority -4", "goto remote")
}

// vouchedRules returns the rules that lead the packets for which another member has vouched to the policies without sources.
func (r *aclRuleset) vouchedRules(ports []aclPort) (rules []string) {
	verdicts := map[string]map[string]string{"ip": {}, "ip6": {}}
	for _, p := range ports {
		if r.isVouchedFor(p) {
			scope := aclScope{table: r.inet, bridge: p.bridge, direction: aclrule.Ingress, vouched: true}
			addVerdicts(verdicts, p, "goto "+r.policyChain(scope, p.policy))
		}
	}
	var hosts []aclrule.Range
	for _, name := range r.bridges {
		for _, a := range r.desired.Networks[name].Hosts {
			hosts = append(hosts, aclrule.Range{First: a, Last: a})
		}
	}
	for _, f := range ipFamilies {
		if sources := f.literal(hosts); sources != "" {
			r.sets[chainID{r.inet, "vouched." + f.header}] = nftSet{keyType: f.keyType, verdicts: verdicts[f.header]}
			rules = append(rules, fmt.Sprintf("%[1]s %[2]s 255 %[1]s saddr %[3]s %[1]s daddr vmap @vouched.%[1]s", f.header, f.ttl, sources))
		}
	}
	return rules
}

// isVouchedFor reports whether other members filter for a NIC. A faulty policy is left to the NIC's member, which reports it.
func (r *aclRuleset) isVouchedFor(p aclPort) bool {
	return p.policy.Filters() && p.policy.Fault == "" && len(r.desired.Networks[p.bridge].Hosts) > 0
}

// addVerdicts adds the routable addresses of a NIC to the verdict maps, which are indexed by the header.
func addVerdicts(verdicts map[string]map[string]string, p aclPort, verdict string) {
	for _, a := range p.addresses {
		if !a.IsLinkLocalUnicast() {
			verdicts[headerOf(a)][a.String()] = verdict
		}
	}
}

// masqueradedSubnets returns the subnets with outbound NAT, except those of overlays with ACLs, which the chain "source" exempts.
func (r *aclRuleset) masqueradedSubnets() (subnets []netip.Prefix) {
	for _, name := range slices.Sorted(maps.Keys(r.desired.Networks)) {
		n := r.desired.Networks[name]
		if isOverlay(Network{Config: n.Config}) && slices.Contains(r.withACLs, name) {
			continue
		}
		for _, family := range []string{"ipv4", "ipv6"} {
			if subnet, err := netip.ParsePrefix(n.Config[family+".address"]); err == nil && n.Config[family+".nat"] == "true" {
				subnets = append(subnets, subnet)
			}
		}
	}
	return subnets
}

// withoutSource returns a rule as it applies to a packet whose source another member has checked. The packet may have matched any
// allow rule, and has matched no other rule with a source.
func withoutSource(rule aclrule.Rule) aclrule.Rule {
	if rule.Action == aclrule.Allow {
		rule.Source, rule.SourcePorts = aclrule.Subjects{}, nil // masquerading may change the port too
	} else if !rule.Source.IsAny() || len(rule.SourcePorts) > 0 {
		rule.Disabled = true
	}
	return rule
}
