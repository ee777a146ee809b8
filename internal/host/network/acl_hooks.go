package network

import (
	"cmp"
	"fmt"
	"maps"
	"net"
	"net/netip"
	"slices"
	"strconv"
	"strings"

	"incusd/api"
	"incusd/internal/base/collect"
	"incusd/internal/config/aclrule"
)

// established is the first rule of each inet hook, and the only one that the packets of an allowed connection meet there.
const established = "ct state established,related accept"

// linkRules accept neighbor discovery and multicast membership, which no router forwards.
var linkRules = []string{
	"icmpv6 type { nd-router-solicit, nd-router-advert, nd-neighbor-solicit, nd-neighbor-advert } ip6 hoplimit 255 accept",
	"icmpv6 type { mld-listener-query, mld-listener-report, mld-listener-done, mld2-listener-report } ip6 daddr ff00::/8 accept",
	"ip protocol igmp ip daddr 224.0.0.0/4 accept",
}

// renderACLs returns the rules for the desired state and the plugged NICs. They are empty unless a bridge is filtered.
func renderACLs(table string, desired *ACLs, nics map[string]NIC, strict ...string) *aclRuleset {
	r := &aclRuleset{
		inet: "inet " + table, netdev: "netdev " + table, group: logGroup(table), chains: map[chainID]chain{}, sets: map[chainID]nftSet{},
		desired: desired, bridges: desired.filtered(nics), withACLs: desired.withACLs(nics), ports: desired.ports(nics),
		unresolved: map[string]bool{}, strict: strict,
	}
	if len(r.bridges) == 0 {
		return r
	}
	for hostName := range nics {
		if err := desired.checkFilterable(nics, hostName); err != nil {
			r.unresolved[api.AsError(err).Message] = true
		}
	}
	ports := collect.Map(slices.Sorted(maps.Keys(r.ports.plugged)), func(hostName string) aclPort { return r.ports.plugged[hostName] })
	r.addHooks(ports)
	r.addVouching()
	for _, direction := range []aclrule.Direction{aclrule.Egress, aclrule.Ingress} {
		r.addDispatch(string(direction), direction, ports, func(p aclPort) string {
			if !p.policy.Filters() {
				return "accept"
			}
			return "goto " + r.policyChain(aclScope{table: r.inet, bridge: p.bridge, direction: direction}, p.policy)
		})
	}
	r.addConfinement(ports)
	r.addSharedPortChains()
	routed := collect.Filter(ports, func(p aclPort) bool { return len(p.routes) > 0 })
	for _, p := range ports {
		prefixes := p.prefixes(routed)
		r.addSourceFilter(p, prefixes)
		r.addDestinationFilter(p, prefixes)
	}
	r.addChecksum()
	return r
}

func (r *aclRuleset) addChain(table, name, hook string, rules ...string) {
	id := chainID{table, name}
	r.chains[id] = chain{chainID: id, hook: hook, rules: rules}
}

