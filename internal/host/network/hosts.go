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
	"incusd/internal/base/durable"
)

// hostsDir holds one dnsmasq host file per container NIC on a bridge. dnsmasq reloads all of them on SIGHUP, without a
// restart.
const hostsDir = "hosts"

// A Host is a NIC's DHCP and DNS entry on a managed bridge. The zero value means no entry.
type Host struct {
	// NetworkID and Network are the ID and the name of the managed bridge.
	NetworkID, Network string
	// Name is the host name in the network's domain. If it is empty, the name that the client sends is used.
	Name string
	// IPv4 and IPv6 are static addresses. They are empty for dynamic ones.
	IPv4, IPv6 string
	// Domain is the network's DNS domain if the NIC sends no DHCP requests, and otherwise empty; see staticNamesDir.
	Domain string `json:",omitempty"`
	// Overlay is true if the bridge is one. Its dnsmasq reads the endpoints instead of the host files, which then only record
	// the plugged NICs.
	Overlay bool `json:",omitempty"`
	// Confined limits a NIC on an ordinary bridge to one DHCP lease. It requires the NIC's MAC filter.
	Confined bool `json:",omitempty"`
}

// line returns the entry in the format of dnsmasq.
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

// createHostsDir creates the directories of host files and static names. dnsmasq reads them without root privileges.
func (m *Manager) createHostsDir(network string) error {
	for _, dir := range []string{m.hosts(network), m.staticNames(network)} {
		if err := errors.Join(os.MkdirAll(dir, 0o755), os.Chmod(dir, 0o755)); err != nil {
			return err
		}
	}
	return nil
}

// addHost registers a NIC with the bridge's dnsmasq.
func (m *Manager) addHost(n NIC) error {
	if n.Settings.Host.Network == "" || n.HWAddr == "" {
		return nil
	}
	defer m.networks.Lock(n.Settings.Host.Network)()
	if err := errors.Join(m.claim(n), m.reclaimIPv6(n.Settings.Host)); err != nil {
		return err
	}
	if err := m.claimTargets(n); err != nil {
		return err
	}
	if err := m.writeHost(n); err != nil {
		return err
	}
	if err := m.confine(n); err != nil {
		return err
	}
	if m.isTenant(n) { // the first one must not be connected while dnsmasq serves the host's names
		m.resumeServer(m.servers.Get(n.Settings.Host.NetworkID))
	}
	return durable.IgnoreMissing(os.Remove(m.retainedFile(n.retained())))
}

// reservedFile holds the reservations made by Reserve.
const reservedFile = "reserved"

// Reserve replaces a bridge's address reservations for NICs that may be plugged later. The key is the MAC address. NICs
// that are already plugged have their own entries.
func (m *Manager) Reserve(networkID, network string, hosts map[string]Host) error {
	defer m.networks.Lock(network)()
	var pluggedHosts map[string]bool
	if len(hosts) > 0 {
		var err error
		if pluggedHosts, err = m.pluggedHosts(network); err != nil {
			return err
		}
	}
	var text strings.Builder
	for _, mac := range slices.Sorted(maps.Keys(hosts)) {
		if !pluggedHosts[mac] {
			text.WriteString(hosts[mac].line(mac))
		}
	}
	file := filepath.Join(m.hosts(network), reservedFile)
	if now, err := os.ReadFile(file); err == nil && string(now) == text.String() || err != nil && text.Len() == 0 {
		return nil
	}
	if err := m.createHostsDir(network); err != nil {
		return err
	}
	if err := errors.Join(os.WriteFile(file, []byte(text.String()), 0o644), os.Chmod(file, 0o644)); err != nil {
		return err
	}
	return m.reloadHosts(Host{NetworkID: networkID, Network: network})
}

// claim frees a NIC's static address if it is leased to a departed client. It fails if a plugged NIC holds the address,
// having leased it before it became static.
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
		pluggedHosts, err := m.pluggedHosts(h.Network)
		if err != nil {
			return err
		}
		if pluggedHosts[lease.Hwaddr] {
			return api.Errorf(api.BadRequest,
				"IP address %q is in use by %q, which has a DHCP lease for it", h.IPv4, cmp.Or(lease.Hostname, lease.Hwaddr)).
				WithHint("restart that instance so that it leases another address")
		}
		return m.releaseLeasesOf(Host{NetworkID: h.NetworkID, Network: h.Network}, lease.Hwaddr)
	}
	return nil
}

// pluggedHosts returns the MAC addresses, static addresses and names of the NICs that are plugged into a bridge.
func (m *Manager) pluggedHosts(network string) (map[string]bool, error) {
	files, err := os.ReadDir(m.hosts(network))
	if err != nil && !errors.Is(err, os.ErrNotExist) {
		return nil, err
	}
	fields := map[string]bool{}
	for _, file := range files {
		if file.Name() == reservedFile || file.Name() == targetHostsFile {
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
		return durable.IgnoreMissing(err)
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
	if err := errors.Join(m.createHostsDir(n.Settings.Host.Network), m.unreserve(n), m.writeStaticNames(n)); err != nil {
		return err
	}
	file := filepath.Join(m.hosts(n.Settings.Host.Network), linkName(n, ""))
	if err := errors.Join(os.WriteFile(file, []byte(n.Settings.Host.line(n.HWAddr)), 0o644), os.Chmod(file, 0o644)); err != nil {
		return err
	}
	return m.reloadHosts(n.Settings.Host)
}

// reloadHosts completes a change of the host files.
func (m *Manager) reloadHosts(h Host) error {
	if h.Overlay {
		return nil
	}
	defer m.servers.reload(h.NetworkID)
	return m.writeTargetHosts(h.Network)
}

// removeHost undoes addHost, and retains the leases of the interface.
func (m *Manager) removeHost(n NIC) error {
	if n.Settings.Host.Network == "" || n.HWAddr == "" {
		return nil
	}
	defer m.networks.Lock(n.Settings.Host.Network)()
	if err := m.removeStaticNames(n); err != nil {
		return err
	}
	if err := os.Remove(filepath.Join(m.hosts(n.Settings.Host.Network), linkName(n, ""))); err != nil && !errors.Is(err, os.ErrNotExist) {
		return err
	}
	if err := m.reloadHosts(n.Settings.Host); err != nil { // the next NIC repeats it before it is connected
		m.cfg.Log.Warn("cannot reserve the targets of network forwards", "network", n.Settings.Host.Network, "err", err)
	}
	if m.retain(n) != nil { // for example on a full disk, which must not block the deletion of a container
		return m.releaseLeasesOf(n.Settings.Host, n.HWAddr)
	}
	return nil
}
