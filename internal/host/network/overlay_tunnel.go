package network

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"maps"
	"net"
	"net/netip"
	"regexp"
	"slices"
	"syscall"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"incusd/api"
)

// TunnelLink returns the name of an overlay's VXLAN interface.
func TunnelLink(network string) string { return overlayLink("ivx", network) }

var overlayLinkPattern = regexp.MustCompile(`^iv[xhp][0-9a-f]{10}$`)

// IsOverlayLink reports whether a name has the form of an overlay's internal interfaces, which contain a hash of its name.
func IsOverlayLink(name string) bool { return overlayLinkPattern.MatchString(name) }

func overlayLink(prefix, network string) string {
	sum := sha256.Sum256([]byte(network))
	return fmt.Sprintf("%s%x", prefix, sum[:5])
}

// reconcileTunnel reconciles the interfaces, rules, forwarding entries and routes of an overlay. Where the state already
// matches, it changes nothing.
func (o *overlay) reconcileTunnel(ctx context.Context) error {
	if o.cluster.Problem != nil && !o.cluster.Tunnels[o.cluster.Member].IsValid() {
		return o.cluster.Problem
	}
	mtuErr := o.reconcileMTU() // first, since the interfaces may be too narrow for their IPv6 addresses
	u, err := o.findUnderlay()
	o.peers = u.peers
	if u.address.IsValid() {
		err = errors.Join(err, o.setUpTunnel(ctx, u))
	} else {
		o.tunnel, o.host = nil, nil
		if hasLink(TunnelLink(o.network.Name)) {
			err = errors.Join(err, o.m.removeTunnel(ctx, o.network))
		}
	}
	return errors.Join(o.cluster.Problem, err, mtuErr)
}

func hasLink(name string) bool {
	link, _ := find(name)
	return link != nil
}

// setUpTunnel installs the rules before the tunnel goes up, so that it never receives unfiltered packets.
func (o *overlay) setUpTunnel(ctx context.Context, u underlay) error {
	if Firewall() == "none" {
		return errNoFirewall()
	}
	bridge, err := linkByName(o.network.Name)
	if err != nil {
		return err
	}
	tunnel, created, err := o.createTunnel(u.address)
	o.tunnel = tunnel
	if err != nil {
		return err
	}
	if err := o.installRules(ctx, u, bridge, created); err != nil {
		return err
	}
	if err := attachPort(tunnel, bridge); errors.Is(err, syscall.EADDRINUSE) {
		return errPortInUse(o.cluster.Port)
	} else if err != nil {
		return err
	}
	if err := o.reconcileForwarding(); err != nil {
		return err
	}
	return o.reconcileHost(bridge)
}

// createTunnel returns the VXLAN interface. It replaces one with other parameters.
func (o *overlay) createTunnel(address netip.Addr) (link netlink.Link, created bool, err error) {
	name := TunnelLink(o.network.Name)
	if link, err = find(name); err != nil {
		return nil, false, err
	}
	if v, ok := link.(*netlink.Vxlan); ok && v.VxlanId == o.cluster.VNI && v.Port == o.cluster.Port && toAddr(v.SrcAddr) == address {
		return link, false, nil
	}
	if err := removeLink(name); err != nil {
		return nil, false, err
	}
	attrs := netlink.NewLinkAttrs()
	attrs.Name = name
	attrs.MTU = o.mtu()
	err = netlink.LinkAdd(&netlink.Vxlan{
		LinkAttrs: attrs, VxlanId: o.cluster.VNI, Port: o.cluster.Port, SrcAddr: address.AsSlice(), UDPCSum: true,
	})
	if errors.Is(err, syscall.EEXIST) {
		return nil, false, api.Errorf(api.Conflict, "Another VXLAN interface uses VNI %d on port %d", o.cluster.VNI, o.cluster.Port).
			WithHint("choose another one with overlay.vni")
	} else if err != nil {
		return nil, false, fmt.Errorf("create the VXLAN interface %s: %w", name, err)
	}
	link, err = linkByName(name)
	return link, true, err
}

func toAddr(ip net.IP) netip.Addr {
	address, _ := netip.AddrFromSlice(ip)
	return address.Unmap()
}

// attachPort makes an interface an active port of a bridge.
func attachPort(port, bridge netlink.Link) error {
	attrs := port.Attrs()
	if attrs.MasterIndex == bridge.Attrs().Index && attrs.Flags&net.FlagUp != 0 {
		return nil
	}
	err := disableIPv6(attrs.Name)
	if err == nil {
		err = netlink.LinkSetMaster(port, bridge)
	}
	if err == nil {
		err = netlink.LinkSetUp(port)
	}
	if err != nil {
		return fmt.Errorf("attach %s to %s: %w", attrs.Name, bridge.Attrs().Name, err)
	}
	return nil
}

