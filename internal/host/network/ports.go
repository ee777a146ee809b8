package network

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/vishvananda/netlink"

	"incusd/api"
	"incusd/internal/base/collect"
)

// portsFile lists the interfaces that this daemon has added to a bridge, to distinguish them from those added by
// others, even after an interrupted change.
const portsFile = "ports"

// A port is a host interface that belongs to a bridge.
type port struct {
	name string
	// parent and vlan are set if this daemon creates the interface as a VLAN of parent. parent is empty for an existing
	// interface.
	parent string
	vlan   int
}

// parsePort reads NAME or NAME/PARENT/VLAN.
func parsePort(entry string) (port, error) {
	parts := strings.Split(entry, "/")
	p := port{name: strings.TrimSpace(parts[0])}
	if len(parts) == 3 {
		p.parent = strings.TrimSpace(parts[1])
		id, err := strconv.Atoi(strings.TrimSpace(parts[2]))
		if err != nil || id < 1 || id > 4094 {
			return port{}, fmt.Errorf("%q does not end in a VLAN ID from 1 to 4094", entry)
		}
		p.vlan = id
		if err := checkInterfaceName(p.parent); err != nil {
			return port{}, err
		}
	} else if len(parts) != 1 {
		return port{}, fmt.Errorf("%q is neither an interface name nor NAME/PARENT/VLAN", entry)
	}
	return p, checkInterfaceName(p.name)
}

// ports returns the configured ports of the network's bridge.
func ports(n Network) []port {
	var all []port
	for _, entry := range api.ParseList(n.Config["bridge.external_interfaces"]) {
		if p, err := parsePort(entry); err == nil {
			all = append(all, p)
		}
	}
	return all
}

// checkPorts rejects interfaces that cannot be ports. A missing interface is accepted, since it may appear later. An
// interface that is not there is accepted, since it may still come. So is one that is a port of this bridge under its
// former name.
func checkPorts(n Network, former string) error {
	for _, p := range ports(n) {
		link, err := find(p.name)
		if err != nil {
			return err
		}
		if link == nil {
			err = p.checkParent()
		} else {
			err = p.check(link, n.Name, former)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// checkParent rejects a VLAN whose parent interface is missing.
func (p port) checkParent() error {
	if p.parent == "" {
		return nil
	}
	parent, err := find(p.parent)
	if err == nil && parent == nil {
		return api.Errorf(api.ConfigInvalid, "Parent interface %q of %q doesn't exist on this member", p.parent, p.name)
	}
	return err
}

func (p port) check(link netlink.Link, bridge, former string) error {
	if p.parent != "" {
		vlan, ok := link.(*netlink.Vlan)
		parent, err := find(p.parent)
		if err != nil {
			return err
		}
		if !ok || vlan.VlanId != p.vlan || parent == nil || parent.Attrs().Index != vlan.ParentIndex {
			return api.Errorf(api.ConfigInvalid, "External interface %q already exists and is not VLAN %d of %q", p.name, p.vlan, p.parent)
		}
	}
	switch {
	case isPortOf(link, bridge), isPortOf(link, former):
		return nil
	case link.Attrs().MasterIndex != 0:
		return api.Errorf(api.ConfigInvalid, "External interface %q belongs to another bridge or bond", p.name)
	}
	addresses, err := addressesOf(link)
	if err != nil {
		return err
	}
	for _, a := range addresses {
		if a.IP.IsGlobalUnicast() {
			return api.Errorf(api.ConfigInvalid, "Only unconfigured network interfaces can be bridged: %q has the address %s", p.name, a.IPNet)
		}
	}
	return nil
}

func isPortOf(link netlink.Link, bridge string) bool {
	master, err := find(bridge)
	return err == nil && master != nil && link.Attrs().MasterIndex == master.Attrs().Index
}

// attach adds the configured ports to the bridge, and removes those of an earlier configuration. It returns the names
// of the missing ports.
func (m *Manager) attach(bridge netlink.Link, n Network) (absent []string, err error) {
	desired := ports(n)
	if err := m.detachOthers(n, desired); err != nil {
		return nil, err
	}
	for _, p := range desired {
		link, err := p.link(n)
		if err != nil {
			return nil, err
		}
		if link == nil {
			absent = append(absent, p.name)
			continue
		}
		if err := errors.Join(netlink.LinkSetMaster(link, bridge), netlink.LinkSetUp(link)); err != nil {
			return nil, fmt.Errorf("attach %s to %s: %w", p.name, n.Name, err)
		}
	}
	return absent, nil
}

// detachOthers removes the ports that are no longer configured, and records the configured ones.
func (m *Manager) detachOthers(n Network, desired []port) error {
	recorded, err := os.ReadFile(filepath.Join(m.dir(n), portsFile))
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	names := collect.Map(desired, func(p port) string { return p.name })
	if string(recorded) == strings.Join(names, "\n") {
		return nil
	}
	old := strings.Fields(string(recorded))
	// The old ports stay recorded until they are removed.
	if err := m.writeFile(n, portsFile, strings.Join(append(slices.Clone(old), names...), "\n")); err != nil {
		return err
	}
	for _, name := range old {
		if !slices.Contains(names, name) {
			if err := detach(name, n); err != nil {
				return err
			}
		}
	}
	return m.writeFile(n, portsFile, strings.Join(names, "\n"))
}

// detachAll removes all recorded and configured ports from the bridge.
func (m *Manager) detachAll(n Network) error {
	for _, p := range ports(n) {
		if err := detach(p.name, n); err != nil {
			return err
		}
	}
	return m.detachOthers(n, nil)
}

// link returns the port's interface, or nil if it is missing. It creates a VLAN interface if necessary.
func (p port) link(n Network) (netlink.Link, error) {
	link, err := find(p.name)
	if err != nil || link != nil || p.parent == "" {
		return link, err
	}
	parent, err := linkByName(p.parent)
	if err != nil {
		return nil, fmt.Errorf("parent interface %q: %w", p.parent, err)
	}
	return createVLAN(p.name, parent, p.vlan, n)
}

// detach undoes attach for an interface, if that still exists.
func detach(name string, n Network) error {
	link, err := find(name)
	if err != nil || link == nil {
		return err
	}
	if link.Attrs().Alias == vlanMark(n) {
		return netlink.LinkDel(link)
	}
	if !isPortOf(link, n.Name) {
		return nil
	}
	if err := netlink.LinkSetNoMaster(link); err != nil {
		return fmt.Errorf("detach %s from %s: %w", name, n.Name, err)
	}
	return nil
}
