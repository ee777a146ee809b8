package network

import (
	"cmp"
	"context"
	"slices"
	"strconv"

	"incusd/api"
	"incusd/internal/config/support"
)

var bridgeKeys = map[string]rule{
	"bridge.driver": oneOf("native"), "bridge.external_interfaces": interfaces, "bridge.hwaddr": mac, "bridge.mtu": number(minIPv4MTU, maxMTU),
	"dns.domain": domain, "dns.mode": oneOf("none", "managed", "dynamic"), "dns.nameservers": listOf(anyIP), "dns.search": domains,
	"ipv4.address": cidr(4), "ipv4.dhcp": boolean, "ipv4.dhcp.expiry": leaseTime, "ipv4.dhcp.gateway": gateway, "ipv4.dhcp.ranges": listOf(ipRange(4)),
	"ipv4.dhcp.routes": dhcpRoutes, "ipv4.firewall": boolean, "ipv4.nat": boolean, "ipv4.nat.address": ip(4),
	"ipv4.nat.order": oneOf("before", "after"), "ipv4.routes": listOf(subnet(4)), "ipv4.routing": boolean, "ipv4.ovn.ranges": listOf(ipRange(4)),
	"ipv6.address": cidr(6), "ipv6.dhcp": boolean, "ipv6.dhcp.expiry": leaseTime, "ipv6.dhcp.ranges": listOf(ipRange(6)), "ipv6.dhcp.stateful": boolean,
	"ipv6.firewall": boolean, "ipv6.nat": boolean, "ipv6.nat.address": ip(6), "ipv6.nat.order": oneOf("before", "after"),
	"ipv6.routes": listOf(subnet(6)), "ipv6.routing": boolean, "ipv6.ovn.ranges": listOf(ipRange(6)),
	"bgp.ipv4.nexthop": ip(4), "bgp.ipv6.nexthop": ip(6), "raw.dnsmasq": anyText,
	"bgp.ipv4.instances": boolean, "bgp.ipv6.instances": boolean, "bridge.multicast_snooping": boolean, "ipv6.ra": boolean,
	"dns.include_hosts": boolean, "dns.zone.forward": anyText, "dns.zone.reverse.ipv4": anyText, "dns.zone.reverse.ipv6": anyText,
	"bridge.mode": oneOf("standard", "overlay"), "overlay.address": tunnelAddress, "overlay.port": number(1, 65535), "overlay.vni": number(1, 1<<24-1),
}

var (
	ownTable  = support.Gap{Reason: "the NAT rules are in a separate nftables table"}
	noZones   = support.Gap{Reason: "network zones are not supported"}
	noOverlay = support.Gap{Reason: "bridge.mode is not overlay", When: func(s support.Setting) bool { return s.Config["bridge.mode"] != "overlay" }}
	noIPv4    = support.Gap{Reason: "ipv4.address is none", When: func(s support.Setting) bool { return s.Config["ipv4.address"] == "none" }}
	noIPv6    = support.Gap{Reason: "ipv6.address is none", When: func(s support.Setting) bool { return s.Config["ipv6.address"] == "none" }}
	noDHCPv4  = support.Gap{Reason: "DHCPv4 is disabled by ipv4.dhcp or ipv4.address", When: func(s support.Setting) bool {
		return s.Config["ipv4.address"] == "none" || s.Config["ipv4.dhcp"] == "false"
	}}
	noStatefulDHCPv6 = support.Gap{Reason: "stateful DHCPv6 is disabled by ipv6.dhcp.stateful, ipv6.dhcp or ipv6.address", When: func(s support.Setting) bool {
		return s.Config["ipv6.address"] == "none" || s.Config["ipv6.dhcp"] == "false" || s.Config["ipv6.dhcp.stateful"] != "true"
	}}
)

var bridgeGaps = map[string]support.Gap{
	"ipv4.nat.order": ownTable, "ipv6.nat.order": ownTable, "ipv4.ovn.ranges": support.NoOVN, "ipv6.ovn.ranges": support.NoOVN,
	"bgp.ipv4.nexthop": noBGP, "bgp.ipv6.nexthop": noBGP, "bgp.ipv4.instances": noBGP, "bgp.ipv6.instances": noBGP,
	"dns.zone.forward": noZones, "dns.zone.reverse.ipv4": noZones, "dns.zone.reverse.ipv6": noZones,
	"overlay.port": noOverlay, "overlay.vni": noOverlay,
	"ipv4.routes": noIPv4, "ipv6.routes": noIPv6, "ipv6.ra": noIPv6,
	"ipv4.dhcp.expiry": noDHCPv4, "ipv4.dhcp.gateway": noDHCPv4, "ipv4.dhcp.ranges": noDHCPv4, "ipv4.dhcp.routes": noDHCPv4,
	"ipv6.dhcp.expiry": noStatefulDHCPv6, "ipv6.dhcp.ranges": noStatefulDHCPv6,
}

