package network

import (
	"slices"

	"incusd/api"
	"incusd/internal/config/aclrule"
	"incusd/internal/config/keys"
	"incusd/internal/config/support"
)

var bridgeKeys = slices.Concat(
	workingBridgeKeys,
	aclrule.NetworkKeys,
	ovnRanges,
	bgpNextHops,
	keys.WithGap(noBGP, keys.Of(keys.Bool, "bgp.ipv4.instances", "bgp.ipv6.instances")),
	keys.WithGap(ownTable, keys.Of(keys.OneOf("before", "after"), "ipv4.nat.order", "ipv6.nat.order")),
	keys.WithGap(noZones, keys.Of(keys.String, "dns.zone.forward", "dns.zone.reverse.ipv4", "dns.zone.reverse.ipv6")),
)

var workingBridgeKeys = keys.Table{
	keys.New("bridge.driver", keys.OneOf("native"), "native", "Bridge implementation; Open vSwitch is not supported"),
	keys.New("bridge.external_interfaces", interfaces, "",
		"Host interfaces without addresses to add as ports; `NAME/PARENT/VLAN` creates a VLAN interface").Local(),
	keys.New("bridge.hwaddr", mac, "(generated)", "MAC address of the bridge"),
	keys.New("bridge.mode", keys.OneOf("standard", "overlay"), "standard",
		"Whether each member's bridge is separate, or all form [one network](../how-to/overlay.md)"),
	keys.New("bridge.mtu", keys.Between(minIPv4MTU, maxMTU).As("`1280` to `16384`; from `576` without IPv6"),
		"(`1500`; derived on an overlay)", "MTU of the bridge; if set or derived, it is also announced by DHCPv4"),
	keys.New("bridge.multicast_snooping", keys.Bool, "true",
		"Whether the bridge sends multicast only to the ports that have joined the group"),

	keys.New("dns.domain", domain, "incus", "Domain of the containers' DNS records"),
	keys.New("dns.include_hosts", keys.Bool, "(true, unless tenants use the network)",
		"Whether DNS also serves the records in the host's `/etc/hosts`"),
	keys.New("dns.mode", keys.OneOf("none", "managed", "dynamic"), "managed",
		"Source of DNS records: instance names, host names sent by DHCP clients, or none"),
	keys.New("dns.nameservers", ipList, "(the bridge)", "DNS servers announced by DHCP and router advertisements"),
	keys.New("dns.search", domains, "", "Search domains announced by DHCP and router advertisements"),

	keys.New("ipv4.address", bridgeAddress(4).As("CIDR address, such as `10.0.0.1/24`; `auto`, `none`"), "auto",
		"Address of the bridge; `auto` picks an unused subnet"),
	keys.New("ipv4.dhcp", keys.Bool, "true", "Whether to serve DHCPv4"),
	keys.New("ipv4.dhcp.expiry", leaseTime, "1h", "DHCPv4 lease time").WithGap(noDHCPv4),
	keys.New("ipv4.dhcp.gateway", gateway, "(the bridge)", "Default gateway announced by DHCPv4").WithGap(noDHCPv4),
	keys.New("ipv4.dhcp.ranges", ipRanges(4).As("list of ranges, such as `10.0.0.10-10.0.0.99`"), "(the whole subnet)",
		"Addresses that DHCPv4 assigns").WithGap(noDHCPv4),
	keys.New("ipv4.dhcp.routes", dhcpRoutes, "", "Static routes announced by DHCPv4, in addition to the default route").WithGap(noDHCPv4),
	keys.New("ipv4.firewall", keys.Bool, "true", "Whether a filter rule enforces `ipv4.routing=false`"),
	keys.New("ipv4.nat", keys.Bool, "(`true` with an automatic address, otherwise `false`)",
		"Whether to apply source NAT to outgoing IPv4 traffic"),
	keys.New("ipv4.nat.address", ip(4), "(the outgoing interface's)", "Source address for NAT"),
	keys.New("ipv4.routes", subnets(4), "", "Additional IPv4 subnets that the host routes to the bridge").WithGap(noIPv4),
	keys.New("ipv4.routing", keys.Bool, "true", "Whether the host forwards the bridge's IPv4 traffic"),

	keys.New("ipv6.address", bridgeAddress(6).As("CIDR address, such as `fd42::1/64`; `auto`, `none`"), "auto",
		"Address of the bridge; `auto` picks an unused subnet"),
	keys.New("ipv6.dhcp", keys.Bool, "true", "Whether to serve DHCPv6 in addition to router advertisements"),
	keys.New("ipv6.dhcp.expiry", leaseTime, "1h", "DHCPv6 lease time").WithGap(noStatefulDHCPv6),
	keys.New("ipv6.dhcp.ranges", ipRanges(6).As("list of ranges, such as `fd42::10-fd42::99`"), "(the whole subnet)",
		"Addresses that stateful DHCPv6 assigns").WithGap(noStatefulDHCPv6),
	keys.New("ipv6.dhcp.stateful", keys.Bool, "false", "Whether DHCPv6 assigns addresses, instead of SLAAC"),
	keys.New("ipv6.firewall", keys.Bool, "true", "Whether a filter rule enforces `ipv6.routing=false`"),
	keys.New("ipv6.nat", keys.Bool, "(`true` with an automatic address, otherwise `false`)",
		"Whether to apply source NAT to outgoing IPv6 traffic"),
	keys.New("ipv6.nat.address", ip(6), "(the outgoing interface's)", "Source address for NAT"),
	keys.New("ipv6.ra", keys.Bool, "true",
		"Whether to send router advertisements, without which containers get no SLAAC address and no IPv6 route").WithGap(noIPv6),
	keys.New("ipv6.routes", subnets(6), "", "Additional IPv6 subnets that the host routes to the bridge").WithGap(noIPv6),
	keys.New("ipv6.routing", keys.Bool, "true", "Whether the host forwards the bridge's IPv6 traffic"),

	keys.New("overlay.address", tunnelAddress, "(the member's cluster address)",
		"Address of the member's tunnel, if `bridge.mode` is `overlay` and `cluster.mesh` is `false`").Local(),
	keys.New("overlay.port", keys.Between(1, 65535), "4789", "UDP port of an overlay's tunnels").WithGap(noOverlay),
	keys.New("overlay.vni", keys.Between(1, 1<<24-1), "(generated)", "VXLAN network identifier of an overlay").WithGap(noOverlay),
	keys.New("raw.dnsmasq", keys.String, "", "Additional dnsmasq configuration, which dnsmasq checks before the change is applied"),
	keys.New(isolatedKey, keys.Bool, "false",
		"Whether to [drop traffic](projects.md#isolated-networks) with other managed networks, and to the hosts' services"),
}

