package network

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"net"
	"slices"
	"syscall"

	"github.com/vishvananda/netlink"

	"incusd/api"
)

// A NIC describes the host side of a container's network interface.
type NIC struct {
	// Container and Device identify the NIC. Container names are unique on this host.
	Container, Device string
	Kind              string // bridged, p2p, macvlan or physical
	// Parent is the bridge, or the interface that is shared or passed through. It is empty for p2p.
	Parent string
	// HostName is the name of the host end of the veth pair, for bridged and p2p. If it is empty, one is generated.
	HostName string
	HWAddr   string // empty: any
	// Chosen is true if HWAddr was generated rather than configured. A physical interface then keeps its own address.
	Chosen bool
	MTU    int // 0: that of the parent
	// Mode is the macvlan mode: bridge (the default), vepa, passthru or private.
	Mode string
	// TxQueue is the transmit queue length of both ends of a bridged or p2p interface; 0 for the default.
	TxQueue int
	// Settings can change while the NIC is attached.
	Settings Settings
}

// Plugged is an interface that is ready to be moved into a container.
type Plugged struct {
	// Link is its name on the host. The runtime moves it into the container.
	Link string
	// HostName is the name of the peer that stays on the host; empty if there is none.
	HostName string
}

// Plug creates the host resources of a NIC, before the container receives it. Leftovers of the same NIC are removed
// first. On failure, Plug rolls back.
func (m *Manager) Plug(ctx context.Context, n NIC) (Plugged, error) {
	m.acls.plugging.RLock()
	defer m.acls.plugging.RUnlock()
	defer m.nics.Lock(n.Container)()
	if err := m.unplug(ctx, n.Container, n.Device); err != nil {
		return Plugged{}, explain(err)
	}
	p, err := m.plug(ctx, n)
	if err != nil {
		return Plugged{}, explain(withCleanup(err, m.unplug(context.WithoutCancel(ctx), n.Container, n.Device)))
	}
	return p, nil
}

// Unplug removes the resources that Plug created for a NIC, or for all NICs of a container if device is empty. The
// container must have exited or released the interface. Unplug is idempotent. DHCP leases are Retained.
func (m *Manager) Unplug(ctx context.Context, container, device string) error {
	defer m.nics.Lock(container)()
	devices := []string{device}
	if device == "" {
		var err error
		if devices, err = m.plugged(container); err != nil {
			return err
		}
	}
	return explain(m.unplug(ctx, container, devices...))
}

func (m *Manager) plug(ctx context.Context, n NIC) (Plugged, error) {
	parent, err := parentOf(n)
	if err != nil {
		return Plugged{}, err
	}
	if n.Kind == "physical" && parent.Type() == "bridge" { // many containers share it
		n.Kind = "bridged"
	}
	n, err = m.withReservation(n)
	if err != nil {
		return Plugged{}, err
	}
	if err := m.checkTargets(n); err != nil {
		return Plugged{}, err
	}
	record := nicRecord{NIC: n, Plugged: Plugged{Link: linkName(n, "p"), HostName: n.HostName}, Filtered: len(n.rules()) > 0}
	switch n.Kind {
	case "bridged", "p2p":
		if n.HostName == "" {
			record.Plugged.HostName = linkName(n, "veth")
		}
	case "macvlan":
	case "physical":
		record.Plugged.Link = n.Parent
	default:
		return Plugged{}, fmt.Errorf("Unknown NIC type %q", n.Kind)
	}
	if err := checkFree(record); err != nil {
		return Plugged{}, err
	}
	if err := m.writeNICRecord(record); err != nil {
		return Plugged{}, err
	}
	if n.Kind == "physical" {
		return record.Plugged, m.preparePhysical(record, parent)
	}
	if err := createNIC(record, parent); err != nil {
		return Plugged{}, err
	}
	if err := m.allocateAddress(&record, false); err != nil {
		return Plugged{}, err
	}
	if err := m.set(ctx, record.NIC, record.Plugged.HostName); err != nil {
		return Plugged{}, err
	}
	m.dropInheritedFlows(m.filteredAddresses(record.Plugged.HostName))
	return record.Plugged, nil
}

// CheckNIC returns the error with which Plug would refuse a NIC because this host lacks its parent or nft. It changes nothing.
func (m *Manager) CheckNIC(n NIC) error {
	if old, _, _ := m.readNICRecord(n.Container, n.Device); old.NIC.Kind == "physical" && old.NIC.Parent == n.Parent {
		return nil // the container has the parent
	}
	if _, err := parentOf(n); err != nil || n.Kind == "macvlan" || n.Kind == "physical" { // only a veth pair gets rules
		return explain(err)
	}
	return n.checkFilter()
}

// parentOf returns the parent of a NIC; nil for the kind p2p.
func parentOf(n NIC) (netlink.Link, error) {
	if n.Kind == "p2p" {
		return nil, nil
	}
	parent, err := find(n.Parent)
	switch {
	case err != nil:
		return nil, err
	case parent == nil:
		return nil, api.Errorf(api.BadRequest, "Parent device %q doesn't exist", n.Parent)
	case n.Kind == "bridged" && parent.Type() != "bridge":
		return nil, api.Errorf(api.BadRequest, "Parent device %q is not a bridge", n.Parent).
			WithHint("use a bridge as the parent, or nictype=macvlan")
	}
	return parent, nil
}

