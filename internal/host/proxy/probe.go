package proxy

import (
	"errors"
	"net"
	"net/netip"
	"syscall"

	"golang.org/x/sys/unix"

	"incusd/api"
	"incusd/internal/host/proxy/relay"
)

// dnsPort is the port that the dnsmasq of each bridge binds on the bridge's addresses.
const dnsPort = 53

// probe fails if a program on the host listens on one of the device's ports.
func (m *Manager) probe(d Device) error {
	// A process that is forked meanwhile would hold the port until its exec.
	syscall.ForkLock.RLock()
	defer syscall.ForkLock.RUnlock()
	for port := range d.Listen.Ports.All() {
		endpoint := netip.AddrPortFrom(d.Listen.IP, port)
		err := tryListen(d, endpoint)
		if err != nil && d.NAT && d.Listen.IP.IsUnspecified() {
			endpoint, err = m.probeMatchedAddresses(d, port)
		}
		if err != nil {
			return m.errProbe(d, endpoint, err)
		}
	}
	return nil
}

// probeMatchedAddresses probes a port on each address that the wildcard of a NAT device matches. A program on a loopback
// address, or the DNS server of a bridge, has the port without being in the way. It returns the first endpoint that is taken.
func (m *Manager) probeMatchedAddresses(d Device, port uint16) (netip.AddrPort, error) {
	addresses, err := net.InterfaceAddrs()
	if err != nil {
		return netip.AddrPortFrom(d.Listen.IP, port), err
	}
	for _, a := range addresses {
		prefix, err := netip.ParsePrefix(a.String())
		if err != nil || prefix.Addr().Is4() != d.Listen.IP.Is4() || !prefix.Addr().IsGlobalUnicast() {
			continue
		}
		endpoint := netip.AddrPortFrom(prefix.Addr(), port)
		if port == dnsPort && m.cfg.NAT.ServerAt(d.Listen.Network, endpoint) != "" {
			continue
		}
		if err := tryListen(d, endpoint); err != nil {
			return endpoint, err
		}
	}
	return netip.AddrPort{}, nil
}

// tryListen fails if the device could not have an endpoint.
func tryListen(d Device, endpoint netip.AddrPort) error {
	network := d.Listen.Network
	if d.NAT && d.Listen.IP.Is4() { // rules serve one family
		network += "4"
	} else if d.NAT {
		network += "6"
	}
	socket, err := relay.Listen(network, endpoint.String())
	if err == nil {
		socket.Close()
	} else if !d.NAT || errors.Is(err, unix.EADDRINUSE) { // an address that is only routed here suffices for rules
		return err
	}
	return nil
}

// errProbe is errListen, except that it names the daemon's own dnsmasq, which the user must not stop.
func (m *Manager) errProbe(d Device, endpoint netip.AddrPort, cause error) error {
	bridge := m.cfg.NAT.ServerAt(d.Listen.Network, endpoint)
	if bridge == "" || !errors.Is(cause, unix.EADDRINUSE) {
		return errListen(endpoint.String(), cause)
	}
	err := api.Errorf(api.BadRequest, "Failed to listen on %s: address already in use by the dnsmasq of network %q", endpoint, bridge)
	if endpoint.Port() == dnsPort {
		return err.WithHint("listen on one address of the host that is not the bridge's, or on all with nat=true")
	}
	return err.WithHint("it serves DHCP on this port; give the container a NIC on its clients' network instead")
}
