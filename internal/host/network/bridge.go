package network

import (
	"bytes"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"

	"github.com/vishvananda/netlink"

	"incusd/api"
)

// defaultMTU is the MTU of a bridge whose network does not set one.
const defaultMTU = 1500

// markFile holds the mark of the bridge that this daemon has created, or is about to create.
const markFile = "mark"

// mark returns the alias of a bridge that this daemon creates.
func (m *Manager) mark(n Network) string {
	return fmt.Sprintf("incus:%s/%s/%s", m.cfg.Owner(), n.Project, n.Name)
}

// isOurs reports whether a link is the bridge of this network. Its alias is the cluster's mark, or the mark in
// markFile, which may have the ID of a former cluster.
func (m *Manager) isOurs(link netlink.Link, n Network) bool {
	if link.Type() != "bridge" {
		return false
	}
	saved, err := os.ReadFile(filepath.Join(m.dir(n), markFile))
	alias := link.Attrs().Alias
	return alias == m.mark(n) || err == nil && alias != "" && alias == string(saved)
}

// checkBridge rejects a bridge whose name belongs to a foreign interface, or whose ports are unusable.
func (m *Manager) checkBridge(n Network, formerName string) error {
	link, err := find(n.Name)
	if err != nil {
		return err
	}
	if link != nil && !m.isOurs(link, n) {
		return api.Errorf(api.Conflict, "Network interface %q already exists", n.Name).
			WithHint("choose another name; to remove a bridge left by a previous daemon, see docs/how-to/networks.md")
	}
	return checkPorts(n, formerName)
}

// setUpLinks creates the bridge if necessary and applies its configuration, except for NAT, DHCP and DNS. It returns
// the names of the ports that do not exist yet.
func (bridgeDriver) setUpLinks(m *Manager, n Network) (missing []string, err error) {
	if err := m.writeFile(n, markFile, m.mark(n)); err != nil {
		return nil, err
	}
	link, err := find(n.Name)
	if err != nil {
		return nil, err
	}
	if link == nil {
		if link, err = m.createBridge(n); err != nil {
			return nil, err
		}
	}
	if err := netlink.LinkSetAlias(link, m.mark(n)); err != nil {
		return nil, fmt.Errorf("mark the bridge: %w", err)
	}
	for _, step := range []func() error{
		func() error { return joinManagedGroup(link) },
		func() error { return m.setHardwareAddress(link, n) },
		func() error { return m.setBridgeMTU(link, n) },
		func() error { return setSnooping(link, n.Config[snoopingKey]) },
		func() error { return configureIPv6(n) },
		func() error { return setAddresses(link, n) },
		func() error { return netlink.LinkSetUp(link) },
		func() error { return setRoutes(link, n) },
		func() error { missing, err = m.attach(link, n); return err },
		func() error { return enableForwarding(n) },
	} {
		if err := step(); err != nil {
			return missing, err
		}
	}
	return missing, nil
}

// createBridge creates the bridge under a temporary name, marks it and renames it, so that a bridge with the final name
// always has a mark. Another member that shares the bridge may be faster.
func (m *Manager) createBridge(n Network) (netlink.Link, error) {
	if err := m.removeDraft(n); err != nil {
		return nil, err
	}
	draft := m.draftName(n)
	bridge := &netlink.Bridge{LinkAttrs: netlink.LinkAttrs{Name: draft, HardwareAddr: m.hardwareAddress(n)}}
	if err := netlink.LinkAdd(bridge); err != nil {
		return nil, fmt.Errorf("create the bridge: %w", err)
	}
	link, err := linkByName(draft)
	if err != nil {
		return nil, err
	}
	if err := netlink.LinkSetAlias(link, m.mark(n)); err != nil {
		return nil, fmt.Errorf("mark the bridge: %w", err)
	}
	if err := netlink.LinkSetName(link, n.Name); errors.Is(err, syscall.EEXIST) {
		if err := errors.Join(m.removeDraft(n), m.checkBridge(n, n.Name)); err != nil {
			return nil, err
		}
	} else if err != nil {
		return nil, fmt.Errorf("rename the bridge: %w", err)
	}
	return linkByName(n.Name)
}

// draftName returns the temporary name of the bridge. It derives from the directory, which is unique to this daemon.
func (m *Manager) draftName(n Network) string {
	sum := sha256.Sum256([]byte(m.dir(n)))
	return fmt.Sprintf("i%x", sum[:6])
}

// removeDraft removes a bridge that still has its temporary name.
func (m *Manager) removeDraft(n Network) error {
	link, err := find(m.draftName(n))
	if err != nil || link == nil {
		return err
	}
	return netlink.LinkDel(link)
}

func (m *Manager) setHardwareAddress(link netlink.Link, n Network) error {
	desired := m.hardwareAddress(n)
	if bytes.Equal(link.Attrs().HardwareAddr, desired) {
		return nil
	}
	// The kernel announces the change, or running containers would send to the former address until their caches expire.
	for _, key := range []string{"net/ipv4/conf/" + n.Name + "/arp_notify", "net/ipv6/conf/" + n.Name + "/ndisc_notify"} {
		if err := sysctl(key, "1"); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
	}
	if err := netlink.LinkSetHardwareAddr(link, desired); err != nil {
		return fmt.Errorf("set the MAC address of %s to %s: %w", n.Name, desired, err)
	}
	return nil
}

