package network

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"syscall"

	"github.com/vishvananda/netlink"

	"incusd/internal/base/collect"
)

// A bridge with plugged NICs is renamed in place, so that its containers keep their links, leases and connections. Every step can be
// repeated after a crash, and a rename in the opposite direction undoes it.

// nicsToRename returns the NICs on a bridge that changes its name, under either name, sorted by container.
func (m *Manager) nicsToRename(from, to Network) []nicRecord {
	if from.Name == to.Name || !TraitsOf(from.Type).OwnsBridge {
		return nil
	}
	return m.nicsOn(from.Name, to.Name)
}

// HasNICs reports whether a container's NIC is plugged into the bridge with that name.
func (m *Manager) HasNICs(name string) bool { return len(m.nicsOn(name)) > 0 }

// nicsOn returns the plugged NICs that have one of the parents, sorted by container.
func (m *Manager) nicsOn(parents ...string) (records []nicRecord) {
	containers, _ := os.ReadDir(m.nicDir("")) // it is missing until the first NIC is plugged
	for _, container := range containers {
		devices, _ := m.plugged(container.Name()) // it may just have been unplugged
		for _, device := range devices {
			record, _, _ := m.readNICRecord(container.Name(), device)
			if slices.Contains(parents, record.NIC.Parent) {
				records = append(records, record)
			}
		}
	}
	return records
}

// renameInPlace gives the interface, the files and the NICs of a bridge the name of to. The caller holds links and the NICs' locks.
func (m *Manager) renameInPlace(ctx context.Context, from, to Network, nics []nicRecord) error {
	// The rules for the new name come first, so that no packet escapes NAT, isolation or an ACL.
	if err := m.setBridgeRules(ctx, to); err != nil {
		return err
	}
	m.renameInACLs(ctx, from, to, nil)
	if err := m.stopServer(from); err != nil {
		return err
	}
	if err := m.removeOverlay(ctx, from, false); err != nil { // the names of its interfaces derive from the bridge's
		return err
	}
	if _, err := os.Stat(filepath.Join(m.dir(from), markFile)); err == nil {
		if err := errors.Join(os.RemoveAll(m.dir(to)), os.Rename(m.dir(from), m.dir(to))); err != nil {
			return err
		}
	}
	link, err := find(from.Name)
	if err == nil && link != nil && m.isOurs(link, to) { // the mark has moved with the files
		err = renameLink(link, to.Name)
	}
	if err != nil {
		return fmt.Errorf("rename the bridge %s to %s: %w", from.Name, to.Name, err)
	}
	for i := range nics {
		record := &nics[i]
		record.NIC.Parent = to.Name
		record.Changing = true // so that Adjust restores the routes that renameLink may have dropped
		if host := &record.NIC.Settings.Host; host.Network != "" {
			host.NetworkID, host.Network = to.ID, to.Name
		}
		if err := m.writeNICRecord(*record); err != nil {
			return err
		}
	}
	m.renameInACLs(ctx, from, to, nics)
	return m.removeRules(ctx, from)
}

// renameLink renames an interface. A kernel before 6.2 requires it to be down, and the caller sets it up again.
func renameLink(link netlink.Link, name string) error {
	if err := netlink.LinkSetName(link, name); !errors.Is(err, syscall.EBUSY) {
		return err
	}
	if err := netlink.LinkSetDown(link); err != nil {
		return err
	}
	return netlink.LinkSetName(link, name)
}

// renameInACLs filters a bridge under its new name too, until the next SetACLs. moved has the NICs that have that parent by now. A
// failure disconnects the NICs, as in SetACLs, which also repairs it.
func (m *Manager) renameInACLs(ctx context.Context, from, to Network, moved []nicRecord) {
	a := &m.acls
	a.Lock()
	defer a.Unlock()
	for _, record := range moved {
		if _, isKnown := a.nics[record.Plugged.HostName]; isKnown {
			a.nics[record.Plugged.HostName] = record.NIC
		}
	}
	if a.desired == nil {
		return
	}
	if bridge, isKnown := a.desired.Networks[from.Name]; isKnown && a.desired.Networks[to.Name].ID == "" {
		next := *a.desired
		next.Networks = maps.Clone(next.Networks)
		if len(moved) > 0 {
			next.Networks[to.Name] = bridge
			delete(next.Networks, from.Name)
		} else { // the subnets must not occur twice
			next.Networks[to.Name] = ACLNetwork{Filtered: bridge.Filtered, Confining: bridge.Confining}
		}
		a.desired = &next
	}
	m.applyACLs(ctx)
}

// containersOf returns the containers of sorted NICs.
func containersOf(nics []nicRecord) []string {
	return slices.Compact(collect.Map(nics, func(record nicRecord) string { return record.NIC.Container }))
}
