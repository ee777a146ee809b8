package network

import (
	"fmt"
	"net"
	"strings"

	"github.com/vishvananda/netlink"
)

// preparePhysical configures a host interface for passthrough, and records its original settings.
func (m *Manager) preparePhysical(record nicRecord, link netlink.Link) error {
	n, was := record.NIC, link.Attrs()
	if n.Chosen {
		n.HWAddr = ""
	}
	if n.MTU != 0 && n.MTU != was.MTU {
		record.MTU = was.MTU
	}
	if n.HWAddr != "" && !strings.EqualFold(n.HWAddr, was.HardwareAddr.String()) {
		record.HWAddr = was.HardwareAddr.String()
	}
	if record.MTU == 0 && record.HWAddr == "" {
		return nil
	}
	if err := m.writeNICRecord(record); err != nil {
		return err
	}
	return configureLink(link, n.MTU, n.HWAddr)
}

// restorePhysical restores the original settings of a host interface, if it has returned from the container.
func restorePhysical(record nicRecord) error {
	if record.MTU == 0 && record.HWAddr == "" {
		return nil
	}
	link, err := find(record.Plugged.Link)
	if err != nil || link == nil {
		return err
	}
	return configureLink(link, record.MTU, record.HWAddr)
}

// configureLink sets the MTU and the MAC address of an interface, where they are given.
func configureLink(link netlink.Link, mtu int, mac string) error {
	if mtu != 0 {
		if err := netlink.LinkSetMTU(link, mtu); err != nil {
			return fmt.Errorf("set the MTU of %s to %d: %w", link.Attrs().Name, mtu, err)
		}
	}
	if mac == "" {
		return nil
	}
	address, err := net.ParseMAC(mac)
	if err == nil {
		err = netlink.LinkSetHardwareAddr(link, address)
	}
	if err != nil {
		return fmt.Errorf("set the MAC address of %s to %s: %w", link.Attrs().Name, mac, err)
	}
	return nil
}
