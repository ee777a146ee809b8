package network

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"incusd/api"
)

// Given returns the IPv4 addresses that the DHCP server of a bridge gives out, as ranges FIRST-LAST with commas; "" if it
// gives none.
func Given(config map[string]string) string {
	ip, subnet, err := net.ParseCIDR(config["ipv4.address"])
	on, said := api.ParseBool(config["ipv4.dhcp"])
	if err != nil || said && !on {
		return ""
	}
	if ranges := api.ParseList(config["ipv4.dhcp.ranges"]); len(ranges) > 0 {
		return strings.Join(ranges, ",")
	}
	first, last := hosts(ip, subnet)
	return first.String() + "-" + last.String()
}

// OwnIPv6 returns the IPv6 address that a host on a bridge gives itself, which follows from its MAC address; "" if the
// bridge has none, or a DHCP server that gives others.
func OwnIPv6(config map[string]string, mac string) string {
	_, subnet, err := net.ParseCIDR(config["ipv6.address"])
	stateful, _ := api.ParseBool(config["ipv6.dhcp.stateful"])
	if err != nil || stateful {
		return ""
	}
	if ones, _ := subnet.Mask.Size(); ones != 64 {
		return ""
	}
	return append(slices.Clone(subnet.IP[:8]), linkLocal(mac)[8:]...).String()
}

// keepAddress keeps an IPv4 address for an interface that is to have one and has none yet.
func (m *Manager) keepAddress(note *nicNote) error {
	s := &note.NIC.Settings
	if s.Pick == "" || s.Host.IPv4 != "" {
		return nil
	}
	defer m.networks.Lock(s.Host.Network)()
	address, err := m.pick(note.NIC)
	if err != nil {
		return err
	}
	s.Host.IPv4 = address
	if err := m.noteNIC(*note); err != nil {
		return err
	}
	return m.writeHost(note.NIC)
}

// pick chooses the address that an interface has already, or one that nobody has. The caller has the turn of the network.
func (m *Manager) pick(n NIC) (string, error) {
	taken, err := m.taken(n)
	if err != nil {
		return "", err
	}
	for address, holder := range taken {
		if holder == n.HWAddr && inRanges(net.ParseIP(address), n.Settings.Pick) {
			return address, nil
		}
	}
	start := binary.BigEndian.Uint32([]byte(linkName(n, ""))[:4]) // so that it is likely to be the same each time
	for _, r := range api.ParseList(n.Settings.Pick) {
		first, last, err := parseRange(r)
		if err != nil || first.To4() == nil || last.To4() == nil {
			continue
		}
		from, size := binary.BigEndian.Uint32(first.To4()), binary.BigEndian.Uint32(last.To4())-binary.BigEndian.Uint32(first.To4())+1
		for i := range min(size, 1<<16) {
			address := ipv4(from + (start%size+i)%size).String()
			if _, isTaken := taken[address]; !isTaken {
				return address, nil
			}
		}
	}
	return "", api.Errorf(api.Conflict, "No address is free on network %q", n.Settings.Host.Network)
}

func inRanges(ip net.IP, ranges string) bool {
	return slices.ContainsFunc(api.ParseList(ranges), func(r string) bool {
		first, last, err := parseRange(r)
		return err == nil && bytes.Compare(first, ip) <= 0 && bytes.Compare(ip, last) <= 0
	})
}

// taken returns the addresses of a bridge that somebody has or that are kept, with the MAC address that has them.
func (m *Manager) taken(n NIC) (map[string]string, error) {
	taken := map[string]string{}
	if own, err := ipv4Of(n.Settings.Host.Network); err == nil {
		taken[own.String()] = ""
	}
	leases, err := os.ReadFile(filepath.Join(m.dir(Network{Name: n.Settings.Host.Network}), leaseFile))
	if err != nil && !os.IsNotExist(err) {
		return nil, err
	}
	for line := range strings.Lines(string(leases)) {
		if lease, ok := parseLease(line); ok {
			taken[lease.Address] = lease.Hwaddr
		}
	}
	dir := m.hosts(n.Settings.Host.Network)
	files, err := os.ReadDir(dir)
	if err != nil && !os.IsNotExist(err) {
		return nil, err
	}
	for _, file := range files {
		text, err := os.ReadFile(filepath.Join(dir, file.Name()))
		if err != nil {
			return nil, fmt.Errorf("read the hosts of a bridge: %w", err)
		}
		for line := range strings.Lines(string(text)) {
			parts := strings.Split(strings.TrimSpace(line), ",")
			if i := slices.IndexFunc(parts, func(p string) bool { return net.ParseIP(p) != nil }); i > 0 {
				taken[parts[i]] = parts[0]
			}
		}
	}
	return taken, nil
}