// bridgeDriver implements a Linux bridge on each member, with NAT, DHCP and DNS. With bridge.mode=overlay, VXLAN tunnels
// connect the members' bridges; see overlay.go.
type bridgeDriver struct{}

// validateName requires a name that the bridge interface can have.
func (bridgeDriver) validateName(name string) error {
	invalid := func(format string, args ...any) error {
		return api.Errorf(api.NameInvalid, "Invalid network name: "+format, args...).
			WithHint("use 2 to 15 letters, digits, dots, dashes and underscores, with a letter or digit at both ends")
	}
	switch {
	case name == "all" || name == "default":
		return api.Errorf(api.NameInvalid, "Invalid network name: the kernel reserves the interface name %q", name).WithHint("choose another name, such as incusbr0")
	case len(name) < 2:
		return invalid("Network interface is too short (minimum 2 characters)")
	case len(name) > 15:
		return invalid("Network interface is too long (maximum 15 characters)")
	}
	if err := checkInterfaceName(name); err != nil {
		return invalid("%v", err)
	}
	return nil
}

func (bridgeDriver) validate(config, stored map[string]string) error {
	return cmp.Or(validateOverlay(config), validateMTU(config), checkRouterRanges(config, stored))
}

func (bridgeDriver) fillIn(config map[string]string) (map[string]string, error) {
	return chooseSubnets(config)
}

func (bridgeDriver) createdLinks(n Network) []string {
	names := []string{n.Name}
	for _, p := range ports(n) {
		if p.parent != "" {
			names = append(names, p.name)
		}
	}
	return names
}

func (bridgeDriver) requiredLinks(n Network) []string {
	var names []string
	for _, p := range ports(n) {
		if p.parent != "" {
			names = append(names, p.parent)
		} else {
			names = append(names, p.name)
		}
	}
	return names
}

func (bridgeDriver) attachment(n Network) Attachment {
	return Attachment{Kind: "bridged", Parent: n.Name}
}

func (bridgeDriver) checkLinks(m *Manager, n Network, formerName string) error {
	return m.checkBridge(n, formerName)
}

func (bridgeDriver) checkConflicts(m *Manager, before, next Network) error {
	// Only here are the cluster-wide and the member-specific keys combined.
	if err := validateOverlay(next.Config); err != nil {
		return err
	}
	if err := m.checkOverlay(before, next); err != nil {
		return err
	}
	for _, key := range []string{"ipv4.address", "ipv6.address"} {
		if address(next, key) == address(before, key) {
			continue
		}
		if err := checkAddress(next, key); err != nil {
			return err
		}
	}
	added := slices.DeleteFunc(routedSubnets(next), func(s string) bool { return slices.Contains(routedSubnets(before), s) })
	return checkRoutes(next.Name, added...)
}

func (bridgeDriver) setUpLinks(m *Manager, n Network) ([]string, error) { return m.setUpBridge(n) }

func (bridgeDriver) pruneLinks(before, next Network) error {
	for _, p := range ports(before) {
		if !slices.Contains(ports(next), p) {
			if err := detach(p.name, before); err != nil {
				return err
			}
		}
	}
	link, err := find(next.Name)
	if err != nil || link == nil {
		return err
	}
	if before.Config[snoopingKey] != "" && next.Config[snoopingKey] == "" {
		if err := setSnooping(link, "true"); err != nil {
			return err
		}
	}
	if before.Config["bridge.mtu"] == "" || next.Config["bridge.mtu"] != "" || isOverlay(next) {
		return nil
	}
	return setMTU(link, strconv.Itoa(defaultMTU))
}

func (bridgeDriver) removeLinks(ctx context.Context, m *Manager, n Network) error {
	return m.removeBridge(ctx, n)
}

func (bridgeDriver) checkServices(ctx context.Context, m *Manager, before, next Network) error {
	return m.checkServer(ctx, before, next)
}

func (bridgeDriver) setRules(ctx context.Context, m *Manager, n Network) error {
	return m.setBridgeRules(ctx, n)
}

func (bridgeDriver) startServices(ctx context.Context, m *Manager, n Network) error {
	tunnelErr := m.startOverlay(ctx, n)
	if err := m.startServer(n); err != nil || tunnelErr == nil {
		return err
	}
	return DegradedError{tunnelErr}
}

func (bridgeDriver) stopServices(m *Manager, n Network) error { return m.stopServer(n) }

func (bridgeDriver) checkEffective(n Network) error {
	if err := checkDHCPRanges(n); err != nil {
		return err
	}
	return checkRoutes(n.Name, routedSubnets(n)...)
}

func (bridgeDriver) leases(m *Manager, n Network) ([]api.NetworkLease, error) {
	return m.bridgeLeases(n)
}
