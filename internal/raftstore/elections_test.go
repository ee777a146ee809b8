package raftstore_test

import (
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"incusd/internal/raftstore"
	"incusd/internal/state"
)

// The new voter has the longer log, so only it can win, and it needs the vote of the member that lags.
func TestMemberThatMissedAPromotionVotesForTheNewVoter(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 2)
		leader, lagging := c.leader(), c.follower()
		promoted := c.newNode()
		c.enter(promoted)
		c.get(lagging, "user.x") // it has applied the join
		lagging.close()
		must(t, leader.store.Promote(c.ctx(), promoted.id))
		must(t, c.set(leader, "user.x", "1"))
		leader.kill()

		must(t, lagging.open(false, false))
		c.leader()
		if got := c.get(lagging, "user.x"); got != "1" {
			t.Errorf("it reads %q", got)
		}
	})
}

func TestMemberVotesForACandidateOutsideItsConfiguration(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3)
		leader, lagging := c.leader(), c.follower()
		replaced := c.otherThan(leader, lagging)
		joined := c.newNode()
		c.admit(joined)
		c.get(lagging, "user.x") // it has the new member's row, and can authenticate it
		lagging.close()
		c.activate(joined)
		must(t, leader.store.Promote(c.ctx(), joined.id))
		must(t, leader.store.Demote(c.ctx(), replaced.id))
		replaced.kill()
		must(t, c.set(leader, "user.x", "1"))
		leader.kill()

		must(t, lagging.open(false, false))
		c.leader()
		if got := c.get(lagging, "user.x"); got != "1" {
			t.Errorf("it reads %q", got)
		}
	})
}

func TestMemberThatMissedItsDemotionGetsNoVote(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3)
		leader, demoted := c.leader(), c.follower()
		voter := c.otherThan(leader, demoted)
		c.get(demoted, "user.x") // it knows of its own vote
		demoted.close()
		must(t, leader.store.Demote(c.ctx(), demoted.id))
		leader.kill()
		c.await("the voter has lost its leader", func() bool { return voter.store.Leader() == "" })

		must(t, demoted.open(false, false))
		term := voter.store.Term() + 1
		if demoted.store.RequestVote(t, voter.id, term, demoted.store) {
			t.Error("it got the vote")
		}
		if !demoted.store.RequestVote(t, voter.id, term, voter.store) {
			t.Error("it was refused for another reason than its log")
		}
	})
}

// A member that has its own demotion does not campaign. If only it had that entry, it would also refuse its vote to
// the others, who still count it as a voter.
func TestLeaderIsElectedAfterADemotionThatCouldReachOnlyTheDemotedMember(t *testing.T) {
	for name, begin := range map[string]func(*raftstore.Store, string){
		"demotion": (*raftstore.Store).BeginDemotion,
		"removal":  (*raftstore.Store).BeginRemoval,
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := newCluster(t, 4)
				leader, demoted := c.leader(), c.follower()
				for _, n := range c.nodes {
					c.get(n, "user.x") // it has all earlier entries
				}
				for _, n := range c.nodes {
					if n != leader && n != demoted {
						c.net.Cut(leader.host, n.host)
					}
				}
				begin(leader.store, demoted.id)
				time.Sleep(100 * time.Millisecond)
				if slices.Contains(leader.store.Servers(), state.Server{ID: demoted.id, Voter: true}) {
					t.Fatal("the change has not begun")
				}
				leader.kill()

				must(t, c.set(c.leader(), "user.x", "1"))
			})
		})
	}
}

// After a restart, the leader does not know that the demotion is committed, and cannot commit without that member.
func TestMemberThatWasPromotedAgainGetsItsEarlierDemotion(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3)
		leader, lagging := c.leader(), c.follower()
		c.get(lagging, "user.x")
		lagging.close()
		before := leader.store.Applied()
		must(t, leader.store.Demote(c.ctx(), lagging.id))
		must(t, leader.store.Promote(c.ctx(), lagging.id))
		c.otherThan(leader, lagging).kill()
		leader.close()
		leader.hint = before

		must(t, leader.open(false, false))
		must(t, lagging.open(false, false))
		must(t, c.set(c.leader(), "user.x", "1"))
	})
}

// otherThan returns the first node that is none of these.
func (c *cluster) otherThan(these ...*node) *node {
	return c.nodes[slices.IndexFunc(c.nodes, func(n *node) bool { return !slices.Contains(these, n) })]
}
