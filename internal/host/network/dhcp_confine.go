package network

import (
	"fmt"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"incusd/internal/base/durable"
)

// A Confined host has at most one DHCP lease: its NIC passes only requests with its own hardware address, and dnsmasq identifies
// clients by that address alone. The lease may be for another address than the reserved one. A tag in the host file could close
// the dynamic ranges to the host, but dnsmasq 2.90 crashes when it reloads a tagged host that it has served.

// confinedFile exists in the directory of a bridge that has had a Confined host. It stays, because each change restarts dnsmasq.
const confinedFile = "confined"

// These rules drop the DHCPv4 requests whose client hardware address dropForeignDHCP cannot check.
const (
	dropFragmentedDHCP  = "udp dport 67 ip frag-off & 0x3fff != 0 drop"
	dropNonEthernetDHCP = "ip protocol udp udp dport 67 @th,72,16 != 0x0106 drop"
)

// dropForeignDHCP returns the rule that drops the DHCPv4 requests with another client hardware address than mac.
func dropForeignDHCP(mac net.HardwareAddr) string {
	return fmt.Sprintf("udp dport 67 @th,288,48 != 0x%x drop", []byte(mac))
}

// confinementRules returns the rules for the packets of a Confined host. DHCPv6 has no hardware address, so only an
// Information-request (type 11) passes, which gets no lease.
func confinementRules(mac string) []string {
	hardware, _ := net.ParseMAC(mac) // nft rejects the NIC's other rules for an invalid one
	return []string{
		dropFragmentedDHCP, dropNonEthernetDHCP, dropForeignDHCP(hardware),
		"udp dport 547 exthdr frag exists drop", "udp dport 547 @th,64,8 != 11 drop",
	}
}

func (m *Manager) isMarkedConfined(n Network) bool {
	_, err := os.Stat(filepath.Join(m.dir(n), confinedFile))
	return err == nil
}

// confine makes dnsmasq ignore client identifiers, and deletes the leases of a Confined NIC for other addresses than its own.
// The caller holds the network's lock.
func (m *Manager) confine(n NIC) error {
	h := n.Settings.Host
	if !h.Confined {
		return nil
	}
	bridge := Network{ID: h.NetworkID, Name: h.Network}
	isExcess := func(line string) bool {
		lease, ok := parseLease(line)
		return ok && lease.Hwaddr == n.HWAddr && lease.Address != h.IPv4
	}
	if m.isMarkedConfined(bridge) {
		text, err := os.ReadFile(filepath.Join(m.dir(bridge), leaseFile))
		if !slices.ContainsFunc(strings.Split(string(text), "\n"), isExcess) {
			return durable.IgnoreMissing(err)
		}
	} else if err := m.writeFile(bridge, confinedFile, ""); err != nil {
		return err
	}
	return durable.IgnoreMissing(m.deleteLeases(bridge, isExcess)) // it restarts dnsmasq with the current arguments
}
