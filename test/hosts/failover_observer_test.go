package hosts

import (
	"encoding/binary"
	"fmt"
	"net"
	"os"
	"slices"
	"sync"
	"time"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"
)

// observedPrefix is the first four bytes of the MAC addresses that an observer records.
const observedPrefix = 0x02000000

// An observer has a cable of its own to the bridge "lan" of each host, which no partition affects.
type observer struct {
	mu sync.Mutex
	// traces is keyed by source MAC address.
	traces map[string]trace
}

// A trace summarizes the frames of one container, which sends echo requests continuously.
type trace struct {
	// members has the hosts that the frames came from, in order and without consecutive repetitions.
	members []string

	// The other fields describe only the echo requests, because the kernel also sends frames for a frozen container.
	last     time.Time
	sequence uint16
	// breaks counts the requests that did not follow their predecessor, and gap is the longest time between two.
	breaks int
	gap    time.Duration
}

func newObserver(l *lab, hosts []*host) *observer {
	hub, cables := l.at(l.hub), map[int]string{}
	for _, h := range hosts {
		name := "tap-" + h.name
		l.must(hub.LinkAdd(&netlink.Veth{LinkAttrs: netlink.LinkAttrs{Name: name}, PeerName: "eth1", PeerNamespace: netlink.NsFd(int(h.ns))}))
		l.up(hub, name)
		link, err := hub.LinkByName(name)
		l.must(err)
		cables[link.Attrs().Index] = h.name
		h.sh("ip link add lan up type bridge; ip link set eth1 up master lan", "")
	}
	socket := packetSocket(l)
	raw, err := socket.SyscallConn()
	l.must(err)
	o := &observer{traces: map[string]trace{}}
	var reader sync.WaitGroup
	reader.Go(func() {
		frame, control := make([]byte, 64), make([]byte, 64)
		_ = raw.Read(func(fd uintptr) bool { // until the socket is closed
			for {
				n, _, _, from, err := unix.Recvmsg(int(fd), frame, control, 0)
				if err != nil {
					return false
				}
				var received unix.Timespec
				if _, err := binary.Decode(control[unix.CmsgLen(0):], binary.NativeEndian, &received); err != nil {
					l.t.Error(err)
				}
				if member := cables[from.(*unix.SockaddrLinklayer).Ifindex]; member != "" {
					o.record(member, time.Unix(received.Unix()), frame[:n])
				}
			}
		})
	})
	l.t.Cleanup(func() {
		socket.Close()
		reader.Wait()
	})
	return o
}

// packetSocket receives the observed frames on all of the hub's interfaces. The kernel filters and timestamps them, so
// that neither the members' traffic nor a slow reader falsifies a trace.
func packetSocket(l *lab) *os.File {
	var fd int
	l.must(socketSite{l, l.hub}.do(func() (err error) {
		const allProtocols = unix.ETH_P_ALL << 8 // in network byte order
		fd, err = unix.Socket(unix.AF_PACKET, unix.SOCK_RAW|unix.SOCK_CLOEXEC|unix.SOCK_NONBLOCK, allProtocols)
		return err
	}))
	filter := []unix.SockFilter{
		{Code: unix.BPF_LD | unix.BPF_W | unix.BPF_ABS, K: 6},
		{Code: unix.BPF_JMP | unix.BPF_JEQ | unix.BPF_K, K: observedPrefix, Jf: 1},
		{Code: unix.BPF_RET | unix.BPF_K, K: 64},
		{Code: unix.BPF_RET | unix.BPF_K},
	}
	l.must(unix.SetsockoptSockFprog(fd, unix.SOL_SOCKET, unix.SO_ATTACH_FILTER, &unix.SockFprog{Len: uint16(len(filter)), Filter: &filter[0]}))
	l.must(unix.SetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_TIMESTAMPNS, 1))
	l.must(unix.SetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_RCVBUFFORCE, 4<<20))
	return os.NewFile(uintptr(fd), "observer")
}

func (o *observer) record(member string, at time.Time, frame []byte) {
	o.mu.Lock()
	defer o.mu.Unlock()
	source := net.HardwareAddr(frame[6:12]).String()
	t := o.traces[source]
	if len(t.members) == 0 || t.members[len(t.members)-1] != member {
		t.members = append(t.members, member)
	}
	const etherType, protocol, icmpType, sequence, echoRequest = 12, 23, 34, 40, 8
	if len(frame) >= sequence+2 && binary.BigEndian.Uint16(frame[etherType:]) == unix.ETH_P_IP &&
		frame[protocol] == unix.IPPROTO_ICMP && frame[icmpType] == echoRequest {
		n := binary.BigEndian.Uint16(frame[sequence:])
		if n != t.sequence+1 {
			t.breaks++
		}
		if !t.last.IsZero() {
			t.gap = max(t.gap, at.Sub(t.last))
		}
		t.sequence, t.last = n, at
	}
	o.traces[source] = t
}

func (o *observer) trace(mac string) trace {
	o.mu.Lock()
	defer o.mu.Unlock()
	t := o.traces[mac]
	t.members = slices.Clone(t.members)
	return t
}

// forgetInterruptions clears the breaks and gaps so far.
func (o *observer) forgetInterruptions() {
	o.mu.Lock()
	defer o.mu.Unlock()
	for mac, t := range o.traces {
		t.breaks, t.gap = 0, 0
		o.traces[mac] = t
	}
}

func (t trace) String() string {
	return fmt.Sprintf("heard on %v, with %d breaks in the sequence and a longest gap of %s", t.members, t.breaks, t.gap.Round(time.Millisecond))
}
