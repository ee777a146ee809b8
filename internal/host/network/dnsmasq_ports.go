package network

import (
	"maps"
	"net/netip"
	"os"
	"path/filepath"
	"regexp"
	"slices"
)

// The ports of dnsmasq. It binds the DNS port on the addresses of its bridge, and the DHCP ports on all addresses.
const (
	dnsPort   = 53
	dhcp4Port = 67
	dhcp6Port = 547
)

// otherDNSPort matches the option of raw.dnsmasq that turns the DNS server off, or moves it away from port 53.
var otherDNSPort = regexp.MustCompile(`(?m)^\s*port\s*=\s*(0|\d{3,})\s*$`)

// ServerAt returns a bridge whose dnsmasq is the likely holder of a TCP or UDP endpoint that is in use; "" if there is none.
func (m *Manager) ServerAt(protocol string, endpoint netip.AddrPort) (bridge string) {
	a, port := endpoint.Addr(), endpoint.Port()
	isDHCP := protocol == "udp" && (port == dhcp4Port || port == dhcp6Port)
	if port != dnsPort && !isDHCP {
		return ""
	}
	bridges := m.serverAddresses(a.Is4(), port)
	if len(bridges) > 0 && (isDHCP || a.IsUnspecified()) {
		return slices.Min(slices.Collect(maps.Values(bridges)))
	}
	return bridges[a]
}

// serverAddresses returns the names of the bridges whose dnsmasq has a port, by their addresses of one IP version. It
// relies on the files, because the processes of an earlier daemon run before they are adopted.
func (m *Manager) serverAddresses(is4 bool, port uint16) map[netip.Addr]string {
	bridges := map[netip.Addr]string{}
	entries, _ := os.ReadDir(filepath.Join(m.cfg.Dir, "networks")) // missing until the first network
	for _, entry := range entries {
		raw, missing := os.ReadFile(filepath.Join(m.dir(Network{Name: entry.Name()}), rawFile))
		link, _ := find(entry.Name())
		if missing != nil || link == nil || port == dnsPort && otherDNSPort.Match(raw) {
			continue
		}
		for _, a := range ipsOf(link) {
			if a.Is4() == is4 {
				bridges[a] = entry.Name()
			}
		}
	}
	return bridges
}
