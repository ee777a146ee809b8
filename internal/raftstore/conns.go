package raftstore

import (
	"maps"
	"net"
	"net/rpc"
	"slices"
	"sync"

	"incusd/internal/base/collect"
)

// conns holds the open connections of a store, so that the store can close them.
type conns struct {
	mu     sync.Mutex
	open   map[*trackedConn]bool
	closed bool
}

type trackedConn struct {
	net.Conn
	owner *conns
	peer  string // the member at the other end
	done  chan struct{}
	once  sync.Once
}

// Close closes the connection. The first call also closes done.
func (c *trackedConn) Close() error {
	err := c.Conn.Close()
	c.once.Do(func() {
		close(c.done)
		c.owner.mu.Lock()
		delete(c.owner.open, c)
		c.owner.mu.Unlock()
	})
	return err
}

func (s *Store) track(c net.Conn, peer string) *trackedConn {
	t := &trackedConn{Conn: c, owner: &s.conns, peer: peer, done: make(chan struct{})}
	s.conns.mu.Lock()
	closed := s.conns.closed
	if !closed {
		collect.Put(&s.conns.open, t, true)
	}
	s.conns.mu.Unlock()
	// The peer may have been removed while this connection was being opened. watchPeers has then closed the peer's
	// other connections already, and would not close this one.
	if _, member := s.peer(peer); closed || !member {
		t.Close()
	}
	return t
}

// closeAll closes all open connections. From then on track closes each new one at once.
func (c *conns) closeAll() {
	c.mu.Lock()
	c.closed = true
	c.mu.Unlock()
	c.closeIf(func(string) bool { return true })
}

// all returns the connections that are open at this moment.
func (c *conns) all() []*trackedConn {
	c.mu.Lock()
	defer c.mu.Unlock()
	return slices.Collect(maps.Keys(c.open))
}

// closeIf closes the connections with the peers for which match returns true.
func (c *conns) closeIf(match func(peer string) bool) {
	for _, t := range c.all() {
		if match(t.peer) {
			t.Close()
		}
	}
}

// watchPeers closes the connections with a server as soon as the tables no longer have it as a member, because its
// key must not be accepted for longer than its row exists. If the tables say that this member itself was removed,
// watchPeers detects that and ends.
func (s *Store) watchPeers() {
	for {
		view := s.fsm.state.View()
		if r, removed := view.Removed(s.cfg.ID); removed {
			s.learnRemoval(r)
			return
		}
		s.overrides.forget(view)
		s.conns.closeIf(func(peer string) bool {
			_, known := s.peer(peer)
			return !known
		})
		select {
		case <-view.WatchMembers():
		case <-s.closed:
			return
		}
	}
}

// serveStream answers an incoming connection until it ends.
func (s *Store) serveStream(st *stream, h hello) {
	conn := s.track(st, h.From)
	defer conn.Close()
	switch h.Purpose {
	case purposeRaft:
		select {
		case s.transport.streams.incoming <- conn:
			<-conn.done // the caller closes the underlying connection when this returns
		case <-s.closed:
		}
	case purposeAdopt:
		s.serveAdoption(conn, st, h)
	case purposeCall:
		srv := rpc.NewServer()
		if err := srv.RegisterName(callService, &calls{store: s, from: h.From}); err != nil {
			panic(err) // impossible: calls has the form that net/rpc requires
		}
		srv.ServeConn(&boundedConn{conn, s.cfg.Timing.Call})
	}
}
