package network

import (
	"bufio"
	"errors"
	"io/fs"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/vishvananda/netlink"

	"incusd/api"
)

// Interfaces lists the host's interfaces as unmanaged networks, by name, without those of overlays.
func (m *Manager) Interfaces() ([]api.Network, error) {
	links, err := retryDump(netlink.LinkList)
	if err != nil {
		return nil, explain(err)
	}
	links = slices.DeleteFunc(links, func(link netlink.Link) bool { return IsOverlayLink(link.Attrs().Name) })
	out := make([]api.Network, 0, len(links))
	for _, link := range links {
		out = append(out, api.Network{
			NetworkPut: api.NetworkPut{Config: api.ConfigMap{}}, Name: link.Attrs().Name, Type: typeOf(link), UsedBy: []string{},
		})
	}
	slices.SortFunc(out, func(a, b api.Network) int { return strings.Compare(a.Name, b.Name) })
	return out, nil
}

// typeOf returns the protocol's word for a kind of interface.
func typeOf(link netlink.Link) string {
	switch {
	case link.Attrs().Flags&net.FlagLoopback != 0:
		return "loopback"
	case slices.Contains([]string{"bridge", "vlan", "bond"}, link.Type()):
		return link.Type()
	}
	if _, err := os.Stat("/sys/class/net/" + link.Attrs().Name + "/device"); err == nil {
		return "physical"
	}
	return "unknown"
}

// State returns the current state of an interface. It fails with api.NotFound if there is none of that name.
func (m *Manager) State(name string) (*api.NetworkState, error) {
	link, err := find(name)
	if err != nil {
		return nil, explain(err)
	}
	if link == nil {
		return nil, api.Errorf(api.NotFound, "Network interface %q not found", name)
	}
	s := LinkState(link.Attrs())
	addresses, err := addressesOf(link)
	if err != nil {
		return nil, explain(err)
	}
	for _, a := range addresses {
		s.Addresses = append(s.Addresses, AddressState(a.IPNet))
	}
	if link.Type() == "bridge" {
		s.Bridge = bridgeState(name)
	}
	return s, nil
}

// LinkState returns the state of an interface without its addresses.
func LinkState(attrs *netlink.LinkAttrs) *api.NetworkState {
	s := &api.NetworkState{
		Addresses: []api.NetworkStateAddress{}, Hwaddr: attrs.HardwareAddr.String(), MTU: attrs.MTU, State: "down", Type: "unknown",
	}
	if attrs.Flags&net.FlagUp != 0 {
		s.State = "up"
	}
	switch {
	case attrs.Flags&net.FlagLoopback != 0:
		s.Type = "loopback"
	case attrs.Flags&net.FlagPointToPoint != 0:
		s.Type = "point-to-point"
	case attrs.Flags&net.FlagBroadcast != 0:
		s.Type = "broadcast"
	}
	if c := attrs.Statistics; c != nil {
		s.Counters = api.NetworkStateCounters{
			BytesReceived: int64(c.RxBytes), BytesSent: int64(c.TxBytes), PacketsReceived: int64(c.RxPackets), PacketsSent: int64(c.TxPackets),
			ErrorsReceived: int64(c.RxErrors), ErrorsSent: int64(c.TxErrors),
			PacketsDroppedInbound: int64(c.RxDropped), PacketsDroppedOutbound: int64(c.TxDropped),
		}
	}
	return s
}

// AddressState describes an address of an interface.
func AddressState(n *net.IPNet) api.NetworkStateAddress {
	length, _ := n.Mask.Size()
	a := api.NetworkStateAddress{Family: "inet", Address: n.IP.String(), Netmask: strconv.Itoa(length), Scope: "global"}
	if n.IP.To4() == nil {
		a.Family = "inet6"
	}
	switch {
	case n.IP.IsLoopback():
		a.Scope = "local"
	case n.IP.IsLinkLocalUnicast():
		a.Scope = "link"
	}
	return a
}

// bridgeState reads what the kernel knows about a bridge.
func bridgeState(name string) *api.NetworkStateBridge {
	read := func(key string) string {
		data, _ := os.ReadFile("/sys/class/net/" + name + "/bridge/" + key) // a value that the kernel does not have stays empty
		return strings.TrimSpace(string(data))
	}
	number := func(key string) uint64 {
		n, _ := strconv.ParseUint(read(key), 10, 64)
		return n
	}
	b := &api.NetworkStateBridge{
		ID: read("bridge_id"), STP: read("stp_state") == "1", ForwardDelay: number("forward_delay"), VLANDefault: number("default_pvid"),
		VLANFiltering: read("vlan_filtering") == "1", UpperDevices: []string{},
	}
	ports, _ := filepath.Glob("/sys/class/net/" + name + "/brif/*")
	for _, port := range ports {
		b.UpperDevices = append(b.UpperDevices, filepath.Base(port))
	}
	return b
}

// Leases returns the network's DHCP leases on this host, and its gateway addresses.
func (m *Manager) Leases(n Network) ([]api.NetworkLease, error) { return n.driver().leases(m, n) }

func (bridgeDriver) leases(m *Manager, n Network) ([]api.NetworkLease, error) {
	leases := []api.NetworkLease{}
	for _, key := range []string{"ipv4.address", "ipv6.address"} {
		if ip, _, err := net.ParseCIDR(address(n, key)); err == nil {
			leases = append(leases, api.NetworkLease{Hostname: n.Name + ".gw", Address: ip.String(), Type: "gateway"})
		}
	}
	leases = append(leases, m.staticLeases(n.Name)...)
	file, err := os.Open(filepath.Join(m.dir(n), leaseFile))
	if errors.Is(err, fs.ErrNotExist) {
		return leases, nil
	}
	if err != nil {
		return nil, err
	}
	defer file.Close()
	lines := bufio.NewScanner(file)
	for lines.Scan() {
		if lease, ok := parseLease(lines.Text()); ok {
			leases = append(leases, lease)
		}
	}
	return leases, lines.Err()
}

// parseLease reads a line of dnsmasq's lease file: expiry, hardware address or identifier, address, name, client.
func parseLease(line string) (api.NetworkLease, bool) {
	words := strings.Fields(line)
	if len(words) < 5 || net.ParseIP(words[2]) == nil {
		return api.NetworkLease{}, false
	}
	lease := api.NetworkLease{Address: words[2], Type: "dynamic"}
	if mac, err := net.ParseMAC(words[1]); err == nil {
		lease.Hwaddr = mac.String()
	}
	if words[3] != "*" {
		lease.Hostname = words[3]
	}
	return lease, true
}
