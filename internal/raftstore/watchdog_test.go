package raftstore_test

import (
	"context"
	"errors"
	"net"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"incusd/internal/raftstore"
	"incusd/internal/state"
	"incusd/internal/testenv/liveness"
)

// stuckCluster returns a cluster in which the member that stuck names fails at point, or blocks there.
func stuckCluster(t *testing.T, size int, point string, block bool) (c *cluster, stuck *atomic.Pointer[node]) {
	c, stuck = newCluster(t, 0), new(atomic.Pointer[node])
	for range size {
		c.addWith(func(n *node) {
			n.reach = func(at string) error {
				for block && at == point && stuck.Load() == n {
					time.Sleep(10 * time.Millisecond)
				}
				if at == point && stuck.Load() == n {
					return errors.New("stuck")
				}
				return nil
			}
		})
	}
	t.Cleanup(func() { stuck.Store(nil) })
	return c, stuck
}

func (c *cluster) requireLive(nodes ...*node) {
	c.t.Helper()
	writers := make(map[string]liveness.Writer)
	for _, n := range nodes {
		writers[n.host] = func(ctx context.Context, key, value string) error {
			_, err := n.store.Propose(ctx, command(c.t, state.KindConfigSet, state.ConfigSet{Set: map[string]string{key: value}}))
			return err
		}
	}
	must(c.t, liveness.Check(c.t.Context(), time.Now(), writers))
}

func TestLeaderThatCannotCommitIsReplaced(t *testing.T) {
	for _, tt := range []struct {
		name, point string
		block       bool
	}{
		{"it refuses entries", raftstore.PointAppend, false},
		{"it hangs before the append", raftstore.PointAppend, true},
		{"it hangs while it applies", raftstore.PointPublished, true},
	} {
		t.Run(tt.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c, stuck := stuckCluster(t, 3, tt.point, tt.block)
				leader, follower := c.leader(), c.follower()
				stuck.Store(leader)
				c.requireLive(follower, c.otherThan(leader, follower))
				stuck.Store(nil)
				c.requireLive(c.nodes...)
			})
		})
	}
}

// Its heartbeats arrive, and its entries do not. It has the longest log, so it could win the next election.
func TestLeaderWhoseEntriesAreLostLeavesTheElectionToOthers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3)
		leader, follower := c.leader(), c.follower()
		term := leader.store.Term()
		for _, n := range c.nodes {
			c.net.Narrow(leader.host, n.host, 3000)
		}
		go c.set(leader, "user.large", strings.Repeat("x", 8000))
		synctest.Wait()
		c.requireLive(follower, c.otherThan(leader, follower))
		if leader.store.IsLeader() {
			t.Errorf("it has led since term %d, and leads in term %d", term, leader.store.Term())
		}
	})
}

func TestStuckLeaderThatNobodyCanReplaceAsksToBeReopened(t *testing.T) {
	for _, size := range []int{1, 2} {
		synctest.Test(t, func(t *testing.T) {
			c, stuck := stuckCluster(t, size, raftstore.PointAppend, false)
			leader := c.leader()
			if size > 1 {
				c.net.Block(c.follower().host, leader.host) // the follower cannot campaign
				c.net.Forget(c.follower().host, leader.host)
			}
			stuck.Store(leader)
			go c.set(leader, "user.x", "1")
			if err := leader.failure(); !errors.Is(err, raftstore.ErrReopen) {
				t.Errorf("%d voters: it has failed with: %v", size, err)
			}
		})
	}
}

func TestStoreWithAStuckGoroutineDoesNotBlockItsOwner(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, stuck := stuckCluster(t, 1, raftstore.PointPublished, true)
		only := c.leader()
		stuck.Store(only)
		go c.set(only, "user.x", "1")
		only.failure()
		if err := only.store.Close(); err == nil {
			t.Error("it claims to be closed")
		}
		stuck.Store(nil)
		time.Sleep(time.Second) // virtual: the goroutine ends
	})
}

func TestRefusalThatNobodyRepeatsDoesNotEndTheTerm(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, stuck := stuckCluster(t, 1, raftstore.PointAppend, false)
		only := c.leader()
		stuck.Store(only)
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		if _, err := only.store.Propose(ctx, command(t, state.KindConfigSet, state.ConfigSet{})); err == nil {
			t.Fatal("it was not refused")
		}
		stuck.Store(nil)
		select {
		case err := <-only.store.Failed():
			t.Error(err)
		case <-time.After(time.Minute):
		}
	})
}

// A slowConn sends 10 KiB per second.
type slowConn struct{ net.Conn }

func (c slowConn) Write(p []byte) (int, error) {
	if len(p) > 4<<10 {
		time.Sleep(time.Duration(len(p)) * time.Second / (10 << 10))
	}
	return c.Conn.Write(p)
}

func TestSlowCommitDoesNotEndTheTerm(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 0)
		c.wrapConn = func(conn net.Conn) net.Conn { return slowConn{conn} }
		leader, _, _ := c.add(), c.add(), c.add()
		term := leader.store.Term()
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		began := time.Now()
		large := strings.Repeat("x", largeValue)
		set := state.ConfigSet{Set: map[string]string{"user.a": large, "user.b": large, "user.c": large, "user.d": large}}
		_, err := leader.store.Propose(ctx, command(t, state.KindConfigSet, set))
		must(t, err)
		if took := time.Since(began); took < 15*time.Second || leader.store.Term() != term {
			t.Errorf("the commit took %s, and the term went from %d to %d", took, term, leader.store.Term())
		}
	})
}
