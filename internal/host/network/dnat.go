package network

import (
	"context"
	"fmt"
	"net/netip"
	"reflect"
	"slices"
	"strings"

	"github.com/vishvananda/netlink"

	"incusd/api"
	"incusd/internal/base/collect"
)

// A DNAT redirects connections for a listen address to a target. It serves other hosts, containers and this host.
type DNAT struct {
	// Protocol is tcp or udp. If it is empty, the rule matches all protocols, and has no ports.
	Protocol string
	// Listen has the family of Target. The unspecified address matches all local addresses except loopback.
	Listen      netip.Addr
	ListenPorts api.Ports
	Target      netip.Addr
	// TargetPorts has no port to leave the port unchanged, one port, or as many as ListenPorts.
	TargetPorts api.Ports
	// Subnet is the target's subnet, if known. Clients in it are masqueraded if their replies would bypass conntrack.
	Subnet netip.Prefix
	// SNAT gives connections that the target opens from a target port the listen address and port.
	SNAT bool
	// Resolvers are local addresses whose DNS port an unspecified Listen does not match.
	Resolvers []netip.Addr
}

// ForwardOwner begins the owners whose rules precede the others. A proxy device that listens on all addresses would otherwise
// capture the traffic of a forward.
const ForwardOwner = "fwd"

// SetDNAT atomically replaces the rules of an owner, or removes them if there are none. The first matching rule applies.
// They are restored after a firewall flush as long as the interface link exists.
func (m *Manager) SetDNAT(ctx context.Context, owner, link string, rules []DNAT) error {
	if Firewall() == "none" {
		if len(rules) == 0 {
			return nil
		}
		return errNoNFT()
	}
	before, changed, err := m.firewall.replaceDNAT(ctx, owner, dnatChains(owner, link, rules), rules)
	if err != nil || !changed {
		return explain(err)
	}
	if err := dropStaleFlows(changedRules(before, rules)); err != nil {
		m.cfg.Log.Warn("cannot delete conntrack entries; existing flows keep their destination", "owner", owner, "err", err)
	}
	return nil
}

// proxiesUDP reports whether a proxy device's rule redirects a UDP port.
func (f *firewall) proxiesUDP(port uint16) bool {
	f.Lock()
	defer f.Unlock()
	for owner, rules := range f.dnat {
		if !strings.HasPrefix(owner, ForwardOwner) &&
			slices.ContainsFunc(rules, func(r DNAT) bool { return r.Protocol == "udp" && r.ListenPorts.Contains(port) }) {
			return true
		}
	}
	return false
}

func errNoNFT() error {
	return api.Errorf(api.DriverUnavailable, "NAT requires nft, which is not installed").WithHint("install the nftables package")
}

// replaceDNAT applies the chains of an owner in one transaction, and returns its previous rules.
func (f *firewall) replaceDNAT(ctx context.Context, owner string, chains []chain, rules []DNAT) (before []DNAT, changed bool, err error) {
	f.Lock()
	defer f.Unlock()
	if !slices.ContainsFunc(chains, func(c chain) bool { return !reflect.DeepEqual(c, f.chains[c.chainID]) }) {
		return nil, false, nil
	}
	if len(rules) > 0 {
		err = f.update(ctx, chains...)
	} else {
		var script strings.Builder
		for _, c := range chains {
			fmt.Fprintf(&script, "%sdelete chain %s %s\n", c.script(), c.table, c.name) // deleting a missing chain would fail
		}
		err = f.run(ctx, script.String())
	}
	if err != nil {
		return nil, false, err
	}
	before = f.dnat[owner]
	if len(rules) == 0 {
		delete(f.dnat, owner)
		for _, c := range chains {
			delete(f.chains, c.chainID)
			delete(f.written, c.chainID)
		}
		if listed, err := nft(ctx, "list table "+bridgeTable+"\n"); err == nil && !strings.Contains(listed, "\tchain ") {
			_ = f.run(ctx, "delete table "+bridgeTable+"\n") // an empty table is harmless
		}
		return before, true, nil
	}
	collect.Put(&f.dnat, owner, slices.Clone(rules))
	for _, c := range chains {
		f.chains[c.chainID] = c
	}
	return before, true, nil
}