func removeLink(name string) error {
	link, err := find(name)
	if err != nil || link == nil {
		return err
	}
	if err := netlink.LinkDel(link); err != nil && !errors.Is(err, syscall.ENODEV) {
		return fmt.Errorf("remove the interface %s: %w", name, err)
	}
	return nil
}

// removeTunnel removes the interfaces of an overlay, and then its rules.
func (m *Manager) removeTunnel(ctx context.Context, n Network) error {
	if err := errors.Join(removeLink(TunnelLink(n.Name)), removeLink(HostLink(n.Name))); err != nil {
		return err
	}
	return m.removeTunnelRules(ctx, n)
}

// floodMAC stands for broadcast, multicast and unknown destinations in the forwarding database.
const floodMAC = "00:00:00:00:00:00"

// A forwardingEntry sends the frames for a MAC address to a tunnel address.
type forwardingEntry struct {
	mac string
	to  netip.Addr
}

// forwardingOf returns the entry of an endpoint; ok is false unless it is behind the tunnel.
func (o *overlay) forwardingOf(e Endpoint) (entry forwardingEntry, ok bool) {
	to, remote := o.peers[e.Member]
	return forwardingEntry{e.HWAddr, to}, remote && e.HWAddr != ""
}

func (o *overlay) changeForwarding(change func(*netlink.Neigh) error, e forwardingEntry) error {
	mac, err := net.ParseMAC(e.mac)
	if err == nil {
		err = change(&netlink.Neigh{
			LinkIndex: o.tunnel.Attrs().Index, Family: unix.AF_BRIDGE, State: netlink.NUD_PERMANENT | netlink.NUD_NOARP,
			Flags: netlink.NTF_SELF, HardwareAddr: mac, IP: e.to.AsSlice(),
		})
	}
	if err != nil && !errors.Is(err, syscall.ENOENT) {
		return fmt.Errorf("update the forwarding entry of %s: %w", e.mac, err)
	}
	return nil
}

// reconcileForwarding reconciles the tunnel's forwarding database. It floods to all members, including those without
// containers, because their hosts answer ARP and neighbor discovery.
func (o *overlay) reconcileForwarding() error {
	missing := map[forwardingEntry]bool{}
	for address := range maps.Values(o.peers) {
		missing[forwardingEntry{floodMAC, address}] = true
	}
	for _, e := range o.endpoints {
		if entry, ok := o.forwardingOf(e); ok {
			missing[entry] = true
		}
	}
	observed, err := retryDump(func() ([]netlink.Neigh, error) { return netlink.NeighList(o.tunnel.Attrs().Index, unix.AF_BRIDGE) })
	if err != nil {
		return fmt.Errorf("list the forwarding entries: %w", err)
	}
	// Entries without an address are the bridge's own.
	for _, n := range slices.DeleteFunc(observed, func(n netlink.Neigh) bool { return n.IP == nil }) {
		entry := forwardingEntry{n.HardwareAddr.String(), toAddr(n.IP)}
		if missing[entry] {
			delete(missing, entry)
		} else if err := o.changeForwarding(netlink.NeighDel, entry); err != nil {
			return err
		}
	}
	for entry := range missing {
		add := netlink.NeighSet
		if entry.mac == floodMAC {
			add = netlink.NeighAppend
		}
		if err := o.changeForwarding(add, entry); err != nil {
			return err
		}
	}
	return nil
}

// updateForwarding updates the forwarding entries and routes of some endpoints. Removals come first, because an address
// may pass from one endpoint to another.
func (o *overlay) updateForwarding(changes []endpointChange) (problems error) {
	if o.tunnel == nil {
		return nil
	}
	for _, c := range changes {
		if entry, ok := o.forwardingOf(c.old); ok {
			problems = errors.Join(problems, o.changeForwarding(netlink.NeighDel, entry))
		}
		for _, to := range o.routesOf(c.old) {
			problems = errors.Join(problems, o.changeRoute(netlink.RouteDel, to))
		}
		if c.old.HWAddr != c.next.HWAddr || !slices.Equal(c.old.addresses(), c.next.addresses()) {
			forgetNeighbor(o.host, c.old.HWAddr)
		}
	}
	for _, c := range changes {
		if entry, ok := o.forwardingOf(c.next); ok {
			problems = errors.Join(problems, o.changeForwarding(netlink.NeighSet, entry))
		}
		for _, to := range o.routesOf(c.next) {
			problems = errors.Join(problems, o.changeRoute(netlink.RouteReplace, to))
		}
	}
	return problems
}
