package raftstore_test

import (
	"fmt"
	"strings"
	"testing"
	"testing/synctest"

	"incusd/internal/state"
)

// These are sizes and the speed of a slow link. Such data take longer than a call may go without any progress.
const (
	largeValue = 60 << 10
	largeKeys  = 32 // a configuration has up to 2 MiB
	slowLink   = 512 << 10
)

// To send a member what it has missed may take longer than a call may go without any progress.
func TestMemberCatchesUpOverASlowLink(t *testing.T) { synctest.Test(t, catchUpOverASlowLink) }

func catchUpOverASlowLink(t *testing.T) {
	c := newCluster(t, 3)
	away := c.follower()
	away.kill()
	large := strings.Repeat("x", largeValue)
	for i := range 64 { // as many entries as Raft sends at once
		must(t, c.set(c.leader(), fmt.Sprintf("user.%d", i%largeKeys), large))
	}
	for _, n := range c.nodes {
		c.net.Throttle(n.host, away.host, slowLink)
	}
	must(t, away.open(false, false))
	if got := c.get(away, "user.0"); got != large {
		t.Errorf("the member that was away reads %d bytes", len(got))
	}
}

// A large change needs time on its way to the leader, but does not hold up other changes.
func TestLargeChangeGoesOverASlowLink(t *testing.T) {
	c := newCluster(t, 3)
	f := c.follower()
	c.net.Throttle(f.host, c.leader().host, slowLink)
	large := make(map[string]string)
	for i := range largeKeys {
		large[fmt.Sprintf("user.%d", i)] = strings.Repeat("x", largeValue)
	}
	cmd := command(t, state.KindConfigSet, state.ConfigSet{Set: large})
	done := make(chan error, 1)
	go func() {
		_, err := f.store.Propose(c.ctx(), cmd)
		done <- err
	}()
	for n := 0; ; n++ {
		select {
		case err := <-done:
			must(t, err)
			if got := c.get(f, "user.0"); got != large["user.0"] {
				t.Errorf("%d bytes were stored", len(got))
			}
			if n < 10 {
				t.Errorf("%d small changes went through meanwhile", n)
			}
			return
		default:
			must(t, c.set(f, "user.small", fmt.Sprint(n)))
		}
	}
}

// A snapshot is larger than any entry, and may take as long as the link needs.
func TestSnapshotGoesOverASlowLink(t *testing.T) { synctest.Test(t, snapshotOverASlowLink) }

func snapshotOverASlowLink(t *testing.T) {
	c := newCluster(t, 0)
	first := c.addWith(func(n *node) { n.every = 20 })
	large := strings.Repeat("x", largeValue)
	for i := range largeKeys {
		must(t, c.set(first, fmt.Sprintf("user.%d", i), large))
	}
	must(t, first.store.Snapshot())
	c.net.Throttle("m1", "m2", slowLink)
	n := c.add()
	if got := c.get(n, "user.0"); got != large {
		t.Errorf("the new member reads %d bytes", len(got))
	}
	c.must(n, state.KindConfigSet, state.ConfigSet{Set: map[string]string{"user.x": "1"}})
}
