package raftstore_test

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"incusd/internal/raftstore"
	"incusd/internal/state"
	"incusd/internal/testenv/poll"
)

// lossyDisk can hold writes back, and then carry them out or lose them.
type lossyDisk struct {
	raft.LogStore
	held chan error // nil unless writes are held back
}

func (d *lossyDisk) StoreLogs(l []*raft.Log) error {
	if d.held != nil {
		if err := <-d.held; err != nil {
			return err
		}
	}
	return d.LogStore.StoreLogs(l)
}

// clusterWithHeldLeader returns a cluster of three whose leader's disk accepts a write and does not finish it.
func clusterWithHeldLeader(t *testing.T) (c *cluster, leader *node, others []*node, disk *lossyDisk) {
	c = newCluster(t, 0)
	disks := map[*node]*lossyDisk{}
	for range 3 {
		c.addWith(func(n *node) {
			d := &lossyDisk{}
			disks[n] = d
			n.wrap = func(l raft.LogStore) raft.LogStore { d.LogStore = l; return d }
		})
	}
	leader = c.leader()
	for _, n := range c.nodes {
		if n != leader {
			others = append(others, n)
		}
	}
	disk = disks[leader]
	disk.held = make(chan error, 1)
	return c, leader, others, disk
}

func TestLeaderSendsAChangeWhileItsDiskWritesIt(t *testing.T) {
	c, leader, others, disk := clusterWithHeldLeader(t)
	index := leader.store.LastIndex() + 1
	answered := make(chan error, 1)
	go func() { answered <- c.set(leader, "user.x", "1") }()
	for _, n := range others {
		awaitEntry(t, n, index)
	}
	awaitRaftCommit(t, leader, index)
	if leader.store.Local().Config()["user.x"] != "" {
		t.Error("the leader shows a change that its disk may still lose")
	}
	select {
	case err := <-answered:
		t.Fatalf("answered before it was written: %v", err)
	default:
	}
	disk.held <- nil
	must(t, <-answered)
}

// The leader loses its power before its disk has written a change that one follower has. The two members without the
// change may go on without it, so no client may have seen it.
func TestChangeThatALeaderLosesBeforeItIsWrittenHasNoEffect(t *testing.T) {
	c, leader, others, disk := clusterWithHeldLeader(t)
	has, lacks := others[0], others[1]
	lacks.kill()
	index := leader.store.LastIndex() + 1
	answered := make(chan error, 1)
	go func() {
		ctx, cancel := context.WithTimeout(t.Context(), 2*time.Second)
		defer cancel()
		_, err := leader.store.Propose(ctx, command(t, state.KindConfigSet, state.ConfigSet{Set: map[string]string{"user.x": "lost"}}))
		answered <- err
	}()
	awaitEntry(t, has, index)
	awaitRaftCommit(t, leader, index)
	<-time.After(2 * raftstore.CommitRepeat) // Raft would tell the followers within this time
	if has.store.Local().Config()["user.x"] != "" {
		t.Error("a follower was told that the change is committed")
	}
	disk.held <- errors.New("no power")
	if err := <-answered; err == nil {
		t.Error("the change was acknowledged")
	}
	leader.kill()
	has.kill()
	disk.held = nil
	must(t, leader.open(false, false))
	must(t, lacks.open(false, false))
	must(t, c.set(lacks, "user.y", "goes on"))
	must(t, has.open(false, false))
	if x, y := c.get(has, "user.x"), c.get(has, "user.y"); x != "" || y != "goes on" {
		t.Errorf("user.x is %q and user.y is %q", x, y)
	}
}

func awaitEntry(t *testing.T, n *node, index uint64) {
	t.Helper()
	poll.Require(t, time.Minute, "the entry is in the log", poll.True(func() bool { return n.store.LastIndex() >= index }))
}

func awaitRaftCommit(t *testing.T, n *node, index uint64) {
	t.Helper()
	poll.Require(t, time.Minute, "Raft commits the entry", poll.True(func() bool { return n.store.RaftCommit() >= index }))
}
