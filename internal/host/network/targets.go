package network

import (
	"cmp"
	"encoding/json"
	"errors"
	"maps"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"

	"incusd/api"
	"incusd/internal/base/durable"
)

// On an ordinary bridge, the target address of a forward belongs to the DHCP client that had it when it became a target. No other
// client can lease it, even after that one is deleted. Only a static address changes the owner. A NIC of another project than the
// owner's can take neither the address nor the owner's MAC address.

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
	// Container is that of the NIC that has last been the client, and Project the only project whose NICs may take the address. Each is
	// empty if it is unknown.
	Container, Project string
}

// KeepTargets replaces the targets of the forwards on an ordinary bridge, and returns them with their owners. projects has an entry
// for each target: the project for which the cluster has reserved it, or "". A bridge that does not exist is skipped.
// mayBeOld says that the targets may be older than these records, and their leases may have expired.
func (m *Manager) KeepTargets(bridge Network, projects map[netip.Addr]string, mayBeOld bool) (next []Target, err error) {
	defer m.networks.Lock(bridge.Name)()
	if _, err := os.Stat(filepath.Join(m.dir(bridge), markFile)); err != nil {
		return nil, durable.IgnoreMissing(err)
	}
	old := m.readTargets(bridge.Name)
	nics := sync.OnceValue(func() map[string]NIC { return m.knownNICs(bridge.Name) })
	for _, a := range slices.SortedFunc(maps.Keys(projects), netip.Addr.Compare) {
		t := Target{Address: a}
		if n := slices.IndexFunc(old, func(t Target) bool { return t.Address == a }); n >= 0 {
			t = old[n]
		} else {
			if t.Client, err = m.clientAt(bridge, a, nics(), mayBeOld && projects[a] == ""); err != nil {
				return nil, err
			}
			t.Container = nics()[t.Client].Container
		}
		t.Project = cmp.Or(m.projectOf(t.Container), projects[a], t.Project) // the container may have moved, or may be deleted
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

// knownNICs returns the plugged and the retained NICs of a bridge, by MAC address. It skips damaged files.
func (m *Manager) knownNICs(network string) map[string]NIC {
	nics := map[string]NIC{}
	for _, r := range m.Retained() {
		n := NIC{Container: r.Container, HWAddr: r.HWAddr}
		text, _ := os.ReadFile(m.retainedFile(r))
		if r.Network == network && json.Unmarshal(text, &n.Settings.Host) == nil {
			nics[n.HWAddr] = n
		}
	}
	containers, _ := os.ReadDir(m.nicDir("")) // it is missing until the first NIC is plugged
	for _, container := range containers {
		devices, _ := m.plugged(container.Name())
		for _, device := range devices {
			if record, _, _ := m.readNICRecord(container.Name(), device); record.NIC.Settings.Host.Network == network {
				nics[record.NIC.HWAddr] = record.NIC
			}
		}
	}
	return nics
}

// clientAt returns the client that has an address in a host file, as a lease, or as the last address of one of nics. An expired lease
// leaves no record. So if no NIC is known to have given the address up, mayInfer is set, and the last resort is the only NIC without a
// lease to which dnsmasq would offer the address first.
func (m *Manager) clientAt(bridge Network, a netip.Addr, nics map[string]NIC, mayInfer bool) (string, error) {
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
	var offered []string
	for _, mac := range slices.Sorted(maps.Keys(nics)) {
		switch n := nics[mac]; {
		case n.hasAddress(a) || SLAACAddress(bridge.Config, mac) == a.String():
			return mac, nil
		case n.Settings.Host.IPv4 == "" && !strings.Contains(string(leases), " "+mac+" ") && isFirstOffer(bridge, mac, a):
			offered = append(offered, mac)
		}
	}
	if !mayInfer || len(offered) != 1 {
		return nobody, durable.IgnoreMissing(err)
	}
	return offered[0], durable.IgnoreMissing(err)
}

// isFirstOffer reports whether dnsmasq offers an IPv4 address to a client without a lease, if that address is free. It starts its
// search of a range at the SDBM hash of the MAC address.
func isFirstOffer(bridge Network, mac string, a netip.Addr) bool {
	hardware, _ := net.ParseMAC(mac)
	var hash uint32
	for _, b := range hardware {
		hash = hash*65599 + uint32(b)
	}
	return slices.ContainsFunc(api.ParseList(DHCPRanges(bridge.Config)), func(r string) bool {
		from, size := ipv4Range(r)
		return size > 0 && ipv4(from+hash%size).String() == a.String()
	})
}

// hasAddress reports whether an address is one of the NIC's fixed ones.
func (n NIC) hasAddress(a netip.Addr) bool {
	return slices.Contains(Endpoint{IPv4: n.Settings.Host.IPv4, IPv6: n.Settings.Host.IPv6}.addresses(), a)
}

// projectOf returns the project of a container; "" if it is unknown.
func (m *Manager) projectOf(container string) string {
	if m.cfg.ProjectOf == nil {
		return ""
	}
	return m.cfg.ProjectOf(container)
}

// checkTargets refuses a NIC that would get a target of another project, by its MAC address or as a static address.
func (m *Manager) checkTargets(n NIC) error {
	if n.Settings.Host.Network == "" {
		return nil
	}
	for _, t := range m.readTargets(n.Settings.Host.Network) {
		if t.Project == "" || t.Container == n.Container || t.Project == m.projectOf(n.Container) {
			continue
		}
		const hint = "a network forward leads to it; %s, or let an administrator remove %s from the forward"
		if n.hasAddress(t.Address) {
			return api.Errorf(api.Conflict, "IP address %q is reserved for another project", t.Address).
				WithHint(hint, "choose another address", t.Address)
		}
		if t.Client == n.HWAddr {
			return api.Errorf(api.Conflict, "MAC address %q is reserved for another project", n.HWAddr).
				WithHint(hint, "change the NIC's hwaddr, unset volatile."+n.Device+".hwaddr", t.Address)
		}
	}
	return nil
}

// claimTargets makes a NIC the owner of the targets of its static addresses and its MAC address. The caller holds the network's lock.
func (m *Manager) claimTargets(n NIC) error {
	h := n.Settings.Host
	old := m.readTargets(h.Network)
	next := slices.Clone(old)
	for i, t := range old {
		if n.hasAddress(t.Address) || t.Client == n.HWAddr {
			next[i] = Target{Address: t.Address, Client: n.HWAddr, Container: n.Container, Project: m.projectOf(n.Container)}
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
