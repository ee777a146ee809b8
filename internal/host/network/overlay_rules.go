package network

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net"
	"net/netip"
	"slices"
	"strings"

	"incusd/internal/base/collect"

	"github.com/vishvananda/netlink"
)

// Prefixes of an overlay's chains in bridgeTable.
const (
	tunnelInputPrefix   = "tunin."
	tunnelForwardPrefix = "tunfwd."
	tunnelRawPrefix     = "tunraw."
)

// installRules installs the chains of an overlay. created is true if the tunnel is a new interface.
func (o *overlay) installRules(ctx context.Context, u underlay, bridge netlink.Link, created bool) error {
	n, f := o.network, &o.m.firewall
	for _, c := range []chain{
		{
			chainID: chainID{bridgeTable, ChainName(tunnelInputPrefix, n.Name)}, hook: "type filter hook input priority -10",
			rules: o.inputRules(u),
		},
		{
			chainID: chainID{bridgeTable, ChainName(tunnelForwardPrefix, n.Name)}, hook: "type filter hook forward priority -10",
			rules: o.forwardRules(u),
		},
		{
			chainID: chainID{bridgeTable, ChainName(tunnelRawPrefix, n.Name)}, hook: "type filter hook prerouting priority -300",
			rules: untrackedRules(n),
		},
	} {
		c.link, c.networkID = n.Name, n.ID
		if err := f.ensure(ctx, c); err != nil {
			return err
		}
	}
	ingress := filterChain(NIC{}, TunnelLink(n.Name))
	ingress.rules = gatewayRules(n, bridge.Attrs().HardwareAddr)
	ingress.networkID = n.ID
	if created {
		return f.install(ctx, ingress)
	}
	return f.ensure(ctx, ingress)
}

func (m *Manager) removeTunnelRules(ctx context.Context, n Network) error {
	return errors.Join(
		m.SetChain(ctx, Chain{Name: ChainName(tunnelInputPrefix, n.Name)}),
		m.SetChain(ctx, Chain{Name: ChainName(tunnelForwardPrefix, n.Name)}),
		m.SetChain(ctx, Chain{Name: ChainName(tunnelRawPrefix, n.Name)}),
		m.removeFilter(ctx, TunnelLink(n.Name)),
	)
}

// inputRules admit VXLAN packets only from members, to the tunnel address, on the underlay's interfaces. Packets of other
// VNIs on the same port are not this network's concern.
func (o *overlay) inputRules(u underlay) []string {
	rules := acceptMembers(u, o.cluster.Port, []netip.Addr{u.address})
	if u.address.Is6() { // the first fragment may end before the VNI, and IPv6 reassembles after this hook
		rules = append(rules, fmt.Sprintf("udp dport %d exthdr frag exists drop", o.cluster.Port))
	}
	return append(rules, fmt.Sprintf("udp dport %d @th,96,24 %d drop", o.cluster.Port, o.cluster.VNI))
}

// forwardRules keep containers from sending to a tunnel, since NAT would give their packets this member's address. Members
// may still route each other's packets.
func (o *overlay) forwardRules(u underlay) []string {
	members := append(slices.Collect(maps.Values(u.peers)), u.address)
	rules := append(acceptMembers(u, o.cluster.Port, members),
		fmt.Sprintf("udp dport %d %s daddr %s drop", o.cluster.Port, headerOf(u.address), addressSet(members)))
	for _, family := range []string{"ipv4", "ipv6"} {
		if o.network.Config[family+".routing"] == "false" && o.network.Config[family+".firewall"] != "false" {
			rules = append(rules,
				fmt.Sprintf("meta nfproto %s iifname %q drop", family, HostLink(o.network.Name)),
				fmt.Sprintf("meta nfproto %s oifname %q drop", family, HostLink(o.network.Name)))
		}
	}
	return rules
}

// untrackedRules exempt the replies of a published port to a remote container from a second connection tracking. They enter
// the bridge through HostLink, where br_netfilter would take them for a new connection that clashes with their own.
func untrackedRules(n Network) []string {
	var rules []string
	for _, key := range []string{"ipv4.address", "ipv6.address"} {
		if gateway, err := netip.ParsePrefix(n.Config[key]); err == nil {
			rules = append(rules, fmt.Sprintf("iifname %q %[2]s saddr != %[3]s %[2]s daddr %[3]s fib saddr type local notrack",
				n.Name, headerOf(gateway.Addr()), gateway.Masked()))
		}
	}
	return rules
}

func acceptMembers(u underlay, port int, to []netip.Addr) []string {
	var rules []string
	for _, link := range slices.Sorted(maps.Keys(u.sources)) {
		rules = append(rules, fmt.Sprintf("udp dport %d iifname %q %[3]s saddr %[4]s %[3]s daddr %[5]s accept",
			port, link, headerOf(u.address), addressSet(u.sources[link]), addressSet(to)))
	}
	return rules
}

// headerOf returns nft's name for the network header of an address.
func headerOf(address netip.Addr) string {
	if address.Is4() {
		return "ip"
	}
	return "ip6"
}

func addressSet(addresses []netip.Addr) string {
	distinct := slices.Compact(slices.SortedFunc(slices.Values(addresses), netip.Addr.Compare))
	texts := collect.Map(distinct, netip.Addr.String)
	return "{ " + strings.Join(texts, ", ") + " }"
}

// gatewayRules filter the frames that leave the tunnel. Every member has the same gateway, which must serve only its local
// containers and must not hear its twins.
func gatewayRules(n Network, mac net.HardwareAddr) []string {
	rules := []string{fmt.Sprintf("ether saddr %s drop", mac), fmt.Sprintf("ether daddr %s drop", mac)}
	if gateway, err := netip.ParsePrefix(n.Config["ipv4.address"]); err == nil {
		rules = append(rules, fmt.Sprintf("meta protocol arp arp daddr ip %s drop", gateway.Addr()))
		if n.Config["ipv4.dhcp"] != "false" {
			rules = append(rules, "meta protocol ip ip daddr 255.255.255.255 udp dport 67 drop")
		}
	}
	if address(n, "ipv6.address") != "" {
		rules = append(rules, "meta protocol ip6 icmpv6 type nd-router-solicit drop")
		if n.Config["ipv6.dhcp"] != "false" {
			rules = append(rules, "meta protocol ip6 ip6 daddr ff02::1:2 udp dport 547 drop")
		}
	}
	return rules
}
