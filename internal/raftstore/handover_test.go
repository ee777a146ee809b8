package raftstore_test

import (
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"incusd/internal/raftstore"
)

func TestHandoverPassesOverAVoterWhoseDiskStalls(t *testing.T) {
	for name, lags := range map[string]bool{"while it writes an entry": true, "while it is idle": false} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := newCluster(t, 1)
				var delay atomic.Int64
				stalled := c.addWith(func(n *node) {
					n.wrap = func(l raft.LogStore) raft.LogStore { return lateLog{l, &delay} }
					n.reach = func(point string) error {
						if point == raftstore.PointTerm {
							time.Sleep(time.Duration(delay.Swap(0)))
						}
						return nil
					}
				})
				leader, healthy := c.nodes[0], c.add()
				c.requireLive(c.nodes...)
				delay.Store(int64(5 * time.Second))
				if lags {
					must(t, c.set(leader, "user.x", "1"))
				}
				began := time.Now()
				if got, err := leader.store.TransferLeadership(c.ctx(), stalled.id, healthy.id); err != nil || got != healthy.id {
					t.Fatalf("%s leads: %v", leader.store.NameOf(got), err)
				}
				must(t, c.set(leader, "user.x", "2"))
				if took := time.Since(began); took > time.Second {
					t.Errorf("the next write came after %s", took)
				}
				c.requireLive(c.nodes...)
			})
		})
	}
}

func TestHandoverDoesNotWaitForTheRepetitionOfAFailedAppend(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3)
		leader, successor := c.leader(), c.follower()
		c.requireLive(successor)
		successor.close()
		must(t, c.set(leader, "user.x", "1"))
		synctest.Wait()
		must(t, successor.open(false, false))
		time.Sleep(200 * time.Millisecond) // virtual: it has answered a heartbeat
		began := time.Now()
		_, _ = leader.store.TransferLeadership(c.ctx(), successor.id) // may find the connection of before the restart
		_, _ = leader.store.TransferLeadership(c.ctx(), successor.id)
		if took := time.Since(began); !successor.store.IsLeader() || took > 200*time.Millisecond {
			t.Errorf("after %s, it leads: %v", took, successor.store.IsLeader())
		}
	})
}

func TestHandoverSucceedsUnderLoad(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3)
		for _, from := range c.nodes {
			for _, to := range c.nodes {
				c.net.Delay(from.host, to.host, time.Millisecond)
			}
		}
		var stop atomic.Bool
		done := make(chan error)
		for _, n := range c.nodes {
			go func() {
				var err error
				for err == nil && !stop.Load() {
					err = c.set(n, "user.x", "1")
				}
				done <- err
			}()
		}
		for range 6 {
			time.Sleep(10 * time.Millisecond)
			leader, successor := c.leader(), c.follower()
			if _, err := leader.store.TransferLeadership(c.ctx(), successor.id); err != nil {
				t.Error(err)
			}
		}
		stop.Store(true)
		for range c.nodes {
			must(t, <-done)
		}
	})
}

func TestLateRequestToCampaignIsRefused(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3)
		leader, follower := c.leader(), c.follower()
		demoted := c.otherThan(leader, follower)
		must(t, leader.store.Demote(c.ctx(), demoted.id))
		c.get(demoted, "user.x")
		term := leader.store.Term()
		if follower.store.SendTimeoutNow(leader.id) == nil {
			t.Error("the leader has accepted it")
		}
		if leader.store.SendTimeoutNow(demoted.id) == nil {
			t.Error("a member without a vote has accepted it")
		}
		must(t, c.set(leader, "user.x", "1"))
		if leader.store.Term() != term {
			t.Error("there was an election")
		}
	})
}
