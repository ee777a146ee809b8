package raftstore_test

import (
	"testing"
	"testing/synctest"
	"time"
)

// Each member can show which members the leader finds silent, and the next leader knows it from the start.
func TestSilentMemberIsKnownToAllAndToTheNextLeader(t *testing.T) {
	c := newCluster(t, 3)
	leader, dead := c.leader(), c.follower()
	dead.kill()
	died := time.Now()
	var next *node
	for _, n := range c.nodes {
		if n == dead {
			continue
		}
		if n != leader {
			next = n
		}
		c.until("known to be silent", func() bool {
			view, err := n.store.Read(c.ctx())
			must(t, err)
			_, silent := view.Silent[dead.id]
			return silent && len(view.Silent) == 1
		})
	}
	c.until("transferred", func() bool {
		_, err := leader.store.TransferLeadership(c.ctx(), next.id)
		return err == nil
	})
	ago, silent := next.store.SilentFor(dead.id)
	if !silent || ago > time.Since(died)+time.Second || ago < time.Since(died)-time.Second {
		t.Errorf("the new leader counts from %v ago (%v), the member died %v ago", ago, silent, time.Since(died))
	}
	must(t, dead.open(false, false))
	for _, n := range c.nodes {
		c.until("back", func() bool {
			view, err := n.store.Read(c.ctx())
			must(t, err)
			return len(view.Silent) == 0
		})
	}
}

func TestNewServerIsSilentFromItsAdditionUntilItsFirstAnswer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 1)
		leader := c.leader()
		<-time.After(time.Minute)
		n := c.newNode()
		c.admit(n)
		must(t, n.open(true, false))
		c.net.Block(leader.host, n.host)
		must(t, n.store.Ready(c.ctx()))
		added := time.Now()
		c.until("silent", func() bool {
			ago, silent := leader.store.SilentFor(n.id)
			if ago > time.Since(added) {
				t.Fatalf("silent for %v, but added %v ago", ago, time.Since(added))
			}
			return silent
		})
		c.net.Heal()
		<-leader.store.Answered()
		if ago, silent := leader.store.SilentFor(n.id); silent {
			t.Errorf("still silent for %v after its answer", ago)
		}
	})
}
