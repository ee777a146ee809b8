package network

import (
	"context"
	"encoding/hex"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"

	"incusd/internal/base/durable"

	"golang.org/x/sys/unix"
)

// releaseLeasesOf releases the DHCPv4 leases of a MAC address. DHCPv6 leases record none, so they are found by the name
// or the static address of the host. The caller holds the network's lock.
func (m *Manager) releaseLeasesOf(h Host, mac string) error {
	bridge := Network{ID: h.NetworkID, Name: h.Network}
	text, err := os.ReadFile(filepath.Join(m.dir(bridge), leaseFile))
	if err != nil {
		return durable.IgnoreMissing(err)
	}
	isOwn6 := func(line string) bool {
		lease, _ := parseLease(line)
		return strings.Contains(lease.Address, ":") &&
			(h.Name != "" && strings.EqualFold(lease.Hostname, h.Name) || net.ParseIP(lease.Address).Equal(net.ParseIP(h.IPv6)))
	}
	isOwn := func(line string) bool {
		lease, ok := parseLease(line)
		return ok && lease.Hwaddr == mac || isOwn6(line)
	}
	own := slices.DeleteFunc(strings.Split(string(text), "\n"), func(line string) bool { return !isOwn(line) })
	// A DHCPv6 release needs a link-local address, which a bridge without running containers may lack.
	if len(own) > 0 && (m.servers.Get(bridge.ID) == nil || slices.ContainsFunc(own, isOwn6)) {
		return m.deleteLeases(bridge, isOwn)
	}
	for _, line := range own {
		if err := release(bridge.Name, strings.Fields(line)); err != nil {
			return fmt.Errorf("release the lease of %s: %w", mac, err)
		}
	}
	return nil
}

// deleteLeases removes lines from the lease file. dnsmasq reads that only when it starts, so it is restarted.
func (m *Manager) deleteLeases(bridge Network, matches func(line string) bool) error {
	defer m.resumeServer(m.servers.Get(bridge.ID))
	if err := m.stopServer(bridge); err != nil {
		return err
	}
	text, err := os.ReadFile(filepath.Join(m.dir(bridge), leaseFile))
	if err != nil {
		return err
	}
	return m.writeFile(bridge, leaseFile, strings.Join(slices.DeleteFunc(strings.SplitAfter(string(text), "\n"), matches), ""))
}

// release sends a DHCP release for a lease to the bridge's dnsmasq, on behalf of the client. lease holds the fields of
// a line of the lease file.
func release(bridge string, lease []string) error {
	address, mac := net.ParseIP(lease[2]).To4(), lease[1]
	server, err := ipv4Of(bridge)
	if err != nil || server == nil || address == nil {
		return err
	}
	hardware, err := net.ParseMAC(mac)
	if err != nil {
		return err
	}
	packet := make([]byte, 236, 300)
	packet[0], packet[1], packet[2] = 1, 1, 6 // a request, from an Ethernet address of 6 bytes
	copy(packet[12:], address)
	copy(packet[28:], hardware)
	packet = append(packet, 99, 130, 83, 99) // options follow
	packet = append(packet, 53, 1, 7)        // it is a release
	packet = append(append(packet, 54, 4), server...)
	if client, err := hex.DecodeString(strings.ReplaceAll(lease[4], ":", "")); err == nil && len(client) < 256 { // "*": it has given none
		packet = append(append(packet, 61, byte(len(client))), client...)
	}
	packet = append(packet, 255)
	return send(bridge, server, packet)
}

// ipv4Of returns the IPv4 address of an interface; nil if it has none.
func ipv4Of(name string) (net.IP, error) {
	link, err := find(name)
	if err != nil || link == nil {
		return nil, err
	}
	all, err := addressesOf(link)
	for _, a := range all {
		if ip := a.IP.To4(); ip != nil {
			return ip, err
		}
	}
	return nil, err
}

// send sends a packet to the DHCP server of a bridge. The server accepts only packets that arrive on that bridge.
func send(bridge string, server net.IP, packet []byte) error {
	config := net.ListenConfig{Control: func(_, _ string, c syscall.RawConn) error {
		var bound error
		err := c.Control(func(fd uintptr) { bound = unix.BindToDevice(int(fd), bridge) })
		return errors.Join(err, bound)
	}}
	conn, err := config.ListenPacket(context.Background(), "udp4", ":0")
	if err != nil {
		return err
	}
	defer conn.Close()
	_, err = conn.WriteTo(packet, &net.UDPAddr{IP: server, Port: 67})
	return err
}
