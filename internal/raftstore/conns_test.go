package raftstore_test

import (
	"io"
	"net"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"incusd/internal/state"
	"incusd/internal/testenv/poll"
)

// A member cannot keep access by opening a connection while it is being removed.
func TestNoConnectionOutlivesAMembersRemoval(t *testing.T) {
	c := newCluster(t, 3)
	leader, gone := c.leader(), c.follower()
	open := func() (far net.Conn) {
		near, far := net.Pipe()
		t.Cleanup(func() { near.Close(); far.Close() })
		leader.store.Track(near, gone.id)
		return far
	}
	ended := func(far net.Conn) bool {
		if far.SetReadDeadline(time.Now().Add(50*time.Millisecond)) != nil {
			return true
		}
		_, err := far.Read(make([]byte, 1))
		return err == io.EOF
	}
	if ended(open()) {
		t.Error("a member's connection was ended")
	}
	c.must(leader, state.KindMemberRemove, state.MemberRemove{ID: gone.id, Force: true})
	must(t, leader.store.Remove(c.ctx(), gone.id))
	c.must(leader, state.KindMemberLeave, state.MemberLeave{ID: gone.id})
	if !ended(open()) {
		t.Error("a connection that was opened while the member was removed goes on")
	}
}

// When a firewall forgets a connection, or a host gets another address, neither end is told that the connection has
// ended.
func TestReadGoesOnAfterItsConnectionHasDiedInSilence(t *testing.T) {
	c := newCluster(t, 3)
	leader, f := c.leader(), c.follower()
	must(t, c.set(f, "user.a", "1"))
	c.net.Forget(f.host, leader.host)
	if got := c.get(f, "user.a"); got != "1" {
		t.Errorf("it reads %q", got)
	}
}

// A costlyConn occupies a shared CPU for its handshake, even if its user has given up meanwhile.
type costlyConn struct {
	net.Conn
	cpu       chan struct{}
	ended     <-chan struct{}
	handshake sync.Once
}

func (c *costlyConn) Write(p []byte) (int, error) {
	c.handshake.Do(func() {
		for range 25 { // time slices
			c.cpu <- struct{}{}
			select {
			case <-time.After(20 * time.Millisecond):
			case <-c.ended:
			}
			<-c.cpu
		}
	})
	return c.Conn.Write(p)
}

// Elections ask for connections faster than an overloaded host can open them.
func TestSlowHandshakesDoNotPreventAnElection(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3)
		must(t, c.set(c.leader(), "user.a", "1"))
		for _, n := range c.nodes {
			n.kill()
		}
		cpu := make(chan struct{}, 1)
		c.wrapConn = func(conn net.Conn) net.Conn { return &costlyConn{Conn: conn, cpu: cpu, ended: t.Context().Done()} }
		for _, n := range c.nodes {
			must(t, n.open(false, false))
		}
		must(t, poll.Every(100*time.Millisecond, time.Minute, func() error { return c.set(c.nodes[0], "user.a", "2") }))
	})
}
