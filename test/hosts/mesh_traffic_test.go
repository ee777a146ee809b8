package hosts

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"net/netip"
	"os"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"incusd/internal/testenv/poll"
)

// This file has the traffic of the mesh's tests: a stream between two containers, a capture of the underlay, and forged VXLAN.

const (
	// payload is the content of a stream, for which a capture looks.
	payload    = "confidential payload of a container\n"
	streamPort = "7000"
	// probePort is a port on which the tests listen for probes.
	probePort = 7001
)

// A stream sends the payload continuously from one container to another: over one TCP connection, and as datagrams.
type stream struct {
	*lab
	// sent and received count the bytes of the connection.
	sent, received atomic.Int64
	stop           func()

	mu sync.Mutex
	// last is when the last datagram arrived, and gap is the longest time between two.
	last time.Time
	gap  time.Duration
}

func (l *lab) newStream(from, to *site) *stream {
	l.t.Helper()
	s := &stream{lab: l, last: time.Now()}
	var listener net.Listener
	var datagrams, sender net.PacketConn
	var conn net.Conn
	target := netip.MustParseAddrPort(to.addresses[0] + ":" + streamPort)
	l.must(to.do(func() error {
		var tcpErr, udpErr error
		listener, tcpErr = net.Listen("tcp", target.String())
		datagrams, udpErr = net.ListenPacket("udp", target.String())
		return errors.Join(tcpErr, udpErr)
	}))
	defer listener.Close()
	l.must(from.do(func() error {
		var tcpErr, udpErr error
		conn, tcpErr = net.DialTimeout("tcp", target.String(), waitTimeout)
		sender, udpErr = net.ListenPacket("udp4", ":0")
		return errors.Join(tcpErr, udpErr)
	}))
	accepted, err := listener.Accept()
	l.must(err)

	var workers sync.WaitGroup
	workers.Go(func() {
		for range time.Tick(50 * time.Millisecond) {
			if _, err := io.WriteString(conn, payload); err != nil {
				return // awaitFlow reports it
			}
			s.sent.Add(int64(len(payload)))
			_, _ = sender.WriteTo([]byte(payload), net.UDPAddrFromAddrPort(target)) // a loss shows as a gap
		}
	})
	workers.Go(func() {
		buffer := make([]byte, 4096)
		for n, err := accepted.Read(buffer); err == nil; n, err = accepted.Read(buffer) {
			s.received.Add(int64(n))
		}
	})
	workers.Go(func() { s.receive(datagrams) })
	s.stop = sync.OnceFunc(func() {
		for _, socket := range []io.Closer{conn, accepted, sender, datagrams} {
			socket.Close()
		}
		workers.Wait()
	})
	l.t.Cleanup(s.stop)
	return s
}

func (s *stream) receive(datagrams net.PacketConn) {
	buffer := make([]byte, len(payload))
	for _, _, err := datagrams.ReadFrom(buffer); err == nil; _, _, err = datagrams.ReadFrom(buffer) {
		s.mu.Lock()
		s.gap = max(s.gap, time.Since(s.last))
		s.last = time.Now()
		s.mu.Unlock()
	}
}

func (s *stream) lastDatagram() time.Time {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.last
}

// awaitFlow waits until the connection has delivered new data, and logs the longest interruption since the last call.
func (s *stream) awaitFlow(when string) {
	s.t.Helper()
	since, sent := time.Now(), s.sent.Load()
	s.eventually("the stream flows "+when, poll.True(func() bool {
		return s.received.Load() > sent+int64(len(payload)) && s.lastDatagram().After(since)
	}))
	s.mu.Lock()
	defer s.mu.Unlock()
	s.t.Logf("the longest interruption %s was %s", when, s.gap.Round(time.Millisecond))
	s.gap = 0
}

// awaitSilence waits until no datagram has arrived for two seconds, and returns the time of the last one.
func (s *stream) awaitSilence() time.Time {
	s.t.Helper()
	s.eventually("the stream has ended", poll.True(func() bool { return time.Since(s.lastDatagram()) > 2*time.Second }))
	return s.lastDatagram()
}

// A capture counts the frames that pass the hub of a lab, and those among them with the payload in clear text.
type capture struct{ frames, clear atomic.Int64 }