// addHooks adds the base chains of the inet table. Egress and ingress have separate ones, so that both must accept a packet.
func (r *aclRuleset) addHooks(ports []aclPort) {
	var quoted, trusted []string
	var subnets, overlays []netip.Prefix
	var dns, spoofed, transit, keepSource, notFromNIC, notToNIC []string
	for _, name := range r.bridges {
		n := r.desired.Networks[name]
		quoted = append(quoted, fmt.Sprintf("%q", name))
		subnets = append(subnets, n.subnets()...)
		if isOverlay(Network{Config: n.Config}) {
			trusted = append(trusted, fmt.Sprintf("%q", HostLink(name)))
			if slices.Contains(r.withACLs, name) {
				overlays = append(overlays, n.subnets()...)
			}
		}
		if DHCPRanges(n.Config) != "" { // a request without an address meets no egress policy, so only the host may receive it
			spoofed = append(spoofed, fmt.Sprintf("ip saddr 0.0.0.0 iifname %q drop", name))
		}
		for _, gateway := range n.subnets() {
			dns = append(dns, fmt.Sprintf("meta l4proto { tcp, udp } th dport 53 iifname %q %s daddr %s accept",
				name, headerOf(gateway.Addr()), gateway.Addr()))
		}
	}
	bridges := anyOf(quoted)
	for _, f := range ipFamilies {
		fromOutside := "meta protocol " + f.header
		toOutside := fromOutside
		if own := f.literal(rangesOf(subnets)); own != "" {
			fromOutside, toOutside = f.header+" saddr != "+own, f.header+" daddr != "+own
			spoofed = append(spoofed, fmt.Sprintf("%s saddr %s iifname != %s drop", f.header, own, anyOf(slices.Concat(quoted, trusted))))
			transit = append(transit, r.transitMatches(f.header, own)...)
			// A bridged packet has no input interface here. Outbound NAT would masquerade broadcast and multicast.
			keepSource = append(keepSource,
				fmt.Sprintf("meta iif 0 oifname %s %[2]s saddr %[3]s snat %[2]s to %[2]s saddr", bridges, f.header, own))
		}
		crossing, forged := r.unverifiedSources(f)
		transit, spoofed = append(transit, crossing...), append(spoofed, forged...)
		// No policy applies to these packets. Among them are those of the tunnels, which never count as established.
		notFromNIC = append(notFromNIC, fmt.Sprintf("%s iifname != %s accept", fromOutside, bridges))
		notToNIC = append(notToNIC, fmt.Sprintf("%s oifname != %s accept", toOutside, bridges))
		if own := f.literal(rangesOf(overlays)); own != "" {
			keepSource = append(keepSource, fmt.Sprintf("%[1]s saddr %[2]s %[1]s daddr %[2]s snat %[1]s to %[1]s saddr", f.header, own))
		}
	}
	// br_netfilter confirms the connection of a broadcast frame before any policy sees it, so a reply would count as established.
	untracked := []string{"meta pkttype != host iifname " + bridges + " fib daddr type != { broadcast, multicast } notrack"}
	var inTransit []string
	for _, match := range transit {
		untracked = append(untracked, match+" notrack")
		inTransit = append(inTransit, match+" accept")
	}
	r.addChain(r.inet, "untracked", "type filter hook prerouting priority -300", untracked...)
	r.addChain(r.inet, "link", "", linkRules...)
	r.addChain(r.inet, "forward.egress", "type filter hook forward priority -6",
		slices.Concat([]string{established, "jump link"}, inTransit, spoofed, []string{"goto egress"})...)
	r.addChain(r.inet, "forward.ingress", "type filter hook forward priority -5",
		slices.Concat([]string{established, "jump link"}, r.vouchedRules(ports), []string{"goto ingress"})...)
	input := slices.Concat([]string{established}, notFromNIC, []string{"jump link"})
	if len(r.withACLs) > 0 {
		input = append(input, "iifname "+anyOf(collect.Map(r.withACLs, strconv.Quote))+" jump services")
	}
	r.addChain(r.inet, "input", "type filter hook input priority -5", append(input, "goto egress")...)
	r.addChain(r.inet, "services", "", append(dns,
		"meta l4proto { tcp, udp } th dport 53 ip6 daddr fe80::/64 accept",
		"meta nfproto ipv4 udp dport 67 accept",
		"meta nfproto ipv6 udp dport 547 accept",
		"fib daddr type { broadcast, multicast } drop", // these addresses are @internal, which the host is not
	)...)
	r.addChain(r.inet, "output", "type filter hook output priority -5", slices.Concat([]string{established}, notToNIC, []string{
		"jump link",
		"udp sport 67 udp dport 68 accept",
		"udp sport 547 udp dport 546 accept",
		"icmpv6 type echo-request accept", // dnsmasq confirms a SLAAC address before it publishes its name
		"goto ingress",
	})...)
	r.addChain(r.inet, "source", "type nat hook postrouting priority 99", append([]string{"ct status dnat accept"}, keepSource...)...)
	r.addChain(r.inet, "refuse", "",
		"tcp flags & (syn | ack) != syn drop", // a reset could end an allowed connection that conntrack has not seen yet
		"ct status dnat reject",               // br_netfilter would send a reset without translating its address back
		"meta l4proto tcp reject with tcp reset",
		"reject")
}

