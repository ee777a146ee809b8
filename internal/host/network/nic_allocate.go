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

// DHCPRanges returns the IPv4 ranges that a bridge's DHCP server assigns, as comma-separated FIRST-LAST; "" if there
// are none.
func DHCPRanges(config map[string]string) string {
	ip, subnet, err := net.ParseCIDR(config["ipv4.address"])
	on, isSet := api.ParseBool(config["ipv4.dhcp"])
	if err != nil || isSet && !on {
		return ""
	}
	if ranges := api.ParseList(config["ipv4.dhcp.ranges"]); len(ranges) > 0 {
		return strings.Join(ranges, ",")
	}
	first, last := hosts(ip, subnet)
	return first.String() + "-" + last.String()
}

// SLAACAddress returns the IPv6 address that a host on a bridge derives from its MAC address; "" if the bridge has no
// IPv6 address or uses stateful DHCPv6.
func SLAACAddress(config map[string]string, mac string) string {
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

// allocateAddress allocates an IPv4 address for a NIC that needs one and has none yet. isConnected says that its container may be
// talking to dnsmasq.
func (m *Manager) allocateAddress(record *nicRecord, isConnected bool) error {
	s := &record.NIC.Settings
	if s.Pick == "" || s.Host.IPv4 != "" {
		return nil
	}
	defer m.networks.Lock(s.Host.Network)()
	address, isOwn, err := m.pick(record.NIC)
	if err == nil && !isOwn && isConnected {
		// dnsmasq may be rewriting its lease file, or may grant a lease before it reads the host file. The container would then
		// use an address that its filter drops.
		bridge := Network{ID: s.Host.NetworkID, Name: s.Host.Network}
		defer m.resumeServer(m.servers.Get(bridge.ID))
		if err := m.stopServer(bridge); err != nil {
			return err
		}
		address, _, err = m.pick(record.NIC)
	}
	if err != nil {
		return err
	}
	s.Host.IPv4 = address
	if err := m.writeNICRecord(*record); err != nil {
		return err
	}
	return m.writeHost(record.NIC)
}

// pick returns the NIC's own address, or else a free one. The caller holds the network's lock.
func (m *Manager) pick(n NIC) (address string, isOwn bool, err error) {
	for _, t := range m.readTargets(n.Settings.Host.Network) {
		if t.Client == n.HWAddr && inRanges(net.ParseIP(t.Address.String()), n.Settings.Pick) {
			return t.Address.String(), true, nil
		}
	}
	taken, err := m.taken(n)
	if err != nil {
		return "", false, err
	}
	for address, holder := range taken {
		if holder == n.HWAddr && inRanges(net.ParseIP(address), n.Settings.Pick) {
			return address, true, nil
		}
	}
	start := binary.BigEndian.Uint32([]byte(linkName(n, ""))[:4]) // so that it is likely to be the same each time
	for _, r := range api.ParseList(n.Settings.Pick) {
		from, size := ipv4Range(r)
		for i := range min(size, 1<<16) {
			address := ipv4(from + (start%size+i)%size).String()
			if _, isTaken := taken[address]; !isTaken {
				return address, false, nil
			}
		}
	}
	return "", false, api.Errorf(api.Conflict, "No free address on network %q", n.Settings.Host.Network)
}

// ipv4Range returns the first address and the size of a range FIRST-LAST. The size of an invalid range is 0.
func ipv4Range(text string) (from, size uint32) {
	first, last, err := parseRange(text)
	if err != nil || first.To4() == nil || last.To4() == nil {
		return 0, 0
	}
	from = binary.BigEndian.Uint32(first.To4())
	return from, binary.BigEndian.Uint32(last.To4()) - from + 1
}

func inRanges(ip net.IP, ranges string) bool {
	return slices.ContainsFunc(api.ParseList(ranges), func(r string) bool {
		first, last, err := parseRange(r)
		return err == nil && bytes.Compare(first, ip) <= 0 && bytes.Compare(ip, last) <= 0
	})
}

// taken returns the leased and reserved addresses of a bridge, with the MAC address of each.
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
			return nil, fmt.Errorf("read the DHCP reservations of a bridge: %w", err)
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
