package network

import (
	"cmp"
	"errors"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"incusd/api"
)

// hostsDir has a file for each network interface of a container that the DHCP and DNS server of a bridge knows. The
// server reads all of them again when it is told to, without a restart.
const hostsDir = "hosts"

// A Host is what the DHCP and DNS server of a managed bridge knows of a network interface. The zero value is none.
type Host struct {
	// NetworkID and Network are the ID and the name of the managed bridge.
	NetworkID, Network string
	// Name is the host's in the domain of the network. It is empty for the name that the host gives itself.
	Name string
	// IPv4 and IPv6 are addresses that only this interface gets. They are empty for any.
	IPv4, IPv6 string
}

// line returns the host as dnsmasq reads it.
func (h Host) line(mac string) string {
	parts := []string{mac}
	if h.IPv4 != "" {
		parts = append(parts, h.IPv4)
	}
	if h.IPv6 != "" {
		parts = append(parts, "["+h.IPv6+"]")
	}
	if h.Name != "" {
		parts = append(parts, h.Name)
	}
	return strings.Join(parts, ",") + "\n"
}

func (m *Manager) hosts(network string) string {
	return filepath.Join(m.dir(Network{Name: network}), hostsDir)
}

// makeHosts makes the directory for hosts. The server reads it without the rights of root.
func (m *Manager) makeHosts(network string) error {
	if err := os.MkdirAll(m.hosts(network), 0o755); err != nil {
		return err
	}
	return os.Chmod(m.hosts(network), 0o755)
}

// addHost tells the DHCP and DNS server of a bridge about a network interface.
func (m *Manager) addHost(n NIC) error {
	if n.Settings.Host.Network == "" || n.HWAddr == "" {
		return nil
	}
	defer m.networks.Lock(n.Settings.Host.Network)()
	if err := m.claim(n); err != nil {
		return err
	}
	if err := m.writeHost(n); err != nil {
		return err
	}
	return ignoreMissing(os.Remove(m.retainedFile(n.retained())))
}

// reservedFile has the hosts that Reserve keeps addresses for.
const reservedFile = "reserved"

// Reserve keeps addresses of a bridge for hosts that may come, instead of those that it kept before. The key is the MAC
// address. Those that are there already have their addresses.
func (m *Manager) Reserve(networkID, network string, hosts map[string]Host) error {
	defer m.networks.Lock(network)()
	var present map[string]bool
	if len(hosts) > 0 {
		var err error
		if present, err = m.present(network); err != nil {
			return err
		}
	}
	var text strings.Builder
	for _, mac := range slices.Sorted(maps.Keys(hosts)) {
		if !present[mac] {
			text.WriteString(hosts[mac].line(mac))
		}
	}
	file := filepath.Join(m.hosts(network), reservedFile)
	if now, err := os.ReadFile(file); err == nil && string(now) == text.String() || err != nil && text.Len() == 0 {
		return nil
	}
	if err := m.makeHosts(network); err != nil {
		return err
	}
	if err := errors.Join(os.WriteFile(file, []byte(text.String()), 0o644), os.Chmod(file, 0o644)); err != nil {
		return err
	}
	m.servers.reload(networkID)
	return nil
}

// claim makes the fixed address of an interface free if somebody has it who is no longer there. It refuses the address
// of a container that is there: that one got it before it was fixed.
func (m *Manager) claim(n NIC) error {
	h := n.Settings.Host
	leases, err := os.ReadFile(filepath.Join(m.dir(Network{Name: h.Network}), leaseFile))
	if h.IPv4 == "" || errors.Is(err, os.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	for line := range strings.Lines(string(leases)) {
		lease, ok := parseLease(line)
		if !ok || lease.Address != h.IPv4 || lease.Hwaddr == n.HWAddr {
			continue
		}
		present, err := m.present(h.Network)
		if err != nil {
			return err
		}
		if present[lease.Hwaddr] {
			return api.Errorf(api.BadRequest, "IP address %q is in use by %q, which got it by DHCP", h.IPv4, cmp.Or(lease.Hostname, lease.Hwaddr)).
				WithHint("restart that instance: it gets another address")
		}
		return m.endLeases(Host{NetworkID: h.NetworkID, Network: h.Network}, lease.Hwaddr)
	}
	return nil
}

// present returns the MAC addresses, static addresses and names of the NICs that are plugged into a bridge.
func (m *Manager) present(network string) (map[string]bool, error) {
	files, err := os.ReadDir(m.hosts(network))
	if err != nil && !errors.Is(err, os.ErrNotExist) {
		return nil, err
	}
	fields := map[string]bool{}
	for _, file := range files {
		if file.Name() == reservedFile {
			continue
		}
		line, err := os.ReadFile(filepath.Join(m.hosts(network), file.Name()))
		if err != nil {
			return nil, err
		}
		for _, field := range api.ParseList(string(line)) {
			fields[field] = true
		}
	}
	return fields, nil
}

// unreserve drops outdated reservations of a NIC's addresses, since dnsmasq uses only one of two conflicting entries.
func (m *Manager) unreserve(n NIC) error {
	h := n.Settings.Host
	file := filepath.Join(m.hosts(h.Network), reservedFile)
	text, err := os.ReadFile(file)
	if err != nil {
		return ignoreMissing(err)
	}
	kept := strings.Join(slices.DeleteFunc(strings.SplitAfter(string(text), "\n"), func(line string) bool {
		return slices.ContainsFunc(api.ParseList(line), func(field string) bool {
			return field == n.HWAddr || field == h.IPv4 || field == "["+h.IPv6+"]"
		})
	}), "")
	if kept == string(text) {
		return nil
	}
	return os.WriteFile(file, []byte(kept), 0o644)
}

func (m *Manager) writeHost(n NIC) error {
	if err := errors.Join(m.makeHosts(n.Settings.Host.Network), m.unreserve(n)); err != nil {
		return err
	}
	file := filepath.Join(m.hosts(n.Settings.Host.Network), linkName(n, ""))
	if err := errors.Join(os.WriteFile(file, []byte(n.Settings.Host.line(n.HWAddr)), 0o644), os.Chmod(file, 0o644)); err != nil {
		return err
	}
	m.servers.reload(n.Settings.Host.NetworkID)
	return nil
}

// removeHost undoes addHost, and retains the leases of the interface.
func (m *Manager) removeHost(n NIC) error {
	if n.Settings.Host.Network == "" || n.HWAddr == "" {
		return nil
	}
	defer m.networks.Lock(n.Settings.Host.Network)()
	if err := os.Remove(filepath.Join(m.hosts(n.Settings.Host.Network), linkName(n, ""))); err != nil && !errors.Is(err, os.ErrNotExist) {
		return err
	}
	m.servers.reload(n.Settings.Host.NetworkID)
	if m.retain(n) != nil { // for example on a full disk, which must not block the deletion of a container
		return m.endLeases(n.Settings.Host, n.HWAddr)
	}
	return nil
}