// Keys that several types share.
var (
	parentKey = keys.New("parent", interfaceName, "", "Host interface. Required").Local()
	mtuKey    = keys.New("mtu", keys.Between(MinIPv6MTU, maxMTU), "(the parent's)",
		"MTU of the NICs; a physical network also sets it on the parent")
	vlanKey = keys.New("vlan", keys.Between(0, 4094), "", "VLAN ID; the network creates the interface `PARENT.VLAN`")
	gvrpKey = keys.New("gvrp", keys.Bool, "false", "Whether to register the VLAN with GVRP")

	ovnRanges   = keys.WithGap(support.NoOVN, keys.Of(ipRanges(4), "ipv4.ovn.ranges"), keys.Of(ipRanges(6), "ipv6.ovn.ranges"))
	bgpNextHops = keys.WithGap(noBGP, keys.Table{
		keys.New("bgp.ipv4.nexthop", ip(4), "", "").Local(),
		keys.New("bgp.ipv6.nexthop", ip(6), "", "").Local(),
	})
)

var macvlanKeys = keys.Table{
	parentKey,
	mtuKey,
	vlanKey.WithGap(support.Gap{Reason: "VLANs on macvlan networks are not supported", BlocksStart: true}),
	gvrpKey.WithGap(support.Gap{Reason: "VLANs on macvlan networks are not supported"}),
}

var physicalKeys = slices.Concat(
	keys.Table{
		parentKey, mtuKey, vlanKey, gvrpKey,
		keys.New("volatile.last_state.created", keys.Bool, "", "Internal state of Incus; accepted so that its dumps load, and not used"),
	},
	ovnRanges,
	bgpNextHops,
	keys.WithGap(support.NoOVN,
		keys.Of(hostIn(4), "ipv4.gateway"), keys.Of(subnets(4), "ipv4.routes"),
		keys.Of(hostIn(6), "ipv6.gateway"), keys.Of(subnets(6), "ipv6.routes"),
		keys.Of(mac, "ipv4.gateway.hwaddr", "ipv6.gateway.hwaddr"),
		keys.Of(keys.Bool, "ipv4.routes.anycast", "ipv6.routes.anycast"),
		keys.Of(ipList, "dns.nameservers"),
		keys.Of(keys.OneOf("l2proxy", "routed"), "ovn.ingress_mode"),
	),
)

var sriovKeys = keys.WithGap(noSRIOV, keys.Table{parentKey, mtuKey, vlanKey})

var (
	noBGP    = support.Gap{Reason: "BGP is not supported"}
	noSRIOV  = support.Gap{Reason: "SR-IOV NICs are not supported", BlocksStart: true}
	ownTable = support.Gap{Reason: "the NAT rules are in a separate nftables table"}
	noZones  = support.Gap{Reason: "network zones are not supported"}

	noOverlay = gapWhen("bridge.mode is not overlay", func(c api.ConfigMap) bool { return c["bridge.mode"] != "overlay" })
	noIPv4    = gapWhen("ipv4.address is none", func(c api.ConfigMap) bool { return c["ipv4.address"] == "none" })
	noIPv6    = gapWhen("ipv6.address is none", func(c api.ConfigMap) bool { return c["ipv6.address"] == "none" })
	noDHCPv4  = gapWhen("DHCPv4 is disabled by ipv4.dhcp or ipv4.address", func(c api.ConfigMap) bool {
		return c["ipv4.address"] == "none" || c["ipv4.dhcp"] == "false"
	})
	noStatefulDHCPv6 = gapWhen("stateful DHCPv6 is disabled by ipv6.dhcp.stateful, ipv6.dhcp or ipv6.address", func(c api.ConfigMap) bool {
		return c["ipv6.address"] == "none" || c["ipv6.dhcp"] == "false" || c["ipv6.dhcp.stateful"] != "true"
	})
)

// gapWhen returns the gap of a key that other keys of the network can disable.
func gapWhen(reason string, isDisabled func(api.ConfigMap) bool) support.Gap {
	return support.Gap{Reason: reason, When: func(s support.Setting) bool { return isDisabled(s.Config) }}
}
