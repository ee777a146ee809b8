package faults_test

import (
	"fmt"
	"testing"
	"time"

	"incusd/api"
	"incusd/internal/clustertest"
	"incusd/internal/clustertest/fixture"
	"incusd/internal/raftstore"
	"incusd/internal/state"
)

const distantElection = 1500 * time.Millisecond

// separate gives the links between a host and others a round trip, and a probability of loss in each direction.
func separate(c *clustertest.Cluster, roundTrip time.Duration, loss float64, host string, others ...string) {
	for _, other := range others {
		for _, l := range [][2]string{{host, other}, {other, host}} {
			c.Net.Delay(l[0], l[1], roundTrip/2)
			c.Net.Lose(l[0], l[1], loss)
		}
	}
}

func checkElection(s *clustertest.Server, want time.Duration) error {
	var report api.MemberReport
	if err := s.Do(s.C.Context(), "GET", "/internal/cluster/report", nil, &report); err != nil {
		return err
	}
	return fixture.CheckEqual(time.Duration(report.Raft.ElectionTimeoutMS)*time.Millisecond, want)
}

func awaitElection(c *clustertest.Cluster, within, want time.Duration) {
	c.T.Helper()
	c.EventuallyWithin(within, "the election timeout", func() error {
		for _, s := range c.Running() {
			if err := checkElection(s, want); err != nil {
				return fmt.Errorf("%s: %w", s.Host, err)
			}
		}
		return nil
	})
}

func requireTermLasts(c *clustertest.Cluster, d time.Duration) {
	c.T.Helper()
	leader := c.Leader()
	term := leader.View().Term()
	c.Advance(d)
	if now := leader.View().Term(); now != term {
		c.T.Fatalf("the term has changed from %d to %d", term, now)
	}
}

func TestElectionTimeoutFollowsTheDistance(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c := clustertest.New(t, 3)
		fixture.RequireRolesSettled(t, c)
		m1, m3 := c.Servers()[0], c.Servers()[2]
		separate(c, 8*time.Millisecond, 0.02, "m3", "m1", "m2")
		c.Advance(10 * time.Second)
		index := m1.View().Index()
		c.Advance(time.Minute)
		fixture.Must(t, fixture.CheckEqual(m1.View().Index(), index))
		awaitElection(c, time.Second, raftstore.DefaultElection)

		separate(c, 80*time.Millisecond, 0, "m3", "m1", "m2")
		awaitElection(c, 6*time.Second, distantElection)
		requireFindings(m1)

		m3.Stop()
		c.Advance(6 * time.Minute) // an unmeasured voter may still be distant
		c.Net.Isolate("m3", "m1", "m2")
		m3.MustStart()
		fixture.Must(t, checkElection(m3, distantElection))
		fixture.Must(t, checkElection(m1, distantElection))

		c.Net.Heal()
		c.Advance(4 * time.Minute)
		fixture.Must(t, checkElection(m1, distantElection))
		requireTermLasts(c, 90*time.Second)
		awaitElection(c, time.Second, raftstore.DefaultElection)
	})
}

func TestShortFailoverTimeoutLimitsTheElectionTimeout(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c := clustertest.New(t, 3)
		m1 := c.Servers()[0]
		fixture.Must(t, fixture.SetConfig(m1, state.FailoverTimeout, "6"))
		separate(c, 80*time.Millisecond, 0, "m3", "m1", "m2")
		awaitElection(c, 10*time.Second, 650*time.Millisecond)
		const advice = "incus config set cluster.failover_timeout=12"
		fixture.Must(t, fixture.CheckEqual(requireFindings(m1, "warning election_timeout").Findings[0].NextStep, advice))
		fixture.Must(t, fixture.SetConfig(m1, state.FailoverTimeout, "12"))
		awaitElection(c, time.Second, distantElection)
		requireFindings(m1)
	})
}

func TestConfiguredElectionTimeoutIsTheLeadersLease(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c := clustertest.New(t, 1)
		m1 := c.Servers()[0]
		for _, value := range []string{"349", "30001", "1s", "-1"} {
			fixture.RequireMentions(t, fixture.SetConfig(m1, state.ElectionTimeout, value), "350 to 30000")
		}
		fixture.Must(t, fixture.SetConfig(m1, state.ElectionTimeout, "3000"))
		for range 2 {
			c.AddServer().MustJoin(m1)
		}
		fixture.RequireRolesSettled(t, c)
		awaitElection(c, time.Second, 3*time.Second)
		fixture.Must(t, fixture.CheckEqual(c.Leader(), m1))

		c.Net.Isolate("m1", "m2", "m3")
		c.Advance(2500 * time.Millisecond)
		c.Net.Heal()
		requireTermLasts(c, 10*time.Second)
		fixture.Must(t, fixture.CheckEqual(c.Leader(), m1))

		c.Net.Isolate("m1", "m2", "m3")
		c.Advance(3300 * time.Millisecond)
		if m1.Leads() {
			t.Error("the leader has outlasted its lease")
		}
		c.Eventually("an election", func() error { _, err := clustertest.FindLeader(c.Servers()[1:]); return err })
		c.Net.Heal()
		requireTermLasts(c, time.Minute)
		fixture.Must(t, fixture.SetConfig(m1, state.ElectionTimeout, "auto"))
		requireTermLasts(c, time.Minute)
		awaitElection(c, time.Second, raftstore.DefaultElection)
	})
}

//test:long
func TestWritesThroughADistantWitnessWithLossCauseNoElection(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c, m1, m2, w := fixture.NewClusterWithWitness(t)
		separate(c, 150*time.Millisecond, 0.02, w.Host, m1.Host, m2.Host)
		awaitElection(c, 10*time.Second, distantElection)
		m2.Stop()
		c.Eventually("a write", func() error { return fixture.SetConfig(m1, "user.x", "first") })
		term := m1.View().Term()
		for end := time.Now().Add(10 * time.Minute); time.Now().Before(end); {
			fixture.Must(t, fixture.SetConfig(m1, "user.x", time.Now().String()))
		}
		fixture.Must(t, fixture.CheckEqual(m1.View().Term(), term))
		c.Net.Heal()
	})
}

func TestDistantLeaderHandsOverOnceAndNotToAWitness(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c, m1, m2, w := fixture.NewClusterWithWitness(t)
		fixture.Must(t, fixture.CheckEqual(c.Leader(), m1))
		separate(c, 80*time.Millisecond, 0, m1.Host, m2.Host, w.Host)
		separate(c, 60*time.Millisecond, 0, m2.Host, w.Host)
		requireTermLasts(c, 150*time.Second) // m2 is closer, but not clearly

		fixture.Must(t, fixture.ChangeMemberState(m1, m2.Host, "evacuate"))
		separate(c, 0, 0, m2.Host, w.Host)
		requireTermLasts(c, 150*time.Second) // only the witness is closer and in service

		fixture.Must(t, fixture.ChangeMemberState(m1, m2.Host, "restore"))
		c.EventuallyWithin(70*time.Second, "m2 leads", func() error { return fixture.CheckEqual(m2.Leads(), true) })
		requireTermLasts(c, 150*time.Second)
		c.Net.Heal()
	})
}

func TestDoctorNamesTheSiteThatHasTheQuorum(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c := clustertest.New(t, 3)
		m1 := c.Servers()[0]
		for _, name := range []string{"m1", "m2"} {
			fixture.Must(t, m1.Do(c.Context(), "PATCH", "/1.0/cluster/members/"+name, map[string]string{"failure_domain": "home"}, nil))
		}
		requireFindings(m1, "notice site_has_quorum m1 m2")
	})
}