func (l *lab) capture() *capture {
	l.t.Helper()
	var fd int
	l.must(socketSite{l, l.hub}.do(func() (err error) {
		const allProtocols = unix.ETH_P_ALL << 8 // in network byte order
		fd, err = unix.Socket(unix.AF_PACKET, unix.SOCK_RAW|unix.SOCK_CLOEXEC|unix.SOCK_NONBLOCK, allProtocols)
		return err
	}))
	l.must(unix.SetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_RCVBUFFORCE, 16<<20))
	socket, c := os.NewFile(uintptr(fd), "capture"), &capture{}
	var reader sync.WaitGroup
	reader.Go(func() {
		frame := make([]byte, 1<<16)
		for n, err := socket.Read(frame); err == nil; n, err = socket.Read(frame) {
			c.frames.Add(1)
			if bytes.Contains(frame[:n], []byte(payload)) {
				c.clear.Add(1)
			}
		}
	})
	l.t.Cleanup(func() {
		socket.Close()
		reader.Wait()
	})
	return c
}

// requireEncrypted requires that a capture has seen frames, and no payload.
func (l *lab) requireEncrypted(c *capture, when string) {
	l.t.Helper()
	if frames, clear := c.frames.Load(), c.clear.Load(); frames == 0 || clear > 0 {
		l.t.Fatalf("%s, %d of %d frames on the underlay had a container's payload", when, clear, frames)
	}
}

// A forgery is a VXLAN packet for the overlay of a member. Its content is a broadcast datagram to probePort.
type forgery struct {
	from *site
	// source is the sender's address; empty lets the kernel choose it.
	source, target string
	vni            int
}

// vni returns the identifier of the host's only overlay.
func (h *host) vni() int {
	h.t.Helper()
	links, err := h.links.LinkList()
	h.must(err)
	for _, link := range links {
		if tunnel, ok := link.(*netlink.Vxlan); ok {
			return tunnel.VxlanId
		}
	}
	h.t.Fatalf("%s has no VXLAN interface", h.name)
	return 0
}

func (f forgery) String() string {
	return fmt.Sprintf("VXLAN from %s (%s) to %s", f.from.name, f.source, f.target)
}

func (f forgery) packet(text string) []byte {
	be := binary.BigEndian
	vxlan := be.AppendUint32([]byte{8, 0, 0, 0}, uint32(f.vni)<<8)
	ethernet := []byte{0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 2, 0, 0, 0, 0, 0x99, 8, 0}
	udp := be.AppendUint16(be.AppendUint16(be.AppendUint16(nil, probePort), probePort), uint16(8+len(text)))
	udp = append(append(udp, 0, 0), text...) // without a checksum
	ip := []byte{0x45, 0, 0, 0, 0, 0, 0, 0, 64, unix.IPPROTO_UDP, 0, 0, 10, 9, 0, 254, 255, 255, 255, 255}
	be.PutUint16(ip[2:], uint16(len(ip)+len(udp)))
	var sum uint32
	for word := range slices.Chunk(ip, 2) {
		sum += uint32(be.Uint16(word))
	}
	be.PutUint16(ip[10:], ^uint16(sum+sum>>16))
	return slices.Concat(vxlan, ethernet, ip, udp)
}

// forge sends a forgery, and fails unless a container that p listens in has received the text of this or an earlier attempt.
func (p *prober) forge(f forgery, text string) error {
	p.t.Helper()
	p.must(f.from.do(func() error {
		socket, err := net.ListenPacket("udp", net.JoinHostPort(f.source, "0"))
		if err != nil {
			return err
		}
		defer socket.Close()
		_, _ = socket.WriteTo(f.packet(text), &net.UDPAddr{IP: net.ParseIP(f.target), Port: 4789}) // the sender's host may drop it
		return nil
	}))
	if _, arrived := p.arrived.Load(text); !arrived {
		return errors.New("it has not arrived")
	}
	return nil
}

// requireAccepted shows that the packet of a forgery is valid.
func (p *prober) requireAccepted(f forgery) {
	p.t.Helper()
	text := time.Now().String()
	p.eventually(f.String()+" arrives", func() error { return p.forge(f, text) })
}

func (p *prober) requireDropped(forgeries ...forgery) {
	p.t.Helper()
	began := time.Now().String()
	p.must(poll.Throughout(time.Second, func() error {
		for _, f := range forgeries {
			if p.forge(f, began+f.String()) == nil {
				return fmt.Errorf("%s has reached a container", f)
			}
		}
		return nil
	}))
}
