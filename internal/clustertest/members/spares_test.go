package members_test

import (
	"context"
	"encoding/json"
	"fmt"
	"testing"
	"time"

	"incusd/api"
	"incusd/internal/clustertest"
	"incusd/internal/clustertest/fixture"
	"incusd/internal/state"
)

// clusterWithSpares returns a cluster of eight whose leader has led for a minute, and its three spare members.
func clusterWithSpares(t *testing.T) (c *clustertest.Cluster, spares []*clustertest.Server) {
	c = fixture.NewClusterWithPool(t, 8, fixture.Unprepared)
	c.Advance(time.Minute + 3*time.Second) // past the reads that all members make once a minute
	for _, m := range c.Leader().View().Members() {
		if m.Role == state.RoleSpare {
			spares = append(spares, fixture.ServerNamed(c, m.Name))
		}
	}
	if len(spares) != 3 {
		t.Fatalf("%d members are spare", len(spares))
	}
	return c, spares
}

// listenOn returns the operation events of a member until the test ends.
func listenOn(t *testing.T, s *clustertest.Server) <-chan api.Event {
	ctx, cancel := context.WithCancel(context.Background())
	heard, err := s.Listen(ctx, "operation")
	fixture.Must(t, err)
	t.Cleanup(func() {
		cancel()
		for range heard { // until the listener has gone
		}
	})
	return heard
}

// requireHeard runs an operation on a member, and requires that its end is heard within a second.
func requireHeard(t *testing.T, c *clustertest.Cluster, on *clustertest.Server, heard <-chan api.Event, when string) {
	t.Helper()
	var op api.Operation
	fixture.Must(t, on.Do(c.Context(), "POST", "/1.0/cluster/members/m8/state", map[string]string{"action": "evacuate"}, &op))
	requireEnd(t, heard, op, when)
	fixture.Must(t, fixture.ChangeMemberState(c.Leader(), "m8", "restore"))
}

func requireEnd(t *testing.T, heard <-chan api.Event, op api.Operation, when string) {
	t.Helper()
	for timeout := time.After(time.Second); ; {
		select {
		case e := <-heard:
			var got api.Operation
			fixture.Must(t, json.Unmarshal(e.Metadata, &got))
			if got.ID == op.ID && got.StatusCode.IsFinal() {
				return
			}
		case <-timeout:
			t.Fatalf("%s: the end of the operation was not heard", when)
		}
	}
}

func TestOnlySpareMembersWithListenersGetEvents(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c, spares := clusterWithSpares(t)
		sender, idle, listener := spares[0], spares[1], spares[2]
		c.Net.Block(sender.Host, idle.Host) // an event for it would hold up the next one
		heard := listenOn(t, listener)
		requireHeard(t, c, sender, heard, "at once")
		requireHeard(t, c, sender, heard, "a second time")
		requireHeard(t, c, c.Leader(), heard, "from the leader")
		c.Advance(5*time.Minute + 2*time.Second) // between two registrations
		requireHeard(t, c, sender, heard, "later")
		c.Net.Heal()

		sender.Kill()
		sender.MustStart()
		requireHeard(t, c, sender, heard, "after a restart of the sender")
		_, err := fixture.TransferLeadership(sender, "")
		fixture.Must(t, err)
		for n := range 20 {
			requireHeard(t, c, sender, heard, fmt.Sprintf("%d s after a change of the leader", 3*n))
			c.Advance(3 * time.Second)
		}
	})
}

func TestSpareMemberThatCannotReachTheLeaderGetsEvents(t *testing.T) {
	for _, cutFor := range []time.Duration{0, 6 * time.Second} { // by then it knows no leader
		fixture.Virtual(t, func(t *testing.T) {
			c, spares := clusterWithSpares(t)
			c.Net.Cut(spares[1].Host, c.Leader().Host)
			c.Advance(cutFor)
			requireHeard(t, c, spares[0], listenOn(t, spares[1]), fmt.Sprint("after ", cutFor))
			c.Net.Heal()
		})
	}
}

