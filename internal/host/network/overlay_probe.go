package network

import (
	"context"
	"encoding/binary"
	"errors"
	"math/rand/v2"
	"net/netip"
	"time"

	"golang.org/x/sys/unix"
)

const (
	// smallProbe is the size of an IP packet that fits any path.
	smallProbe = 100
	// probeRound is how long a round of echo requests waits for the largest one's reply, on a fast network.
	probeRound = 100 * time.Millisecond
	// probeSteps is the number of sizes in a round that narrows down the path MTU.
	probeSteps = 40
)

// A TunnelProbe is the result of sending packets through an overlay's tunnel.
type TunnelProbe struct {
	// Reached is true if the other member has answered at all.
	Reached bool
	// MTU is the size of the largest IP packet that came back. It is 0 if none did, since a firewall filters ping.
	MTU int
}

// ErrNoTunnel is the error of a probe on a host that has not configured the overlay's tunnel.
var ErrNoTunnel = errors.New("the overlay has no tunnel on this host")

// ProbeTunnel pings another member's address on an overlay with packets of up to mtu bytes that must not be fragmented.
// It takes one round trip if the largest passes, and otherwise half a second or eight times roundTrip, whichever is longer.
func ProbeTunnel(ctx context.Context, network string, to netip.Addr, mtu int, roundTrip time.Duration) (TunnelProbe, error) {
	link, err := find(HostLink(network))
	if err != nil {
		return TunnelProbe{}, err
	} else if link == nil {
		return TunnelProbe{}, ErrNoTunnel
	}
	mtu = min(mtu, link.Attrs().MTU)
	p, err := newPinger(link.Attrs().Name, to)
	if err != nil {
		return TunnelProbe{}, err
	}
	defer unix.Close(p.socket)
	p.timeout = max(probeRound, roundTrip*3/2)
	for range 3 { // one lost packet is no finding
		p.round(mtu, smallProbe)
		if p.largest == mtu {
			return TunnelProbe{Reached: true, MTU: mtu}, nil
		}
	}
	if p.largest == 0 {
		return TunnelProbe{Reached: Resolve(ctx, link.Attrs().Index, to) != nil}, ctx.Err()
	}
	for limit, rounds := mtu, 0; rounds < 2 && limit > p.largest; rounds++ {
		step := (limit-p.largest)/probeSteps + 1
		var sizes []int
		for size := limit; size > p.largest; size -= step {
			sizes = append(sizes, size)
		}
		p.round(sizes...)
		limit = min(limit, p.largest+step-1)
	}
	return TunnelProbe{Reached: true, MTU: p.largest}, nil
}

// A pinger exchanges ICMP echo messages with one address.
type pinger struct {
	socket         int
	request, reply byte // ICMP types
	// header is the length of the IP header, and skip the length of that part of it which the socket returns.
	header, skip int
	id           uint16
	// timeout is how long a round waits.
	timeout time.Duration
	// largest is the size of the largest IP packet that was answered.
	largest int
}

func newPinger(link string, to netip.Addr) (*pinger, error) {
	p := &pinger{request: 128, reply: 129, header: 40, id: uint16(rand.Uint32())}
	family, protocol, level, option := unix.AF_INET6, unix.IPPROTO_ICMPV6, unix.IPPROTO_IPV6, unix.IPV6_MTU_DISCOVER
	var peer unix.Sockaddr = &unix.SockaddrInet6{Addr: to.As16()}
	if to.Is4() {
		p.request, p.reply, p.header, p.skip = 8, 0, 20, 20
		family, protocol, level, option = unix.AF_INET, unix.IPPROTO_ICMP, unix.IPPROTO_IP, unix.IP_MTU_DISCOVER
		peer = &unix.SockaddrInet4{Addr: to.As4()}
	}
	var err error
	if p.socket, err = unix.Socket(family, unix.SOCK_RAW|unix.SOCK_CLOEXEC|unix.SOCK_NONBLOCK, protocol); err != nil {
		return nil, err
	}
	// IP_PMTUDISC_PROBE, which has the same value for IPv6, forbids fragments and ignores the cached path MTU.
	err = errors.Join(unix.SetsockoptInt(p.socket, level, option, unix.IP_PMTUDISC_PROBE), unix.BindToDevice(p.socket, link),
		unix.Connect(p.socket, peer))
	if err != nil {
		unix.Close(p.socket)
		return nil, err
	}
	return p, nil
}

// round sends one request of each size, the largest first, and waits for its reply for at most p.timeout. It reads the
// socket after the last wait, so that a delay of this process does not look like a loss.
func (p *pinger) round(sizes ...int) {
	for _, size := range sizes {
		message := make([]byte, size-p.header)
		message[0] = p.request
		binary.BigEndian.PutUint16(message[4:], p.id)
		// All other words are zero. For IPv6 the kernel replaces the checksum.
		sum := uint32(p.request)<<8 + uint32(p.id)
		binary.BigEndian.PutUint16(message[2:], ^uint16(sum+sum>>16))
		_, _ = unix.Write(p.socket, message) // a packet that cannot be sent counts as lost
		p.drain()
	}
	for end := time.Now().Add(p.timeout); p.largest < sizes[0] && time.Now().Before(end); p.drain() {
		_, _ = unix.Poll([]unix.PollFd{{Fd: int32(p.socket), Events: unix.POLLIN}}, 10) // a signal only shortens the wait
	}
}

// drain reads the replies that have arrived.
func (p *pinger) drain() {
	var start [28]byte
	for range 1000 { // a flood must not hold the probe
		n, _, err := unix.Recvfrom(p.socket, start[:], unix.MSG_TRUNC)
		if errors.Is(err, unix.EAGAIN) {
			return
		}
		if message := start[p.skip:]; err == nil && n >= p.skip+8 && message[0] == p.reply && binary.BigEndian.Uint16(message[4:]) == p.id {
			p.largest = max(p.largest, n-p.skip+p.header)
		}
	}
}
