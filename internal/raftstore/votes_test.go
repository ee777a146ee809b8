package raftstore_test

import (
	"slices"
	"testing"
)

// If a leader has begun a change that it cannot commit, it cannot go on, and no other member can be elected.
func TestChangeOfVotesNeedsAMajorityOfTheFutureVoters(t *testing.T) {
	c := newCluster(t, 3)
	leader := c.leader()
	var others []*node
	for _, n := range c.nodes {
		if n != leader {
			others = append(others, n)
		}
	}
	alive, dead := others[0], others[1]
	before := leader.store.Servers()
	dead.kill()
	if err := leader.store.Demote(c.ctx(), alive.id); err == nil {
		t.Error("the vote of the last one that answers was taken")
	}
	if err := leader.store.Remove(c.ctx(), alive.id); err == nil {
		t.Error("the last one that answers was removed")
	}
	if after := leader.store.Servers(); !slices.Equal(after, before) {
		t.Errorf("Raft has %+v", after)
	}
	must(t, leader.store.Demote(c.ctx(), dead.id))
	if err := leader.store.Promote(c.ctx(), dead.id); err != nil {
		t.Errorf("two of three answer: %v", err)
	}
	must(t, leader.store.Demote(c.ctx(), dead.id))
	must(t, leader.store.Demote(c.ctx(), alive.id))
	if err := leader.store.Promote(c.ctx(), dead.id); err == nil {
		t.Error("a dead member got the second of two votes")
	}
	must(t, c.set(leader, "user.x", "1"))
}

// Raft would be busy with such a transfer until the dead member is back, and would take no entries.
func TestLeadershipIsNotTransferredToAMemberThatHasJustDied(t *testing.T) {
	c := newCluster(t, 3)
	leader, dead := c.leader(), c.follower()
	dead.kill()
	for range 5 {
		must(t, c.set(leader, "user.x", "1")) // the dead member does not have this change
		if _, err := leader.store.TransferLeadership(c.ctx(), dead.id); err == nil {
			t.Error("it succeeded")
		}
	}
	must(t, c.set(leader, "user.x", "2"))
}

// A member may learn from a snapshot who votes: from its own at the start, or from the leader's. Raft reports no
// configuration for either.
func TestSnapshotTellsWhoHasNoVote(t *testing.T) {
	c := newCluster(t, 0)
	for range 3 {
		c.addWith(func(n *node) { n.every = 20 })
	}
	away := c.follower()
	away.kill()
	quiet := c.newNode()
	c.enter(quiet)
	leader := c.leader()
	for range 30 { // more than the log keeps behind a snapshot
		must(t, c.set(leader, "user.x", "1"))
	}
	for _, n := range c.nodes {
		if n != away {
			must(t, n.store.Snapshot())
		}
	}
	for _, n := range c.nodes {
		n.close()
	}
	for _, n := range c.nodes {
		must(t, n.open(false, false))
	}
	for _, n := range c.nodes {
		_, err := n.store.Read(c.ctx())
		must(t, err)
		for _, other := range c.nodes {
			if want := other == quiet; n != other && n.store.PacesHeartbeats(other.id) != want {
				t.Errorf("%s sends %s few heartbeats: %v, want %v", n.host, other.host, !want, want)
			}
		}
	}
}