// setBridgeMTU sets the configured MTU. Without one, the kernel uses the smallest MTU of the ports. That is intended for
// external interfaces, but not for a NIC that an earlier version plugged with its own MTU on the host end.
func (m *Manager) setBridgeMTU(link netlink.Link, n Network) error {
	if isOverlay(n) && n.Config["bridge.mtu"] == "" {
		return setMTU(link, strconv.Itoa(m.lastOverlayMTU(n)))
	}
	if n.Config["bridge.mtu"] == "" && len(ports(n)) == 0 && link.Attrs().MTU < defaultMTU {
		return setMTU(link, strconv.Itoa(defaultMTU))
	}
	return setMTU(link, n.Config["bridge.mtu"])
}

func setMTU(link netlink.Link, text string) error {
	if text == "" {
		return nil
	}
	mtu, err := strconv.Atoi(text)
	if err != nil || link.Attrs().MTU == mtu {
		return err
	}
	if err := netlink.LinkSetMTU(link, mtu); err != nil {
		return fmt.Errorf("set the MTU of %s to %d: %w", link.Attrs().Name, mtu, err)
	}
	return nil
}

const snoopingKey = "bridge.multicast_snooping"

// setSnooping turns multicast snooping on or off. Without a value, the bridge keeps its setting.
func setSnooping(link netlink.Link, value string) error {
	if value == "" {
		return nil
	}
	// netlink would send all attributes of link again, including an MTU or a MAC address that has changed since.
	bridge := &netlink.Bridge{LinkAttrs: netlink.NewLinkAttrs()}
	bridge.Name, bridge.Index = link.Attrs().Name, link.Attrs().Index
	if err := netlink.BridgeSetMcastSnoop(bridge, value == "true"); err != nil {
		return fmt.Errorf("set multicast snooping of %s: %w", bridge.Name, err)
	}
	return nil
}

// configureIPv6 disables autoconfiguration on the bridge, and IPv6 altogether if the bridge has no IPv6 address.
func configureIPv6(n Network) error {
	off := "0"
	if address(n, "ipv6.address") == "" {
		off = "1"
	}
	// During duplicate address detection, dnsmasq could not answer the first container's router solicitation.
	for _, s := range [][2]string{{"accept_ra", "0"}, {"accept_dad", "0"}, {"autoconf", "0"}, {"disable_ipv6", off}} {
		if err := sysctl("net/ipv6/conf/"+n.Name+"/"+s[0], s[1]); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
	}
	return nil
}

func sysctl(key, value string) error {
	path := "/proc/sys/" + key
	if now, err := os.ReadFile(path); err == nil && strings.TrimSpace(string(now)) == value {
		return nil
	}
	return os.WriteFile(path, []byte(value), 0)
}

// address returns the value of an address key, such as "10.0.0.1/24"; "" if the network has no such address.
func address(n Network, key string) string {
	if a := n.Config[key]; a != "none" {
		return a
	}
	return ""
}

// setAddresses gives the bridge its addresses and removes others.
func setAddresses(link netlink.Link, n Network) error {
	var desired []string
	for _, key := range []string{"ipv4.address", "ipv6.address"} {
		if a := address(n, key); a != "" {
			desired = append(desired, a)
		}
	}
	return replaceAddresses(link, desired, deleteAddress)
}

// replaceAddresses gives an interface the desired addresses, in CIDR notation, and removes others except link-local ones.
func replaceAddresses(link netlink.Link, desired []string, remove func(netlink.Link, netlink.Addr) error) error {
	now, err := addressesOf(link)
	if err != nil {
		return err
	}
	for _, a := range now {
		if text := a.IPNet.String(); slices.Contains(desired, text) {
			desired = slices.DeleteFunc(desired, func(s string) bool { return s == text })
		} else if !a.IP.IsLinkLocalUnicast() {
			if err := remove(link, a); err != nil {
				return err
			}
		}
	}
	for _, text := range desired {
		a, err := netlink.ParseAddr(text)
		if err != nil {
			return err
		}
		a.Flags = 0x02 // IFA_F_NODAD: no other host on this bridge can have the address, so the kernel need not look for one
		if err := netlink.AddrReplace(link, a); err != nil {
			return fmt.Errorf("configure %s with the address %s: %w", link.Attrs().Name, text, err)
		}
	}
	return nil
}

// removeLinks removes the bridge, if it is ours, and everything that belongs to it.
func (bridgeDriver) removeLinks(ctx context.Context, m *Manager, n Network) error {
	if err := m.removeDraft(n); err != nil {
		return err
	}
	link, err := find(n.Name)
	if err != nil {
		return err
	}
	ours := link != nil && m.isOurs(link, n)
	if link == nil {
		_, err := os.Stat(filepath.Join(m.dir(n), markFile))
		ours = err == nil // something else has removed it, or an earlier removal was interrupted
	}
	if ours {
		if err := m.removeOverlay(ctx, n, false); err != nil {
			return err
		}
		if err := m.removeRules(ctx, n); err != nil {
			return err
		}
	}
	if ours && link != nil {
		if err := m.detachAll(n); err != nil {
			return err
		}
		// Another member that shares the bridge may just have removed it.
		if err := netlink.LinkDel(link); err != nil && !errors.Is(err, syscall.ENODEV) {
			return fmt.Errorf("remove the bridge: %w", err)
		}
	}
	return os.RemoveAll(m.dir(n))
}
