package network

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"strings"

	"github.com/vishvananda/netlink"
)

// mtuFile has the name of the parent whose MTU a network has changed, and the MTU that it had before.
const mtuFile = "mtu"

// physicalDriver hands the parent, or a VLAN interface on it, to NICs. It sets the parent's MTU while the network exists.
type physicalDriver struct{ parentDriver }

func (physicalDriver) createdLinks(n Network) []string {
	if name := vlanLink(n); name != "" {
		return []string{name}
	}
	return nil
}

func (physicalDriver) attachment(n Network) Attachment {
	return Attachment{Kind: "physical", Parent: cmp.Or(vlanLink(n), n.Config["parent"])}
}

func (physicalDriver) setUpLinks(m *Manager, n Network) ([]string, error) {
	return nil, m.setUpParent(n)
}

func (physicalDriver) pruneLinks(before, next Network) error {
	if old := vlanLink(before); old != vlanLink(next) {
		return removeVLAN(old, before)
	}
	return nil
}

func (physicalDriver) removeLinks(_ context.Context, m *Manager, n Network) error {
	name, was, err := m.savedMTU(n)
	if err != nil {
		return err
	}
	if err := removeVLAN(vlanLink(n), n); err != nil {
		return err
	}
	if name != "" {
		if err := m.restoreMTU(n, name, was); err != nil {
			return err
		}
	}
	_ = os.Remove(m.dir(n)) // fails if another network of that name uses the directory by now
	return nil
}

// vlanLink returns the name of the VLAN interface above the parent, or "" if the network has no VLAN.
func vlanLink(n Network) string {
	if n.Config["vlan"] == "" {
		return ""
	}
	return n.Config["parent"] + "." + n.Config["vlan"]
}

// setUpParent sets the MTU of the parent, and creates the VLAN interface if the network has one.
func (m *Manager) setUpParent(n Network) error {
	parent, err := linkByName(n.Config["parent"])
	if err != nil {
		return err
	}
	if err := m.setParentMTU(parent, n); err != nil {
		return err
	}
	name := vlanLink(n)
	if name == "" {
		return nil
	}
	if link, err := find(name); err != nil || link != nil {
		return err
	}
	id, err := strconv.Atoi(n.Config["vlan"])
	if err != nil {
		return err
	}
	vlan, err := createVLAN(name, parent, id, n)
	if err != nil {
		return err
	}
	return netlink.LinkSetUp(vlan)
}

// createVLAN creates a VLAN interface on the parent, and marks it as the network's.
func createVLAN(name string, parent netlink.Link, id int, n Network) (netlink.Link, error) {
	gvrp := n.Config["gvrp"] == "true"
	vlan := &netlink.Vlan{LinkAttrs: netlink.LinkAttrs{Name: name, ParentIndex: parent.Attrs().Index}, VlanId: id, Gvrp: &gvrp}
	if err := netlink.LinkAdd(vlan); err != nil {
		return nil, fmt.Errorf("create the VLAN interface %s: %w", name, err)
	}
	link, err := linkByName(name)
	if err != nil {
		return nil, err
	}
	if err := netlink.LinkSetAlias(link, vlanMark(n)); err != nil {
		return nil, err
	}
	return link, refuseAdvertisements(name)
}

func vlanMark(n Network) string { return "incus:" + n.ID }

// passVLANs marks the VLAN interfaces of a network that has got another ID.
func passVLANs(from, to Network) error {
	if from.ID == to.ID {
		return nil
	}
	for _, name := range to.driver().createdLinks(to) {
		link, err := find(name)
		if err == nil && link != nil && link.Attrs().Alias == vlanMark(from) {
			err = netlink.LinkSetAlias(link, vlanMark(to))
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// setParentMTU sets the network's MTU on the parent, and saves the original. If the network has no MTU, it restores
// the saved one.
func (m *Manager) setParentMTU(parent netlink.Link, n Network) error {
	name, was, err := m.savedMTU(n)
	if err != nil {
		return err
	}
	if name != "" && (name != parent.Attrs().Name || n.Config["mtu"] == "") {
		if err := m.restoreMTU(n, name, was); err != nil {
			return err
		}
		name = ""
	}
	if n.Config["mtu"] == "" {
		return nil
	}
	if name == "" {
		if err := m.writeFile(n, mtuFile, fmt.Sprintf("%s %d", parent.Attrs().Name, parent.Attrs().MTU)); err != nil {
			return err
		}
	}
	return setMTU(parent, n.Config["mtu"])
}

// savedMTU returns the interface whose MTU the network has changed, and its former MTU. name is "" if there is none.
func (m *Manager) savedMTU(n Network) (name, was string, err error) {
	saved, err := os.ReadFile(filepath.Join(m.dir(n), mtuFile))
	if errors.Is(err, fs.ErrNotExist) {
		return "", "", nil
	}
	name, was, _ = strings.Cut(string(saved), " ")
	return name, was, err
}

// restoreMTU restores the original MTU of an interface, if that still exists.
func (m *Manager) restoreMTU(n Network, name, was string) error {
	link, err := find(name)
	if err != nil {
		return err
	}
	if link != nil {
		if err := setMTU(link, was); err != nil {
			return err
		}
	}
	return os.Remove(filepath.Join(m.dir(n), mtuFile))
}

// removeVLAN removes the VLAN interface, if it was created for the network.
func removeVLAN(name string, n Network) error {
	if name == "" {
		return nil
	}
	link, err := find(name)
	if err != nil || link == nil || link.Attrs().Alias != vlanMark(n) {
		return err
	}
	return netlink.LinkDel(link)
}
