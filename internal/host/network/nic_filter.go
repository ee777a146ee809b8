package network

import (
	"context"
	"fmt"
	"net"
	"strings"

	"incusd/api"
	"incusd/internal/base/collect"
)

// A Filter drops a container's spoofed packets.
type Filter struct {
	// MAC drops packets with another source MAC address than the NIC's. IPv4 and IPv6 imply MAC, and also drop packets
	// from other IP addresses than the static ones in Host. Without such an address, they drop all packets of that
	// family.
	MAC, IPv4, IPv6 bool
}

func (n NIC) rules() []string { return n.Settings.rules(n.HWAddr) }

// rules returns the nftables rules for packets from the container.
func (s Settings) rules(mac string) []string {
	var rules []string
	add := func(format string, args ...any) { rules = append(rules, fmt.Sprintf(format, args...)) }
	if f := s.Filter; f.MAC || f.IPv4 || f.IPv6 {
		add("ether saddr != %s drop", mac)
		add("meta protocol arp arp saddr ether != %s drop", mac)
	}
	if s.Filter.IPv4 || s.Filter.IPv6 {
		add("meta protocol != { ip, ip6, arp } drop")
	}
	if s.Host.Confined {
		rules = append(rules, confinementRules(mac)...)
	}
	if s.Filter.IPv4 && s.Host.IPv4 == "" {
		add("meta protocol { ip, arp } drop")
	} else if s.Filter.IPv4 {
		add("meta protocol arp arp saddr ip != { 0.0.0.0, %s } drop", s.Host.IPv4)
		add("meta protocol ip ip saddr 0.0.0.0 ip daddr 255.255.255.255 udp dport 67 accept") // it asks for its address
		add("meta protocol ip ip saddr != { %s } drop", strings.Join(append(routesOf(s.Routes, true), s.Host.IPv4), ", "))
	}
	if s.Filter.IPv6 && s.Host.IPv6 == "" {
		add("meta protocol ip6 drop")
	} else if s.Filter.IPv6 {
		local := linkLocal(mac)
		add("meta protocol ip6 icmpv6 type nd-router-advert drop")
		add("meta protocol ip6 icmpv6 type nd-neighbor-advert @th,64,128 != 0x%x @th,64,128 != 0x%x drop", []byte(local),
			[]byte(net.ParseIP(s.Host.IPv6).To16()))
		add("meta protocol ip6 ip6 saddr != { %s } drop",
			strings.Join(append(routesOf(s.Routes, false), "::", local.String(), s.Host.IPv6), ", "))
	}
	if s.Egress > 0 {
		add("limit rate over %d bytes/second burst %d bytes drop", s.Egress, burstOf(s.Egress))
	}
	return rules
}

// routesOf returns the subnets of one address family.
func routesOf(subnets []string, v4 bool) []string {
	return collect.Filter(subnets, func(subnet string) bool { return strings.Contains(subnet, ".") == v4 })
}

// linkLocal returns the IPv6 link-local address derived from a MAC address (EUI-64).
func linkLocal(mac string) net.IP {
	hw, err := net.ParseMAC(mac)
	if err != nil || len(hw) != 6 {
		return net.IPv6zero
	}
	return net.IP{0xfe, 0x80, 0, 0, 0, 0, 0, 0, hw[0] ^ 2, hw[1], hw[2], 0xff, 0xfe, hw[3], hw[4], hw[5]}
}

// filterTable names the nftables table of one interface. Its rules see only that interface's packets, so their cost
// does not depend on the number of interfaces.
func filterTable(hostName string) string { return "netdev " + tablePrefix + "." + identifier(hostName) }

// filterChain returns the only chain of that table.
func filterChain(n NIC, hostName string) chain {
	return chain{
		chainID: chainID{filterTable(hostName), "in"}, hook: fmt.Sprintf("type filter hook ingress device %q priority 0", hostName),
		rules: n.rules(), link: hostName,
	}
}

// checkFilter fails if a NIC has rules that this host cannot install.
func (n NIC) checkFilter() error {
	if len(n.rules()) > 0 && Firewall() == "none" {
		return api.Errorf(api.DriverUnavailable, "NIC filtering and egress limits require nft, which is not installed").
			WithHint("install the nftables package")
	}
	return nil
}

// filter installs or replaces the rules of an interface.
func (m *Manager) filter(ctx context.Context, n NIC, hostName string) error {
	c := filterChain(n, hostName)
	if len(c.rules) == 0 {
		return nil
	}
	if err := n.checkFilter(); err != nil {
		return err
	}
	if err := checkQuotable(hostName); err != nil {
		return err
	}
	return m.firewall.install(ctx, c)
}

// removeFilter removes the rules of an interface, if it has any.
func (m *Manager) removeFilter(ctx context.Context, hostName string) error {
	m.firewall.Lock()
	defer m.firewall.Unlock()
	delete(m.firewall.chains, filterChain(NIC{}, hostName).chainID)
	if Firewall() == "none" {
		return nil
	}
	table := filterTable(hostName)
	return m.firewall.run(ctx, fmt.Sprintf("add table %s\ndelete table %s\n", table, table))
}