// transitMatches returns the matches for packets from some subnets that cross an unfiltered overlay to one of its containers. They
// reach the hooks only on a host that enables br_netfilter for all bridges, as Docker does. Their source cannot be verified there, so
// they must not be tracked: the answer to a forged packet would pass the ingress rules of its alleged sender.
func (r *aclRuleset) transitMatches(header, sources string) (matches []string) {
	for _, name := range slices.Sorted(maps.Keys(r.desired.Networks)) {
		n := r.desired.Networks[name]
		if !isOverlay(Network{Config: n.Config}) || slices.Contains(r.bridges, name) {
			continue
		}
		for _, subnet := range n.subnets() {
			if headerOf(subnet.Addr()) == header {
				matches = append(matches, fmt.Sprintf("iifname %q %[2]s saddr %[3]s %[2]s daddr %[4]s", name, header, sources, subnet.Masked()))
			}
		}
	}
	return matches
}

// addDispatch adds the chain that leads from the address of a NIC to its verdict for one direction. An address outside the
// bridge's subnets counts only on that bridge: elsewhere it may be that of another NIC, a member or the outside.
func (r *aclRuleset) addDispatch(name string, direction aclrule.Direction, ports []aclPort, verdictOf func(aclPort) string) {
	link, field := "iifname", "saddr"
	if direction == aclrule.Ingress {
		link, field = "oifname", "daddr"
	}
	rules := []string{
		fmt.Sprintf("ip %s vmap @%s.ip", field, name),
		fmt.Sprintf("ip6 %s vmap @%s.ip6", field, name),
		fmt.Sprintf("%s . ip %s vmap @%s.local.ip", link, field, name),
		fmt.Sprintf("%s . ip6 %s vmap @%s.local.ip6", link, field, name),
	}
	verdicts := map[string]map[string]string{"ip": {}, "ip6": {}, "local.ip": {}, "local.ip6": {}, "route": {}}
	lengths := map[string]int{} // of the routes
	for _, p := range ports {
		verdict := verdictOf(p)
		assign := func(kind, key string, address fmt.Stringer) {
			if other, taken := verdicts[kind][key]; taken && other != verdict {
				verdicts[kind][key] = "drop"
				r.unresolved[fmt.Sprintf("several NICs have the address %s", address)] = true
			} else {
				verdicts[kind][key] = verdict
			}
		}
		subnets := r.desired.Networks[p.bridge].subnets()
		for _, a := range p.addresses {
			kind, key := headerOf(a), a.String()
			if a.IsLinkLocalUnicast() || !inAny(subnets, a) {
				kind, key = "local."+kind, fmt.Sprintf("%q . %s", p.bridge, a)
			}
			assign(kind, key, a)
		}
		for _, route := range p.routes {
			match := fmt.Sprintf("%s %q %s %s %s", link, p.bridge, headerOf(route.Addr()), field, route)
			lengths[match] = route.Bits()
			assign("route", match, route)
		}
	}
	longestFirst := func(a, b string) int { return cmp.Or(lengths[b]-lengths[a], strings.Compare(a, b)) }
	for _, match := range slices.SortedFunc(maps.Keys(lengths), longestFirst) { // routes may overlap, which the keys of a map cannot
		rules = append(rules, match+" "+verdicts["route"][match])
	}
	for _, f := range ipFamilies {
		r.sets[chainID{r.inet, name + "." + f.header}] = nftSet{keyType: f.keyType, verdicts: verdicts[f.header]}
		local := "local." + f.header
		r.sets[chainID{r.inet, name + "." + local}] = nftSet{keyType: "ifname . " + f.keyType, verdicts: verdicts[local]}
	}
	r.addChain(r.inet, name, "", rules...)
}

// addSharedPortChains adds the parts of the NICs' filters that do not depend on the NIC.
func (r *aclRuleset) addSharedPortChains() {
	r.addChain(r.netdev, "forbidden", "",
		"ether type != { ip, ip6, arp } drop", // br_netfilter ignores frames with a VLAN tag
		dropReservedMACs,
		"icmpv6 type { nd-router-advert, nd-redirect } drop",
		"udp dport { 68, 546 } drop", // replies of a DHCP server
		dropFragmentedDHCP,
		dropNonEthernetDHCP,
		"udp dport 547 @th,64,8 12 drop", // a DHCPv6 relay can name any client
	)
	r.addChain(r.netdev, "unconfigured", "",
		"ip saddr 0.0.0.0 ip daddr 255.255.255.255 udp dport 67 accept",
		"arp saddr ip 0.0.0.0 accept",
		"ip6 saddr :: ip6 daddr ff02::/16 "+
			"icmpv6 type { nd-router-solicit, nd-neighbor-solicit, mld-listener-report, mld2-listener-report } accept",
		"drop")
	r.addChain(r.netdev, "link", "", slices.Concat(
		[]string{"ether type arp accept", "ether type != { ip, ip6 } drop"},
		linkRules,
		[]string{
			"udp sport 67 udp dport 68 accept",
			"ether daddr & 01:00:00:00:00:00 == 00:00:00:00:00:00 drop",
			"ip frag-off & 0x1fff != 0 accept", // only the first fragment has the ports, and the others are useless without it
			"frag frag-off != 0 accept",
		})...)
}

