package raftstore_test

import (
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"incusd/internal/raftstore"
	"incusd/internal/state"
)

// The leader is slow to finish applying an entry that is already visible. A read that has returned the entry must
// not be followed by one that lacks it.
func TestReadsDoNotGoBackwardsWhileTheLeaderApplies(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var slow atomic.Pointer[node]
		published := make(chan struct{})
		c := newCluster(t, 0)
		for range 3 {
			c.addWith(func(n *node) {
				n.reach = func(point string) error {
					if point == raftstore.PointPublished && slow.CompareAndSwap(n, nil) {
						close(published)
						<-time.After(100 * time.Millisecond)
					}
					return nil
				}
			})
		}
		leader, follower := c.leader(), c.follower()
		must(t, c.set(leader, "user.x", "old"))
		synctest.Wait()
		slow.Store(leader)
		written := make(chan error)
		go func() { written <- c.set(leader, "user.x", "new") }()
		<-published
		if first, second := c.get(leader, "user.x"), c.get(follower, "user.x"); first == "new" && second != "new" {
			t.Errorf("the leader read %q, and then a follower read %q", first, second)
		}
		must(t, <-written)
	})
}

// An entry that the leader's disk is still writing is visible nowhere, so reads need not wait for it.
func TestReadsDoNotWaitForTheLeadersDisk(t *testing.T) {
	c, leader, _, disk := clusterWithHeldLeader(t)
	index := leader.store.LastIndex() + 1
	written := make(chan error)
	go func() { written <- c.set(leader, "user.x", "1") }()
	awaitRaftCommit(t, leader, index)
	for _, n := range c.nodes {
		if got := c.get(n, "user.x"); got != "" {
			t.Errorf("%s reads %q before the leader has written it", n.host, got)
		}
	}
	disk.held <- nil
	must(t, <-written)
}

func TestChangeThatDecidesStartsSurvivesAPowerCut(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3)
		follower := c.follower()
		must(t, c.set(follower, "user.x", "cheap"))
		if index := follower.syncedHint.Load(); index != 0 {
			t.Errorf("a server setting has synced the hint %d", index)
		}
		c.must(follower, state.KindProfileCreate, state.ProfileCreate{Profile: state.Profile{Project: "default", Name: "p"}})
		if index, want := follower.syncedHint.Load(), follower.store.Local().Index(); index != want {
			t.Errorf("the hint on disk is %d, want %d", index, want)
		}
	})
}

func TestUnloadedViewIsEmptyAndWakesItsWatchers(t *testing.T) {
	opened := make(chan struct{})
	view := raftstore.UnloadedView(opened)
	if view.Loaded() || view.Cluster().Enabled || len(view.Members()) > 0 || view.CommandVersion() != 0 {
		t.Errorf("the view is loaded, or has content")
	}
	if !(&raftstore.View{View: state.New().View()}).Loaded() {
		t.Error("the view of an empty database is not loaded")
	}
	close(opened)
	for n, watch := range []<-chan struct{}{view.Watch(), view.WatchMembers(), view.WatchEntities()} {
		select {
		case <-watch:
		default:
			t.Errorf("watch %d is still open", n)
		}
	}
}
