package relay

import (
	"container/list"
	"context"
	"errors"
	"net"
	"net/netip"
	"slices"
	"strconv"
	"sync"
	"time"

	"golang.org/x/sys/unix"
)

const (
	// queueLength is the number of datagrams of one client that may wait for the target.
	queueLength = 256
	// datagramOverhead is what a queued datagram counts in addition to its payload, in bytes.
	datagramOverhead = 32
)

// A flow identifies a UDP client.
type flow struct {
	listener *net.UDPConn
	client   netip.AddrPort
	// local is the address that the client has sent to. Replies must come from it, also on a wildcard listener.
	local netip.Addr
}

// A session is the connection to the target for one flow.
type session struct {
	flow
	queue chan []byte
	end   context.CancelFunc
	idle  *time.Timer
	place *list.Element
}

// A sessionTable has the sessions of all ports. The zero value is empty.
type sessionTable struct {
	sync.Mutex
	byFlow map[flow]*session
	recent list.List // of *session, the least recently used last
}

// serveDatagrams queues each datagram for its session, so that a slow target holds up no other client.
func (r *relay) serveDatagrams(listener *net.UDPConn, target string) {
	for {
		m, err := receive(listener, len(message{}.dataSpace))
		if errors.Is(err, net.ErrClosed) {
			return
		} else if err != nil {
			r.warn("cannot receive a datagram", "err", err)
			time.Sleep(errorPause)
			continue
		}
		r.enqueue(flow{listener, sender(m), destination(m)}, target, m.data)
		m.release()
	}
}

// enqueue drops the datagram if the queues are full.
func (r *relay) enqueue(f flow, target string, data []byte) {
	r.sessions.Lock()
	defer r.sessions.Unlock()
	s := r.sessions.byFlow[f]
	if s == nil {
		s = r.openSession(f, target)
	}
	r.touch(s)
	if cost := int64(len(data) + datagramOverhead); len(s.queue) < queueLength && r.queued.Load()+cost <= r.limits.queued {
		r.queued.Add(cost)
		s.queue <- slices.Clone(data)
	}
}

// openSession evicts the least recently used session if the table is full. The caller holds the table's lock.
func (r *relay) openSession(f flow, target string) *session {
	if r.sessions.recent.Len() >= r.limits.sessions {
		r.warn("UDP session limit reached; closing the least recently used session", "limit", r.limits.sessions)
		r.closeSession(r.sessions.recent.Back().Value.(*session))
	}
	if r.sessions.byFlow == nil {
		r.sessions.byFlow = map[flow]*session{}
	}
	ctx, cancel := context.WithCancel(context.Background())
	s := &session{flow: f, queue: make(chan []byte, queueLength), end: cancel, idle: time.AfterFunc(r.limits.idle, cancel)}
	r.sessions.byFlow[f] = s
	s.place = r.sessions.recent.PushFront(s)
	go func() {
		r.runSession(ctx, s, target)
		r.sessions.Lock()
		r.closeSession(s)
		r.sessions.Unlock()
		for len(s.queue) > 0 {
			r.queued.Add(-int64(len(<-s.queue) + datagramOverhead))
		}
	}()
	return s
}

// touch marks a session as used. The caller holds the table's lock.
func (r *relay) touch(s *session) {
	if r.sessions.byFlow[s.flow] == s {
		s.idle.Reset(r.limits.idle)
		r.sessions.recent.MoveToFront(s.place)
	}
}

// closeSession is idempotent. The caller holds the table's lock.
func (r *relay) closeSession(s *session) {
	if r.sessions.byFlow[s.flow] == s {
		delete(r.sessions.byFlow, s.flow)
		r.sessions.recent.Remove(s.place)
		s.idle.Stop()
		s.end()
	}
}

// runSession relays a session until ctx ends or the target fails.
func (r *relay) runSession(ctx context.Context, s *session, target string) {
	server, err := r.dial(ctx, target, nil, nil)
	if err != nil {
		r.warn("cannot connect to the target", "err", err)
		return
	}
	context.AfterFunc(ctx, func() { server.Close() })
	go func() {
		defer s.end()
		r.reply(s, server)
	}()
	for {
		select {
		case <-ctx.Done():
			return
		case data := <-s.queue:
			_, err := server.Write(data)
			r.queued.Add(-int64(len(data) + datagramOverhead))
			if err != nil && !errors.Is(err, unix.EMSGSIZE) {
				return
			}
		}
	}
}

// reply sends the target's data to the client until the target fails or closes.
func (r *relay) reply(s *session, server conn) {
	size := maxDatagram
	if r.network == "udp" {
		size = len(message{}.dataSpace)
	}
	source := sourceControl(s.local)
	for {
		m, err := receive(server, size)
		if err != nil {
			return
		}
		if len(m.data) == 0 && r.network != "udp" {
			m.release()
			return
		}
		r.sessions.Lock()
		r.touch(s) // before the reply, or it could overtake the use of another session that follows it
		r.sessions.Unlock()
		if _, _, err := s.listener.WriteMsgUDPAddrPort(m.data, source, s.client); err != nil {
			_, _ = s.listener.WriteToUDPAddrPort(m.data, s.client) // a broadcast address cannot be a source
		}
		m.release()
	}
}

func sender(m *message) netip.AddrPort {
	switch from := m.from.(type) {
	case *unix.SockaddrInet4:
		return netip.AddrPortFrom(netip.AddrFrom4(from.Addr), uint16(from.Port))
	case *unix.SockaddrInet6:
		ip := netip.AddrFrom16(from.Addr)
		if from.ZoneId != 0 {
			ip = ip.WithZone(strconv.Itoa(int(from.ZoneId)))
		}
		return netip.AddrPortFrom(ip, uint16(from.Port))
	}
	return netip.AddrPort{}
}

// destination returns the address that a datagram was sent to, if its socket has IP_PKTINFO or IPV6_RECVPKTINFO.
func destination(m *message) netip.Addr {
	controls, _ := unix.ParseSocketControlMessage(m.control)
	for _, c := range controls {
		switch {
		case c.Header.Level == unix.IPPROTO_IP && c.Header.Type == unix.IP_PKTINFO && len(c.Data) >= unix.SizeofInet4Pktinfo:
			return netip.AddrFrom4([4]byte(c.Data[4:]))
		case c.Header.Level == unix.IPPROTO_IPV6 && c.Header.Type == unix.IPV6_PKTINFO && len(c.Data) >= unix.SizeofInet6Pktinfo:
			return netip.AddrFrom16([16]byte(c.Data))
		}
	}
	return netip.Addr{}
}

// sourceControl returns the control message that gives a datagram a source address.
func sourceControl(source netip.Addr) []byte {
	switch {
	case source.Is4():
		return unix.PktInfo4(&unix.Inet4Pktinfo{Spec_dst: source.As4()})
	case source.Is6():
		return unix.PktInfo6(&unix.Inet6Pktinfo{Addr: source.As16()})
	}
	return nil
}