// dnatChains returns the prerouting, output and postrouting chains of an owner.
func dnatChains(owner, link string, rules []DNAT) []chain {
	empty := func(prefix, hook string) chain {
		return chain{chainID: chainID{bridgeTable, prefix + identifier(owner)}, hook: "type nat hook " + hook, link: link}
	}
	priority := "-100"
	if strings.HasPrefix(owner, ForwardOwner) {
		priority = "-101"
	}
	// The postrouting chain precedes the outbound NAT of the bridges.
	in := empty("dnat.", "prerouting priority "+priority)
	out := empty("dnatout.", "output priority "+priority)
	post := empty("snat.", "postrouting priority 99")
	hairpins := map[netip.Addr]bool{}
	for _, r := range rules {
		for _, a := range r.Resolvers {
			in.rules = append(in.rules, fmt.Sprintf("%s daddr %s %s dport %d accept", headerOf(r.Target), a, r.Protocol, dnsPort))
		}
		in.rules = append(in.rules, r.redirects()...)
		if r.SNAT {
			post.rules = append(post.rules, r.sourceRules()...)
		}
		if !hairpins[r.Target] {
			hairpins[r.Target] = true
			post.rules = append(post.rules, r.hairpinRules()...)
		}
	}
	out.rules = in.rules
	return []chain{in, out, post}
}

func (r DNAT) redirects() []string {
	ip := headerOf(r.Target)
	match := fmt.Sprintf("%s daddr %s", ip, r.Listen.WithZone(""))
	if r.Listen.IsUnspecified() {
		loopback := map[string]string{"ip": "127.0.0.0/8", "ip6": "::1"}[ip]
		match = fmt.Sprintf("%s daddr != %s fib daddr type local", ip, loopback)
	}
	if r.Protocol == "" {
		return []string{fmt.Sprintf("%s dnat %s to %s", match, ip, r.Target)}
	}
	match = fmt.Sprintf("%s %s dport { %s } dnat %s to", match, r.Protocol, r.ListenPorts, ip)
	switch {
	case len(r.TargetPorts) == 0 || slices.Equal(r.ListenPorts, r.TargetPorts):
		return []string{fmt.Sprintf("%s %s", match, r.Target)}
	case r.TargetPorts.Count() == 1:
		return []string{fmt.Sprintf("%s %s", match, netip.AddrPortFrom(r.Target, r.TargetPorts[0].First))}
	}
	return []string{fmt.Sprintf("%s %s dport map { %s }", match, r.Protocol, portMap(r.ListenPorts, r.Target, r.TargetPorts))}
}

// portMap returns the elements of an nft map from each port in from to the address and the corresponding port in to.
// It omits repeated ports, and those without a counterpart.
func portMap(from api.Ports, address netip.Addr, to api.Ports) string {
	var elements []string
	keys, values, seen := slices.Collect(from.All()), slices.Collect(to.All()), map[uint16]bool{}
	for i, key := range keys[:min(len(keys), len(values))] {
		if !seen[key] {
			seen[key] = true
			elements = append(elements, fmt.Sprintf("%d : %s . %d", key, address, values[i]))
		}
	}
	return strings.Join(elements, ", ")
}

func (r DNAT) sourceRules() []string {
	match := fmt.Sprintf("%s saddr %s", headerOf(r.Target), r.Target)
	switch {
	case r.Protocol == "":
		return []string{fmt.Sprintf("%s snat %s to %s", match, headerOf(r.Target), r.Listen)}
	case len(r.TargetPorts) == 0 || slices.Equal(r.ListenPorts, r.TargetPorts):
		return []string{fmt.Sprintf("%s %s sport { %s } snat %s to %s", match, r.Protocol, r.ListenPorts, headerOf(r.Target), r.Listen)}
	}
	return []string{fmt.Sprintf("%[1]s meta l4proto %[2]s snat %[3]s to %[2]s sport map { %[4]s }",
		match, r.Protocol, headerOf(r.Target), portMap(r.TargetPorts, r.Listen, r.ListenPorts))}
}

// hairpinRules masquerade the clients that the target would answer directly: itself, and its neighbors if their packets
// were routed. With br_netfilter those are bridged instead, have no input interface here, and keep their address.
func (r DNAT) hairpinRules() []string {
	rules := []string{fmt.Sprintf("ct status dnat %[1]s saddr %[2]s %[1]s daddr %[2]s masquerade", headerOf(r.Target), r.Target)}
	if r.Subnet.IsValid() {
		rules = append(rules, fmt.Sprintf("ct status dnat meta iif != 0 %[1]s saddr %[2]s %[1]s daddr %[3]s masquerade", headerOf(r.Target),
			r.Subnet.Masked(), r.Target))
	}
	return rules
}

// setHairpin sets whether a bridge port may receive its own frames. With br_netfilter, a container needs that to reach
// itself through a DNAT rule. A missing port is ignored.
func setHairpin(port string, on bool) error {
	link, err := find(port)
	if err != nil || link == nil || link.Attrs().MasterIndex == 0 {
		return err
	}
	if err := netlink.LinkSetHairpin(link, on); err != nil {
		return fmt.Errorf("set hairpin mode of %s: %w", port, err)
	}
	return nil
}
