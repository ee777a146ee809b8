package network

import (
	"encoding/json"
	"errors"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"incusd/internal/durable"
)

// On an ordinary bridge, the target address of a forward belongs to the DHCP client that had it when it became a target. No other
// client can lease it, even after that one is deleted. Only a static address changes the owner.

const (
	// targetsFile, in the directory of a bridge, lists its targets.
	targetsFile = "targets.json"
	// targetHostsFile, in hostsDir, reserves the targets that no other host file has.
	targetHostsFile = "targets"
	// nobody is a MAC address that no client has.
	nobody = "ff:ff:ff:ff:ff:ff"
)

// A Target is the target address of a forward, with its owner.
type Target struct {
	Address netip.Addr
	// Client is a MAC address, or "id:" and the DUID of a DHCPv6 client.
	Client string
}

// KeepTargets replaces the targets of the forwards on an ordinary bridge, and returns them with their owners. A bridge that does
// not exist is skipped.
func (m *Manager) KeepTargets(bridge Network, addresses []netip.Addr) (next []Target, err error) {
	defer m.networks.Lock(bridge.Name)()
	if _, err := os.Stat(filepath.Join(m.dir(bridge), markFile)); err != nil {
		return nil, durable.IgnoreMissing(err)
	}
	old := m.readTargets(bridge.Name)
	for _, a := range slices.Compact(slices.SortedFunc(slices.Values(addresses), netip.Addr.Compare)) {
		t := Target{Address: a}
		if n := slices.IndexFunc(old, func(t Target) bool { return t.Address == a }); n >= 0 {
			t = old[n]
		} else if t.Client, err = m.clientAt(bridge, a); err != nil {
			return nil, err
		}
		next = append(next, t)
	}
	if slices.Equal(old, next) {
		return next, nil
	}
	// This file comes first. If the host files then fail, the next NIC that is plugged writes them.
	if err := durable.WriteJSON(filepath.Join(m.dir(bridge), targetsFile), next); err != nil {
		return nil, err
	}
	return next, m.reloadHosts(Host{NetworkID: bridge.ID, Network: bridge.Name})
}

// readTargets returns no targets if their file is missing or damaged. KeepTargets then determines the owners again.
func (m *Manager) readTargets(network string) (targets []Target) {
	text, err := os.ReadFile(filepath.Join(m.dir(Network{Name: network}), targetsFile))
	if err != nil || json.Unmarshal(text, &targets) != nil {
		return nil
	}
	return targets
}

// clientAt returns the client that has an address in a host file, as a lease, or as the last address of an unplugged NIC.
func (m *Manager) clientAt(bridge Network, a netip.Addr) (string, error) {
	entries, err := m.hostEntries(bridge.Name)
	if err != nil {
		return "", err
	}
	if n := slices.IndexFunc(entries, func(e hostEntry) bool { return slices.Contains(e.addresses, a) }); n >= 0 {
		return entries[n].mac, nil
	}
	leases, err := os.ReadFile(filepath.Join(m.dir(bridge), leaseFile))
	for line := range strings.Lines(string(leases)) {
		if lease, ok := parseLease(line); ok && lease.Address == a.String() && a.Is4() {
			return lease.Hwaddr, nil
		} else if ok && lease.Address == a.String() {
			return "id:" + strings.Fields(line)[4], nil
		}
	}
	for _, r := range m.Retained() {
		var h Host
		text, _ := os.ReadFile(m.retainedFile(r)) // see releaseRetained
		if r.Network == bridge.Name && json.Unmarshal(text, &h) == nil && h.IPv4 == a.String() {
			return r.HWAddr, nil
		}
	}
	return nobody, durable.IgnoreMissing(err)
}

// claimTargets makes a NIC the owner of the targets that are its static addresses. The caller holds the network's lock.
func (m *Manager) claimTargets(n NIC) error {
	h := n.Settings.Host
	old := m.readTargets(h.Network)
	next := slices.Clone(old)
	for i, t := range old {
		if slices.Contains(Endpoint{IPv4: h.IPv4, IPv6: h.IPv6}.addresses(), t.Address) {
			next[i].Client = n.HWAddr
		}
	}
	if slices.Equal(old, next) {
		return nil
	}
	return durable.WriteJSON(filepath.Join(m.dir(Network{Name: h.Network}), targetsFile), next)
}

// writeTargetHosts adds the targets to the host files. dnsmasq uses one entry for each address and for each client, so the target of
// a plugged NIC goes into that NIC's own file. The caller holds the network's lock, and reloads dnsmasq.
func (m *Manager) writeTargetHosts(network string) error {
	file := filepath.Join(m.hosts(network), targetHostsFile)
	targets := m.readTargets(network)
	if len(targets) == 0 {
		return durable.IgnoreMissing(os.Remove(file))
	}
	entries, err := m.hostEntries(network)
	if err != nil {
		return err
	}
	var lines string
	for _, t := range targets {
		n := slices.IndexFunc(entries, func(e hostEntry) bool { return e.mac == t.Client })
		h := Host{IPv4: t.Address.String()}
		if t.Address.Is6() {
			h = Host{IPv6: t.Address.String()}
		}
		switch {
		case slices.ContainsFunc(entries, func(e hostEntry) bool { return slices.Contains(e.addresses, t.Address) }):
		case n < 0:
			lines += h.line(t.Client)
		case t.Address.Is6() || entries[n].file == reservedFile || slices.ContainsFunc(entries[n].addresses, netip.Addr.Is4):
			lines += h.line(nobody)
		default:
			e := &entries[n]
			e.addresses = append(e.addresses, t.Address)
			line := strings.Replace(e.line, e.mac, e.mac+","+h.IPv4, 1)
			err = errors.Join(err, os.WriteFile(filepath.Join(m.hosts(network), e.file), []byte(line), 0o644))
		}
	}
	return errors.Join(err, m.createHostsDir(network), os.WriteFile(file, []byte(lines), 0o644), os.Chmod(file, 0o644))
}

// A hostEntry is a line of a host file.
type hostEntry struct {
	file, line, mac string
	addresses       []netip.Addr
}

// hostEntries returns the lines of a bridge's host files, except for those of targetHostsFile.
func (m *Manager) hostEntries(network string) (entries []hostEntry, err error) {
	files, err := os.ReadDir(m.hosts(network))
	if err != nil {
		return nil, durable.IgnoreMissing(err)
	}
	for _, file := range files {
		if file.Name() == targetHostsFile {
			continue
		}
		text, err := os.ReadFile(filepath.Join(m.hosts(network), file.Name()))
		if err != nil {
			return nil, err
		}
		for line := range strings.Lines(string(text)) {
			fields := strings.Split(strings.TrimSpace(line), ",")
			e := hostEntry{file: file.Name(), line: line, mac: fields[0]}
			for _, field := range fields[1:] {
				if a, err := netip.ParseAddr(strings.Trim(field, "[]")); err == nil {
					e.addresses = append(e.addresses, a)
				}
			}
			entries = append(entries, e)
		}
	}
	return entries, nil
}
