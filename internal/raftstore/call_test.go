package raftstore_test

import (
	"sync/atomic"
	"testing"
	"time"

	"incusd/internal/raftstore"
)

func TestSlowNetworkGivesAProposalTheTimeForItsRoundTrips(t *testing.T) {
	t.Parallel()
	const call = 500 * time.Millisecond
	var slow atomic.Bool
	var attempts atomic.Int32
	c := newCluster(t, 0)
	for range 3 {
		c.addWith(func(n *node) {
			n.timing.Call = call
			n.reach = func(point string) error {
				switch {
				case slow.Load() && point == raftstore.PointForward:
					attempts.Add(1)
				case slow.Load() && point == raftstore.PointCommitted:
					time.Sleep(call * 3 / 2)      // the injected delay, which outlasts an ordinary call
					c.get(c.follower(), "user.a") // another call finds the connection silent
				}
				return nil
			}
		})
	}
	follower := c.follower()
	follower.store.AssumeRoundTrip(time.Second)
	slow.Store(true)
	must(t, c.set(follower, "user.a", "1"))
	slow.Store(false)
	if n := attempts.Load(); n != 1 {
		t.Errorf("the proposal was sent %d times", n)
	}
}