// linkName derives a host interface name from the container and the device, so that it is stable across starts.
func linkName(n NIC, prefix string) string {
	sum := sha256.Sum256([]byte(n.Container + "\x00" + n.Device))
	return fmt.Sprintf("%s%x", prefix, sum[:4])
}

// checkFree rejects interface names that already exist on the host.
func checkFree(record nicRecord) error {
	for _, name := range record.createdLinks() {
		link, err := find(name)
		if err != nil {
			return err
		}
		if link != nil {
			return api.Errorf(api.Conflict, "Network interface %q already exists", name)
		}
	}
	return nil
}

func createNIC(record nicRecord, parent netlink.Link) error {
	n, hostName := record.NIC, record.Plugged.HostName
	attrs := netlink.LinkAttrs{Name: record.Plugged.Link, MTU: n.MTU, TxQLen: -1}
	if n.TxQueue > 0 {
		attrs.TxQLen = n.TxQueue
	}
	if n.HWAddr != "" {
		var err error
		if attrs.HardwareAddr, err = net.ParseMAC(n.HWAddr); err != nil {
			return err
		}
	}
	if parent != nil && attrs.MTU == 0 {
		attrs.MTU = parent.Attrs().MTU
	}
	switch n.Kind {
	case "macvlan":
		attrs.ParentIndex = parent.Attrs().Index
		if err := netlink.LinkAdd(&netlink.Macvlan{LinkAttrs: attrs, Mode: macvlanModes[n.Mode]}); err != nil {
			return fmt.Errorf("create an interface on %s: %w", n.Parent, err)
		}
		return nil
	}
	hostMTU := attrs.MTU
	if parent != nil {
		hostMTU = parent.Attrs().MTU // a bridge adopts the smallest MTU of its ports
	}
	if err := netlink.LinkAdd(&netlink.Veth{LinkAttrs: attrs, PeerName: hostName, PeerMTU: uint32(hostMTU)}); err != nil {
		return fmt.Errorf("create a veth pair: %w", err)
	}
	outer, err := linkByName(hostName)
	if err != nil {
		return err
	}
	if n.TxQueue > 0 {
		if err := netlink.LinkSetTxQLen(outer, n.TxQueue); err != nil {
			return err
		}
	}
	if parent == nil {
		return refuseAdvertisements(hostName)
	}
	if err := disableIPv6(hostName); err != nil {
		return err
	}
	if err := netlink.LinkSetMaster(outer, parent); err != nil {
		return fmt.Errorf("attach %s to %s: %w", hostName, n.Parent, err)
	}
	return nil
}

var macvlanModes = map[string]netlink.MacvlanMode{
	"": netlink.MACVLAN_MODE_BRIDGE, "bridge": netlink.MACVLAN_MODE_BRIDGE, "vepa": netlink.MACVLAN_MODE_VEPA,
	"passthru": netlink.MACVLAN_MODE_PASSTHRU, "private": netlink.MACVLAN_MODE_PRIVATE,
}

// unplug removes the recorded resources of some NICs, and then their records. A failure of one does not stop the others.
func (m *Manager) unplug(ctx context.Context, container string, devices ...string) (problems error) {
	var removed, hostNames []string
	for _, device := range devices {
		record, ok, err := m.readNICRecord(container, device)
		if err == nil && ok {
			err = m.removeNIC(ctx, record)
		}
		if err == nil && ok {
			removed = append(removed, device)
			hostNames = append(hostNames, record.Plugged.HostName)
		}
		problems = errors.Join(problems, err)
	}
	if len(removed) > 0 {
		m.forget(ctx, hostNames)
	}
	for _, device := range removed {
		problems = errors.Join(problems, m.removeNICRecord(container, device))
	}
	return problems
}

// removeNIC removes the resources of a NIC, except for the rules of ACLs.
func (m *Manager) removeNIC(ctx context.Context, record nicRecord) error {
	if record.Filtered {
		if err := m.removeFilter(ctx, record.Plugged.HostName); err != nil {
			return err
		}
	}
	if err := m.unset(record.NIC, record.Plugged.HostName, Settings{}); err != nil {
		return err
	}
	if err := restorePhysical(record); err != nil {
		return err
	}
	for _, name := range slices.Backward(record.createdLinks()) {
		link, err := find(name)
		if err != nil {
			return err
		}
		if link == nil {
			continue // it has gone with the container, or with its other end
		}
		if err := netlink.LinkDel(link); err != nil && !errors.Is(err, syscall.ENODEV) {
			return fmt.Errorf("remove the interface %s: %w", name, err)
		}
	}
	if record.NIC.Kind == "bridged" {
		if bridge, err := find(record.NIC.Parent); err == nil {
			forgetNeighbor(bridge, record.NIC.HWAddr)
		}
	}
	return nil
}
