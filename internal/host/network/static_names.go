package network

import (
	"errors"
	"fmt"
	"net/netip"
	"os"
	"path/filepath"
	"strings"

	"incusd/api"
	"incusd/internal/base/durable"
)

// staticNamesDir has a file in the format of /etc/hosts for each NIC on an ordinary bridge that sends no DHCP requests. dnsmasq
// publishes the name in a host file only together with a lease. Both files of a NIC have the same name.
const staticNamesDir = "names"

func (m *Manager) staticNames(network string) string {
	return filepath.Join(m.dir(Network{Name: network}), staticNamesDir)
}

// writeStaticNames writes or removes the file of a NIC. The caller holds the network's lock, and reloads dnsmasq.
func (m *Manager) writeStaticNames(n NIC) error {
	h := n.Settings.Host
	if h.Domain == "" {
		return m.removeStaticNames(n)
	}
	var text strings.Builder
	for _, address := range []string{h.IPv4, h.IPv6} {
		if address != "" && h.Name != "" {
			fmt.Fprintf(&text, "%s %s.%s %s\n", address, h.Name, h.Domain, h.Name)
		}
	}
	file := filepath.Join(m.staticNames(h.Network), linkName(n, ""))
	return errors.Join(os.WriteFile(file, []byte(text.String()), 0o644), os.Chmod(file, 0o644))
}

func (m *Manager) removeStaticNames(n NIC) error {
	return durable.IgnoreMissing(os.Remove(filepath.Join(m.staticNames(n.Settings.Host.Network), linkName(n, ""))))
}

// staticLeases lists the addresses of the NICs that have a file in staticNamesDir.
func (m *Manager) staticLeases(network string) (leases []api.NetworkLease) {
	files, _ := os.ReadDir(m.staticNames(network))
	for _, file := range files {
		line, _ := os.ReadFile(filepath.Join(m.hosts(network), file.Name())) // the NIC may just have been unplugged
		var name string
		var addresses []string
		mac, rest, _ := strings.Cut(string(line), ",")
		for _, field := range api.ParseList(rest) {
			if address, err := netip.ParseAddr(strings.Trim(field, "[]")); err == nil {
				addresses = append(addresses, address.String())
			} else {
				name = field
			}
		}
		for _, address := range addresses {
			leases = append(leases, api.NetworkLease{Hostname: name, Hwaddr: mac, Address: address, Type: "dynamic"})
		}
	}
	return leases
}

// PluggedHost returns the entry of a plugged NIC, with the address that was allocated for it; ok is false if it is not plugged.
func (m *Manager) PluggedHost(container, device string) (h Host, ok bool, err error) {
	defer m.nics.Lock(container)()
	record, ok, err := m.readNICRecord(container, device)
	return record.NIC.Settings.Host, ok, err
}
