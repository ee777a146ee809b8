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

// A NIC is a network interface of a container, as this machine has it.
type NIC struct {
	// Container and Device name it. No other container of this machine has that name.
	Container, Device string
	Kind              string // bridged, p2p, macvlan or physical
	// Parent is the bridge, or the interface that is shared or given away. It is empty for p2p.
	Parent string
	// HostName is the name of the end that stays on this machine, for bridged and p2p. If it is empty, one is chosen.
	HostName string
	HWAddr   string // empty: any
	// Chosen says that nobody has asked for HWAddr. Then an interface of the machine itself keeps the address that it has.
	Chosen bool
	MTU    int // 0: that of the parent
	// Mode is that of a macvlan interface: bridge, vepa, passthru or private. If it is empty, it is bridge.
	Mode string
	// TxQueue is how many packets wait at each end of a bridged or p2p interface; 0: the usual number.
	TxQueue int
	// Settings can change while the container has the interface.
	Settings Settings
}

// Plugged is an interface that a container can be given.
type Plugged struct {
	// Link is its name on this machine. Whoever starts the container moves it there.
	Link string
	// HostName is the name of the other end, which stays on this machine. It is empty if there is none.
	HostName string
}

// Plug makes everything that a network interface of a container needs on this machine, before the container gets it.
// What was left of the same interface is removed first. When Plug fails, nothing is left.
func (m *Manager) Plug(ctx context.Context, n NIC) (Plugged, error) {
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

// Unplug removes what Plug has made for an interface, or for all of a container if device is empty. The container must
// have ended, or given the interface back. Unplug is harmless if nothing is there. DHCP leases are Retained.
func (m *Manager) Unplug(ctx context.Context, container, device string) error {
	defer m.nics.Lock(container)()
	devices := []string{device}
	if device == "" {
		var err error
		if devices, err = m.plugged(container); err != nil {
			return err
		}
	}
	var problems error
	for _, device := range devices {
		problems = errors.Join(problems, m.unplug(ctx, container, device))
	}
	return explain(problems)
}

func (m *Manager) plug(ctx context.Context, n NIC) (Plugged, error) {
	var parent netlink.Link
	if n.Kind != "p2p" {
		var err error
		if parent, err = find(n.Parent); err != nil {
			return Plugged{}, err
		}
		if parent == nil {
			return Plugged{}, api.Errorf(api.BadRequest, "Parent device %q doesn't exist", n.Parent)
		}
	}
	if parent != nil && n.Kind == "physical" && parent.Type() == "bridge" { // many containers share it
		n.Kind = "bridged"
	}
	note := nicNote{NIC: n, Plugged: Plugged{Link: linkName(n, "p"), HostName: n.HostName}, Filtered: len(n.rules()) > 0}
	switch n.Kind {
	case "bridged", "p2p":
		if n.HostName == "" {
			note.Plugged.HostName = linkName(n, "veth")
		}
	case "macvlan":
	case "physical":
		note.Plugged.Link = n.Parent
	default:
		return Plugged{}, fmt.Errorf("%q is no kind of network interface", n.Kind)
	}
	if err := checkFree(note); err != nil {
		return Plugged{}, err
	}
	if err := m.noteNIC(note); err != nil {
		return Plugged{}, err
	}
	if n.Kind == "physical" {
		return note.Plugged, m.lend(note, parent)
	}
	if err := makeNIC(note, parent); err != nil {
		return Plugged{}, err
	}
	if err := m.keepAddress(&note); err != nil {
		return Plugged{}, err
	}
	return note.Plugged, m.set(ctx, note.NIC, note.Plugged.HostName)
}

// linkName returns a name for an interface of this machine that follows from the container and the device, so that it
// is the same after every start.
func linkName(n NIC, prefix string) string {
	sum := sha256.Sum256([]byte(n.Container + "\x00" + n.Device))
	return fmt.Sprintf("%s%x", prefix, sum[:4])
}

// checkFree refuses names that interfaces of this machine have already.
func checkFree(note nicNote) error {
	for _, name := range note.made() {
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

func makeNIC(note nicNote, parent netlink.Link) error {
	n, hostName := note.NIC, note.Plugged.HostName
	attrs := netlink.LinkAttrs{Name: note.Plugged.Link, MTU: n.MTU, TxQLen: -1}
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
			return fmt.Errorf("make an interface on %s: %w", n.Parent, err)
		}
		return nil
	}
	hostMTU := attrs.MTU
	if parent != nil {
		hostMTU = parent.Attrs().MTU // a bridge adopts the smallest MTU of its ports
	}
	if err := netlink.LinkAdd(&netlink.Veth{LinkAttrs: attrs, PeerName: hostName, PeerMTU: uint32(hostMTU)}); err != nil {
		return fmt.Errorf("make a pair of interfaces: %w", err)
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
		return nil
	}
	if err := quiet(hostName); err != nil {
		return err
	}
	if err := netlink.LinkSetMaster(outer, parent); err != nil {
		return fmt.Errorf("make %s a port of %s: %w", hostName, n.Parent, err)
	}
	return nil
}

var macvlanModes = map[string]netlink.MacvlanMode{
	"": netlink.MACVLAN_MODE_BRIDGE, "bridge": netlink.MACVLAN_MODE_BRIDGE, "vepa": netlink.MACVLAN_MODE_VEPA,
	"passthru": netlink.MACVLAN_MODE_PASSTHRU, "private": netlink.MACVLAN_MODE_PRIVATE,
}

// unplug removes what is noted of an interface, and then the note.
func (m *Manager) unplug(ctx context.Context, container, device string) error {
	note, ok, err := m.notedNIC(container, device)
	if err != nil || !ok {
		return err
	}
	if note.Filtered {
		if err := m.removeFilter(ctx, note.Plugged.HostName); err != nil {
			return err
		}
	}
	if err := m.unset(note.NIC, note.Plugged.HostName, Settings{}); err != nil {
		return err
	}
	if err := takeBack(note); err != nil {
		return err
	}
	for _, name := range slices.Backward(note.made()) {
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
	return m.forgetNIC(container, device)
}
