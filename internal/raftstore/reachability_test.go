package raftstore_test

import (
	"slices"
	"strings"
	"testing"
	"time"

	"incusd/api"
	"incusd/internal/raftstore"
	"incusd/internal/state"
	"incusd/internal/testenv/poll"
)

func TestErrorWithoutAQuorumNamesTheMissingMembers(t *testing.T) {
	c := newCluster(t, 3)
	leader := c.leader()
	var left *node
	for _, n := range c.nodes {
		if n != leader {
			left = n
		}
	}
	c.until("it knows who votes", func() bool { return left.store.Local().IsVoter(left.id) && len(left.store.Local().Servers()) == 3 })
	for _, n := range c.nodes {
		if n != left {
			n.kill()
		}
	}
	c.until("the roll is called", func() bool {
		v, err := left.store.ReadOrStale(c.ctx())
		return err == nil && v.Stale != nil && v.Stale.Quorum != nil
	})
	v, err := left.store.ReadOrStale(c.ctx())
	must(t, err)
	if len(v.Stale.Quorum.Missing) != len(v.Stale.Quorum.Voters)-1 || v.Stale.Silent[left.id] || !v.Stale.Silent[leader.id] {
		t.Errorf("missing %v of %v, silent %v", v.Stale.Quorum.Missing, v.Stale.Quorum.Voters, v.Stale.Silent)
	}
	c.until("it has given up waiting", func() bool {
		start := time.Now()
		_, err := left.store.Propose(c.ctx(), command(t, state.KindConfigSet, state.ConfigSet{Set: map[string]string{"user.x": "1"}}))
		wantReason(t, err, api.NoQuorum)
		return strings.Contains(err.Error(), "missing: ") && time.Since(start) < 800*time.Millisecond
	})
}

func TestErrorWithoutAQuorumAdvisesARetryOnlyIfAllVotersAnswer(t *testing.T) {
	c := newCluster(t, 1)
	n := c.leader()
	for answer, silent := range map[string]map[string]bool{"1 of 1 voters": {}, "0 of 1 voters": {n.id: true}} {
		var refusal *api.Error
		c.until("the error says "+answer, func() bool { // the election may still discard the probe round
			refusal = api.AsError(n.store.NoQuorumAfter(silent))
			return strings.Contains(refusal.Message, answer)
		})
		if strings.Contains(refusal.Hint, "try again in a few seconds") != (len(silent) == 0) {
			t.Errorf("%s, with the hint %q", refusal.Message, refusal.Hint)
		}
	}
}

// until waits for a condition.
func (c *cluster) until(what string, is func() bool) {
	c.t.Helper()
	poll.Require(c.t, 20*time.Second, what, poll.True(is))
}

// await is until for a condition that may depend on the speed of a real disk.
func (c *cluster) await(what string, is func() bool) {
	c.t.Helper()
	poll.Require(c.t, time.Minute, what, poll.True(is))
}

func TestQuorumIsCountedByAConfigurationThatIsNotCommittedYet(t *testing.T) {
	c := newCluster(t, 3)
	leader := c.leader()
	var alive, dead *node
	for _, n := range c.nodes {
		if n != leader {
			alive, dead = dead, n
		}
	}
	dead.kill()
	leader.store.BeginDemotion(alive.id) // only the leader and the dead member still vote
	var quorum *raftstore.Quorum
	c.until("the quorum is lost", func() bool {
		v, err := leader.store.ReadOrStale(c.ctx())
		must(t, err)
		if v.Stale != nil {
			quorum = v.Stale.Quorum
		}
		return quorum != nil
	})
	if len(quorum.Voters) != 2 || !slices.Equal(quorum.Missing, []string{dead.id}) {
		t.Errorf("missing %v of %v", quorum.Missing, quorum.Voters)
	}
}
