package forwards

import (
	"cmp"
	"encoding/binary"
	"errors"
	"net"
	"net/netip"
	"slices"
	"time"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"incusd/internal/base/collect"
)

// sendTimeout bounds the wait for room in a socket's send buffer.
const sendTimeout = 100 * time.Millisecond

// Announce gives the other hosts on the link of each address this host's MAC address for it. It skips the addresses that the host
// lacks.
func (Kernel) Announce(addresses []netip.Addr) error {
	indexes, err := linkIndexes()
	if err != nil {
		return err
	}
	byLink := map[int][]netip.Addr{}
	for _, a := range addresses {
		if index, ok := indexes[a]; ok {
			byLink[index] = append(byLink[index], a)
		}
	}
	for index, onLink := range byLink {
		err = errors.Join(err, announceOn(index, onLink))
	}
	return err
}

func announceOn(index int, addresses []netip.Addr) error {
	link, err := netlink.LinkByIndex(index)
	if err != nil {
		return err
	}
	attrs := link.Attrs()
	if attrs.EncapType != "ether" || attrs.RawFlags&unix.IFF_NOARP != 0 {
		return nil
	}
	if v4 := collect.Filter(addresses, netip.Addr.Is4); len(v4) > 0 {
		err = sendGratuitousARPs(index, attrs.HardwareAddr, v4)
	}
	for _, a := range collect.Filter(addresses, netip.Addr.Is6) {
		err = errors.Join(err, sendAdvertisement(index, attrs.HardwareAddr, a))
	}
	return err
}

// sendGratuitousARPs broadcasts ARP announcements (RFC 5227, section 2.3). They share a socket, because closing one takes
// milliseconds. A full send buffer delays an announcement by at most sendTimeout, and then ends the call.
func sendGratuitousARPs(index int, mac net.HardwareAddr, addresses []netip.Addr) error {
	socket, err := unix.Socket(unix.AF_PACKET, unix.SOCK_DGRAM|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return err
	}
	defer unix.Close(socket)
	timeout := unix.NsecToTimeval(sendTimeout.Nanoseconds())
	if err := unix.SetsockoptTimeval(socket, unix.SOL_SOCKET, unix.SO_SNDTIMEO, &timeout); err != nil {
		return err
	}
	header := []byte{0, 1, 8, 0, 6, 4, 0, 1} // Ethernet, IPv4, their address lengths, request
	protocol := binary.NativeEndian.Uint16(binary.BigEndian.AppendUint16(nil, unix.ETH_P_ARP))
	broadcast := [8]byte{0xff, 0xff, 0xff, 0xff, 0xff, 0xff}
	to := &unix.SockaddrLinklayer{Protocol: protocol, Ifindex: index, Halen: 6, Addr: broadcast}
	for _, a := range addresses {
		failure := unix.Sendto(socket, slices.Concat(header, mac, a.AsSlice(), make([]byte, 6), a.AsSlice()), 0, to)
		if failure == unix.EAGAIN {
			return failure
		}
		err = cmp.Or(err, failure) // a dropped packet must not cost the later addresses their announcement
	}
	return err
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