func (r *aclRuleset) addPortChain(p aclPort, hook string, rules []string) {
	id := chainID{r.netdev, hook + "." + identifier(p.hostName)}
	r.chains[id] = chain{
		chainID: id, hook: fmt.Sprintf("type filter hook %s device %q priority 1", hook, p.hostName), rules: rules, link: p.hostName,
	}
}

// addSourceFilter adds the chain that drops the packets of a NIC with another MAC or IP address. TCP, which carries most traffic
// and needs no other check, comes first. The rules have no anonymous sets, which every run of nft would load.
func (r *aclRuleset) addSourceFilter(p aclPort, prefixes []portPrefix) {
	mac, _ := net.ParseMAC(p.mac)
	if len(mac) != 6 {
		r.addPortChain(p, "ingress", []string{"drop"})
		return
	}
	var tcp, own, targets []string
	for _, prefix := range prefixes {
		a, asSource, asTarget := prefix.Addr(), "accept", "return"
		if !prefix.own {
			asSource, asTarget = "goto unconfigured", "drop"
		}
		if a.Is4() {
			own = append(own, fmt.Sprintf("ip saddr %s %s", prefix, asSource), fmt.Sprintf("arp saddr ip %s %s", prefix, asSource))
		} else {
			own = append(own, fmt.Sprintf("ip6 saddr %s %s", prefix, asSource))
			mask := []byte(net.CIDRMask(prefix.Bits(), 128))
			targets = append(targets, fmt.Sprintf("@th,64,128 & 0x%x == 0x%x %s", mask, a.AsSlice(), asTarget))
		}
		if prefix.own && prefix.IsSingleIP() && !a.IsLinkLocalUnicast() {
			tcp = append(tcp, fmt.Sprintf("ether saddr %s ether type %[2]s %[2]s saddr %[3]s meta l4proto tcp accept", mac, headerOf(a), a))
		}
	}
	advertised := "advertised." + identifier(p.hostName)
	r.addChain(r.netdev, advertised, "", append(targets, "drop")...)
	r.addPortChain(p, "ingress", slices.Concat(tcp, []string{
		fmt.Sprintf("ether saddr != %s drop", mac),
		"jump forbidden",
		dropForeignDHCP(mac),
		fmt.Sprintf("arp saddr ether != %s drop", mac),
		"icmpv6 type nd-neighbor-advert jump " + advertised,
	}, own, []string{"goto unconfigured"}))
}

// addDestinationFilter adds the chain for the packets to a NIC. Those for its addresses have passed its policy in the inet table.
// Broadcast and multicast have not, and meet a stateless copy of it.
func (r *aclRuleset) addDestinationFilter(p aclPort, prefixes []portPrefix) {
	if !p.policy.Filters() {
		return
	}
	var rules []string
	for _, prefix := range prefixes {
		verdict := "accept"
		if !prefix.own { // the packet has passed the neighbor's policy instead
			verdict = "drop"
		}
		rules = append(rules, fmt.Sprintf("ether type %[1]s %[1]s daddr %[2]s %[3]s", headerOf(prefix.Addr()), prefix, verdict))
	}
	scope := aclScope{table: r.netdev, bridge: p.bridge, direction: aclrule.Ingress}
	r.addPortChain(p, "egress", append(rules, "jump link", "goto "+r.policyChain(scope, p.policy)))
}

// anyOf returns the nft expression that matches one of some values.
func anyOf(values []string) string {
	if len(values) == 1 {
		return values[0]
	}
	return "{ " + strings.Join(values, ", ") + " }"
}
