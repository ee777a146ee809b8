package forwards

import (
	"encoding/binary"
	"net"
	"net/netip"
	"slices"

	"golang.org/x/sys/unix"
)

// Announce updates the neighbor caches of the other hosts on the link that has a, with this host's MAC address for it.
func (Kernel) Announce(a netip.Addr) error {
	link, err := linkWith(a)
	if err != nil || link == nil {
		return err
	}
	switch attrs := link.Attrs(); {
	case attrs.EncapType != "ether" || attrs.RawFlags&unix.IFF_NOARP != 0:
		return nil
	case a.Is4():
		return sendGratuitousARP(attrs.Index, attrs.HardwareAddr, a)
	default:
		return sendAdvertisement(attrs.Index, attrs.HardwareAddr, a)
	}
}

// sendGratuitousARP broadcasts an ARP announcement (RFC 5227, section 2.3).
func sendGratuitousARP(index int, mac net.HardwareAddr, a netip.Addr) error {
	socket, err := unix.Socket(unix.AF_PACKET, unix.SOCK_DGRAM|unix.SOCK_CLOEXEC|unix.SOCK_NONBLOCK, 0)
	if err != nil {
		return err
	}
	defer unix.Close(socket)
	header := []byte{0, 1, 8, 0, 6, 4, 0, 1} // Ethernet, IPv4, their address lengths, request
	packet := slices.Concat(header, mac, a.AsSlice(), make([]byte, 6), a.AsSlice())
	protocol := binary.NativeEndian.Uint16(binary.BigEndian.AppendUint16(nil, unix.ETH_P_ARP))
	broadcast := [8]byte{0xff, 0xff, 0xff, 0xff, 0xff, 0xff}
	return unix.Sendto(socket, packet, 0, &unix.SockaddrLinklayer{Protocol: protocol, Ifindex: index, Halen: 6, Addr: broadcast})
}

// sendAdvertisement multicasts an unsolicited neighbor advertisement (RFC 4861, section 7.2.6). The kernel computes the
// checksum.
func sendAdvertisement(index int, mac net.HardwareAddr, a netip.Addr) error {
	socket, err := unix.Socket(unix.AF_INET6, unix.SOCK_RAW|unix.SOCK_CLOEXEC|unix.SOCK_NONBLOCK, unix.IPPROTO_ICMPV6)
	if err != nil {
		return err
	}
	defer unix.Close(socket)
	if err := unix.SetsockoptInt(socket, unix.IPPROTO_IPV6, unix.IPV6_MULTICAST_HOPS, 255); err != nil {
		return err
	}
	header := []byte{136, 0, 0, 0, 0x20, 0, 0, 0} // neighbor advertisement with the override flag
	option := []byte{2, 1}                        // target link-layer address, 8 bytes
	allNodes := &unix.SockaddrInet6{Addr: netip.IPv6LinkLocalAllNodes().As16(), ZoneId: uint32(index)}
	return unix.Sendto(socket, slices.Concat(header, a.AsSlice(), option, []byte(mac)), 0, allNodes)
}
