package members_test

import (
	"errors"
	"fmt"
	"testing"
	"time"

	"incusd/api"
	"incusd/internal/cluster/join"
	"incusd/internal/cluster/lifecycle"
	"incusd/internal/clustertest"
	"incusd/internal/clustertest/fixture"
)

// slowly delays a server's removal of its resources, as real disks do.
func slowly(s *clustertest.Server) {
	s.Hardware.FailOn(func(action, _ string) error {
		if action == "delete" {
			<-time.After(300 * time.Millisecond)
		}
		return nil
	})
}

// A join works at once after whatever went before it: a removal, a reset, a crash in the middle of the
// same join. The cluster has a pool and a network, which the server had a moment ago.
func TestJoinWorksAtOnceTwentyTimes(t *testing.T) {
	t.Parallel()
	points := []string{join.PointActivated, join.PointRecorded, join.PointBuilt, join.PointFinished, join.PointAdmitted, join.PointActivated}
	fixture.Virtual(t, func(t *testing.T) {
		c := clustertest.New(t, 1)
		first := c.Servers()[0]
		fixture.MustCreatePool(t, first, "local")
		fixture.MustCreateNetwork(t, first, "br0")
		joiner := c.AddServer(slowly)
		joiner.MustJoin(first)
		c.Net.Delay(first.Host, joiner.Host, 5*time.Millisecond) // so that nothing is settled before it is asked for
		c.Net.Delay(joiner.Host, first.Host, 5*time.Millisecond)
		for round := range 20 {
			token := ""
			switch round % 3 {
			case 0:
				if err := fixture.RemoveMember(c.Context(), first, joiner.Host, false); err != nil {
					t.Fatalf("round %d: remove: %v", round, err)
				}
			case 1:
				if err := fixture.RemoveMember(c.Context(), first, joiner.Host, true); err != nil {
					t.Fatalf("round %d: remove by force: %v", round, err)
				}
				if err := joiner.Do(c.Context(), "POST", "/internal/cluster/reset", nil, nil); err != nil {
					t.Fatalf("round %d: reset: %v", round, err)
				}
				if things := joiner.Hardware.Things(); len(things) > 0 {
					t.Errorf("round %d: after a reset it still has %v", round, things)
				}
			case 2:
				if err := fixture.RemoveMember(c.Context(), first, joiner.Host, false); err != nil {
					t.Fatalf("round %d: remove: %v", round, err)
				}
				token = first.MustToken(joiner.Host)
				killedAt(c, joiner, points[round/3%len(points)], token)
			}
			if token == "" {
				token = first.MustToken(joiner.Host)
			}
			// The interrupted request may have succeeded by now.
			if err := joiner.Join(c.Context(), token); err != nil && !(round%3 == 2 && errors.Is(err, api.AlreadyClustered)) {
				t.Fatalf("round %d: join: %v", round, err)
			}
			fixture.RequireMembers(t, c, first, first.Host, joiner.Host)
			if things := fmt.Sprint(joiner.Hardware.Things()); things != "[network br0 storage-pool local]" {
				t.Errorf("round %d: it has %s", round, things)
			}
		}
		c.RequireConverged()
	})
}

// killedAt kills the server when its join with that token reaches the point, and starts it again.
func killedAt(c *clustertest.Cluster, s *clustertest.Server, point, token string) {
	hold := fixture.NewTrap(point)
	s.Stop()
	clustertest.OnFailpoint(hold.Failpoint)(s)
	s.MustStart()
	go s.Join(c.Context(), token)
	<-hold.Caught
	fixture.KillBlocked(c, s, hold.Release)
	clustertest.OnFailpoint(nil)(s)
	s.MustStart()
}

// The same join given again right after a crash waits until the cluster has said what became of the
// first one, and continues with that.
func TestSameJoinWaitsUntilTheEarlierOneIsSettled(t *testing.T) {
	for _, point := range []string{join.PointActivated, join.PointFinished} {
		t.Run(point, func(t *testing.T) {
			fixture.Virtual(t, func(t *testing.T) {
				c := clustertest.New(t, 1)
				first := c.Servers()[0]
				hold := fixture.NewTrap(point)
				joiner := c.AddServer(clustertest.OnFailpoint(hold.Failpoint))
				token := first.MustToken(joiner.Host)
				go joiner.Join(c.Context(), token)
				<-hold.Caught
				c.Net.Isolate(joiner.Host, first.Host)
				fixture.KillBlocked(c, joiner, hold.Release)
				clustertest.OnFailpoint(nil)(joiner)
				joiner.MustStart()
				wasMember := joiner.StaleView().Cluster().Enabled
				time.AfterFunc(5*time.Second, c.Net.Heal)
				if err := joiner.Join(c.Context(), token); wasMember != errors.Is(err, api.AlreadyClustered) || !wasMember && err != nil {
					t.Fatal(err)
				}
				fixture.RequireMembers(t, c, first, first.Host, joiner.Host)
			})
		})
	}
}

// A server was removed, and is killed before it has discarded the old cluster's state. It joins at once after its
// start, when nobody has told it yet that it is no member any more.
func TestServerThatDoesNotKnowOfItsRemovalYetJoins(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c := clustertest.New(t, 1)
		first := c.Servers()[0]
		hold := fixture.NewTrap(lifecycle.PointLeft)
		joiner := c.AddServer(clustertest.OnFailpoint(hold.Failpoint))
		joiner.MustJoin(first)
		removed := make(chan error, 1)
		go func() { removed <- fixture.RemoveMember(c.Context(), first, joiner.Host, false) }()
		<-hold.Caught
		fixture.KillBlocked(c, joiner, hold.Release)
		if err := <-removed; err != nil {
			t.Fatal(err)
		}
		token := first.MustToken(joiner.Host)
		clustertest.OnFailpoint(nil)(joiner)
		joiner.MustStart()
		if err := joiner.Join(c.Context(), token); err != nil {
			t.Fatal(err)
		}
		fixture.RequireMembers(t, c, first, first.Host, joiner.Host)
	})
}