func TestLeaderSendsEventsToTheMemberThatHasForwardedTheRequest(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c, spares := clusterWithSpares(t)
		leader, spare := c.Leader(), spares[1]
		c.Net.Cut(spare.Host, leader.Host)
		c.Advance(6 * time.Second)
		heard := listenOn(t, spare)
		c.Advance(10 * time.Millisecond)
		c.Net.Heal() // before the next attempt to register
		var op api.Operation
		fixture.Must(t, spare.Do(c.Context(), "POST", "/1.0/instances?target="+leader.Host, fixture.EmptyInstance("a"), &op))
		requireEnd(t, heard, op, "after a cut")
	})
}

func TestMemberThatCountsAsOfflineGetsTheEventsOfItsRequest(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c, spares := clusterWithSpares(t)
		owner, spare := spares[0], spares[1]
		var op api.Operation
		fixture.Must(t, owner.Do(c.Context(), "POST", "/1.0/instances?target="+owner.Host, fixture.EmptyInstance("a"), &op))
		c.Advance(2 * time.Second)
		c.Net.Cut(spare.Host, c.Leader().Host)
		defer c.Net.Heal()
		c.Eventually("the member counts as offline", func() error {
			m, _ := owner.View().MemberByName(spare.Host)
			return fixture.CheckEqual(m.Offline, true)
		})
		heard := listenOn(t, spare)
		fixture.Must(t, spare.Do(c.Context(), "PUT", "/1.0/instances/a/state", map[string]string{"action": "start"}, &op))
		requireEnd(t, heard, op, "while offline")
	})
}

func TestVoterKeepsItsListenersWhenItBecomesSpare(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c, spares := clusterWithSpares(t)
		voter := c.Servers()[1]
		heard := listenOn(t, voter)
		roles := map[string][]string{"roles": {"database", "database-client"}}
		fixture.Must(t, voter.Do(c.Context(), "PATCH", "/1.0/cluster/members/"+voter.Host, roles, nil))
		c.Eventually("the voter is spare", func() error {
			m, _ := spares[2].View().MemberByName(voter.Host)
			return fixture.CheckEqual(m.Role, state.RoleSpare)
		})
		requireHeard(t, c, spares[1], heard, "as a spare member")
	})
}

func TestListenerOfAJoiningServerHearsTheOthersAtOnce(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c, spares := clusterWithSpares(t)
		joiner := c.AddServer()
		heard := listenOn(t, joiner)
		joiner.MustJoin(c.Leader())
		requireHeard(t, c, spares[0], heard, "after the join")
	})
}

func TestSpareMembersGetOnlyChangesOfInstancesInBatches(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c, spares := clusterWithSpares(t)
		leader, reader, owner, idle := c.Leader(), spares[0], spares[1], spares[2]
		began := time.Now()
		for _, name := range []string{"a", "b", "c"} {
			fixture.LaunchOn(owner, name)
			fixture.Must(t, reader.Do(c.Context(), "GET", "/1.0/instances/"+name, nil, nil))
		}
		if took := time.Since(began); took > 100*time.Millisecond {
			t.Errorf("the requests have waited for %s", took)
		}
		if fixture.StaleInstanceRow(idle, "c") != nil {
			t.Error("the idle member has got each entry at once")
		}
		c.Advance(600 * time.Millisecond)
		if fixture.StaleInstanceRow(idle, "c") == nil {
			t.Error("the idle member lacks the last entry")
		}

		fixture.LaunchOn(owner, "d")
		fixture.Must(t, fixture.SetConfig(leader, "user.a", "1"))
		c.Advance(10 * time.Millisecond)
		fixture.Must(t, fixture.CheckEqual(idle.StaleView().ConfigOf("user.a")["user.a"], "1"))
	})
}
