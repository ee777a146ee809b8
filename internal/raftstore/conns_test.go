package raftstore_test

import (
	"io"
	"net"
	"testing"
	"time"

	"incusd/internal/state"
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
