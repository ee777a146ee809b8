package network

import (
	"fmt"
	"net/netip"
	"slices"

	"incusd/internal/base/collect"
	"incusd/internal/config/aclrule"
)

// isConfined reports whether the NIC may open connections only within its project, and to the outside.
func (p Policy) isConfined() bool { return p.Project != "" }

// hasRules reports whether the policy affects any packet.
func (p Policy) hasRules() bool { return p.Filters() || p.isConfined() }

// addConfinement adds the chains for the confined NICs among ports. They have their own hooks, so that no ACL can open them. Only
// replies pass unchecked, so the rules also end the connections that a NIC had before.
func (r *aclRuleset) addConfinement(ports []aclPort) {
	ports = collect.Filter(ports, func(p aclPort) bool { return p.policy.isConfined() })
	if len(ports) == 0 {
		return
	}
	for _, direction := range []aclrule.Direction{aclrule.Egress, aclrule.Ingress} {
		r.addDispatch("confined."+string(direction), direction, ports, func(p aclPort) string {
			return "goto " + r.projectChain(p.policy.Project, direction)
		})
	}
	const replies, errors = "ct direction reply accept", "ct state related accept"
	// Conntrack would take the other end for the client of a connection that it has not seen, such as one to a neighbor.
	const unknown = "meta l4proto tcp ct state new jump confined.ingress"
	r.addChain(r.inet, "confined.forward", "type filter hook forward priority -7", replies, errors, "jump link", "goto confined.egress")
	r.addChain(r.inet, "confined.adopted.forward", "type filter hook forward priority -7", unknown)
	r.addChain(r.inet, "confined.adopted.output", "type filter hook output priority -7", unknown)

	host := []string{"jump link"}
	for _, name := range r.bridges {
		for _, gateway := range r.desired.Networks[name].subnets() {
			header, icmp := headerOf(gateway.Addr()), "icmp"
			if gateway.Addr().Is6() {
				icmp = "icmpv6"
			}
			host = append(host, fmt.Sprintf("iifname %q %s daddr %s %s type echo-request accept", name, header, gateway.Addr(), icmp))
		}
	}
	r.addChain(r.inet, "confined.host", "", append(host, "jump services", "goto refuse")...)
	r.addDispatch("confined.local", aclrule.Egress, ports, func(aclPort) string { return "goto confined.host" })
	r.addChain(r.inet, "confined.input", "type filter hook input priority -7", replies, errors, "goto confined.local")

	r.addChain(r.inet, "confined.outside", "", slices.Concat([]string{
		"ct status dnat accept", // a published port
		"fib daddr type { broadcast, multicast } drop",
		fmt.Sprintf("oifgroup %d goto refuse", managedGroup),
	}, r.desired.MemberRules)...)
}

// projectChain returns the name of the chain for the forwarded packets of a project's NICs in one direction, and adds it if necessary.
func (r *aclRuleset) projectChain(project string, direction aclrule.Direction) string {
	name := fmt.Sprintf("project.%s.%s", direction, digest(project))
	if _, exists := r.chains[chainID{r.inet, name}]; exists {
		return name
	}
	var own []aclrule.Range
	linkLocal := map[string]string{} // on another bridge, the same address may be that of another project's NIC
	for _, p := range r.ports.list() {
		if p.policy.Project != project {
			continue
		}
		for _, a := range p.addresses {
			if a.IsLinkLocalUnicast() {
				linkLocal[fmt.Sprintf("%q . %s", p.bridge, a)] = "accept"
			} else {
				own = append(own, aclrule.Range{First: a, Last: a})
			}
		}
	}
	link, field, other := "oifname", "daddr", "goto confined.outside"
	if direction == aclrule.Ingress {
		link, field, other = "iifname", "saddr", resetUnknownTCP
	}
	var rules []string
	for _, f := range ipFamilies {
		set := chainID{r.inet, fmt.Sprintf("project.%s.%s", f.header, digest(project))}
		r.sets[set] = nftSet{keyType: f.keyType, ranges: f.elements(own)}
		rules = append(rules, fmt.Sprintf("%s %s @%s accept", f.header, field, set.name))
	}
	local := chainID{r.inet, "project.local." + digest(project)}
	r.sets[local] = nftSet{keyType: "ifname . ipv6_addr", verdicts: linkLocal}
	r.addChain(r.inet, name, "", append(rules, fmt.Sprintf("%s . ip6 %s vmap @%s", link, field, local.name), other)...)
	return name
}

// unverifiedSources covers the packets that have a source in a network with ACLs, and arrive on a bridge that is filtered only for
// its confined NICs. The other NICs there can forge any address, so the bridge is treated like an unfiltered one: transit has the
// matches of transitMatches, and spoofed the rules that drop the rest. Packets for a confined NIC stay tracked, so that it can reply.
func (r *aclRuleset) unverifiedSources(f ipFamily) (transit, spoofed []string) {
	var protected []netip.Prefix
	for _, name := range r.withACLs {
		protected = append(protected, r.desired.Networks[name].subnets()...)
	}
	sources := f.literal(rangesOf(protected))
	for _, name := range r.bridges {
		if sources == "" || slices.Contains(r.withACLs, name) {
			continue
		}
		n := r.desired.Networks[name]
		match := fmt.Sprintf("iifname %q %s saddr %s", name, f.header, sources)
		own := rangesOf(n.subnets())
		if !isOverlay(Network{Config: n.Config}) || f.literal(own) == "" {
			spoofed = append(spoofed, match+" drop")
			continue
		}
		spoofed = append(spoofed, fmt.Sprintf("%s %s daddr != %s drop", match, f.header, f.literal(own)))
		var confined []aclrule.Range
		for _, p := range collect.Filter(r.ports.list(), func(p aclPort) bool { return p.bridge == name }) {
			for _, a := range p.addresses {
				confined = append(confined, aclrule.Range{First: a, Last: a})
			}
		}
		if neighbors := f.literal(aclrule.Subtract(own, confined)); neighbors != "" {
			transit = append(transit, fmt.Sprintf("%s %s daddr %s", match, f.header, neighbors))
		}
	}
	return transit, spoofed
}
