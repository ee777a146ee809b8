package members_test

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"incusd/api"
	"incusd/internal/clustertest"
	"incusd/internal/clustertest/fixture"
	"incusd/internal/raftstore"
	"incusd/internal/testenv/poll"
)

func server(c *clustertest.Cluster, host string) *clustertest.Server {
	i := slices.IndexFunc(c.Servers(), func(s *clustertest.Server) bool { return s.Host == host })
	return c.Servers()[i]
}

// pick finds a running server with one of the letters of roles, that is none of not.
func pick(t *testing.T, c *clustertest.Cluster, letter byte, not ...*clustertest.Server) *clustertest.Server {
	t.Helper()
	by := c.Leader()
	text := fixture.Roles(by)
	for i, m := range by.View().Members() {
		s := server(c, m.Name)
		if text[i] == letter && !slices.Contains(not, s) {
			return s
		}
	}
	t.Fatalf("no %c in %s", letter, text)
	return nil
}

func TestVoterThatStopsHandsItsRoleOver(t *testing.T) {
	for _, tt := range []struct {
		size    int
		letter  byte
		after   string // roles without the stopped one's own
		replace bool
	}{
		{2, 'L', "L", true},
		{2, 'S', "L", false},
		{3, 'L', "LV", false},
		{3, 'V', "LV", false},
		{4, 'L', "LVV", true},
		{4, 'V', "LVV", true},
		{5, 'L', "LVVS", true},
	} {
		t.Run(fmt.Sprintf("%c of %d", tt.letter, tt.size), func(t *testing.T) {
			fixture.Virtual(t, func(t *testing.T) {
				c := clustertest.New(t, tt.size)
				fixture.RequireRolesSettled(t, c)
				victim := pick(t, c, tt.letter)
				start := time.Now()
				victim.Stop()
				// One second is HTTP/2's goodbye to the other members.
				if took := time.Since(start); took > 1500*time.Millisecond {
					t.Errorf("it took %s", took)
				}
				left := c.Running()[0]
				if err := fixture.SetConfig(left, "user.x", "1"); err != nil {
					t.Errorf("a write right after the stop: %v", err)
				}
				m, ok := left.StaleView().MemberByName(victim.Host)
				if !ok || !m.Stopping {
					t.Errorf("the others do not know that it stops")
				}
				if votes := left.View().IsVoter(m.ID); tt.letter != 'S' && votes == tt.replace {
					t.Errorf("it votes: %v, roles are %s", votes, fixture.Roles(left))
				}
				got := []byte(fixture.Roles(left))
				for i, row := range left.View().Members() {
					if row.Name == victim.Host {
						got = slices.Delete(got, i, i+1)
					}
				}
				slices.Sort(got)
				want := []byte(tt.after)
				slices.Sort(want)
				if string(got) != string(want) {
					t.Errorf("the others are %s, expected %s", got, want)
				}
				victim.MustStart()
				fixture.RequireRolesSettled(t, c)
				requireNobodyStops(t, c)
				c.RequireConverged()
			})
		})
	}
}

func requireNobodyStops(t *testing.T, c *clustertest.Cluster) {
	t.Helper()
	c.Eventually("nobody is said to stop", func() error {
		for _, m := range c.Leader().View().Members() {
			if m.Stopping {
				return fmt.Errorf("%s is", m.Name)
			}
		}
		return nil
	})
}

//test:quick
func TestStopWaitsForNothingWhereNobodyCanTakeOver(t *testing.T) {
	limit := func(t *testing.T, s *clustertest.Server, most time.Duration) {
		t.Helper()
		start := time.Now()
		s.Stop()
		if took := time.Since(start); took > most {
			t.Errorf("it took %s", took)
		}
	}
	t.Run("standalone", func(t *testing.T) {
		fixture.Virtual(t, func(t *testing.T) {
			c := &clustertest.Cluster{T: t, Net: clustertest.NewNetwork()}
			limit(t, c.AddServer(), 200*time.Millisecond)
		})
	})
	t.Run("the only member", func(t *testing.T) {
		fixture.Virtual(t, func(t *testing.T) {
			c := clustertest.New(t, 1)
			limit(t, c.Servers()[0], 200*time.Millisecond)
		})
	})
	t.Run("without a quorum", func(t *testing.T) {
		fixture.Virtual(t, func(t *testing.T) {
			c := clustertest.New(t, 3)
			fixture.RequireRolesSettled(t, c)
			c.Servers()[1].Kill()
			c.Servers()[2].Kill()
			c.Advance(5 * time.Second) // the member gives up waiting for a leader
			limit(t, c.Servers()[0], 300*time.Millisecond)
		})
	})
	t.Run("all one after another", func(t *testing.T) {
		fixture.Virtual(t, func(t *testing.T) {
			c := clustertest.New(t, 5)
			fixture.RequireRolesSettled(t, c)
			for _, s := range c.Servers() {
				limit(t, s, 4500*time.Millisecond)
			}
			for _, s := range c.Servers() {
				s.MustStart()
			}
			fixture.RequireRolesSettled(t, c)
			requireNobodyStops(t, c)
			c.RequireConverged()
		})
	})
}

func TestConcurrentStopsOfTwoVotersOfFour(t *testing.T) {
	for _, letters := range []string{"VV", "LV"} {
		t.Run(letters, func(t *testing.T) {
			fixture.Virtual(t, func(t *testing.T) {
				c := clustertest.New(t, 4)
				fixture.ShortenOfflineThreshold(t, c.Servers()[0])
				fixture.RequireRolesSettled(t, c)
				first := pick(t, c, letters[0])
				second := pick(t, c, letters[1], first)
				var wg sync.WaitGroup
				wg.Go(first.Stop)
				wg.Go(second.Stop)
				wg.Wait()
				second.MustStart()
				fixture.RequireRolesSettled(t, c, first)
				if err := fixture.SetConfig(second, "user.x", "1"); err != nil {
					t.Errorf("a write when one is back: %v", err)
				}
				first.MustStart()
				fixture.RequireRolesSettled(t, c)
				requireNobodyStops(t, c)
				c.RequireConverged()
			})
		})
	}
}

// A member that announces its stop, and is partitioned before it is done, comes back as any other.
func TestMemberPartitionedDuringItsStopWithdrawsTheAnnouncement(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c, trap := trapped(t, 4, raftstore.PointPromote)
		victim := pick(t, c, 'V')
		trap.Armed.Store(true)
		ended := make(chan struct{})
		go func() { victim.Stop(); close(ended) }()
		<-trap.Caught
		c.Net.Kill(victim.Host)
		close(trap.Release)
		<-ended
		victim.MustStart()
		fixture.RequireRolesSettled(t, c)
		requireNobodyStops(t, c)
		c.RequireConverged()
	})
}

// trapped returns a cluster at rest, and a trap for its members that is not armed yet.
func trapped(t *testing.T, size int, point string) (*clustertest.Cluster, *fixture.Trap) {
	t.Helper()
	c := &clustertest.Cluster{T: t, Net: clustertest.NewNetwork()}
	trap := fixture.NewTrap(point)
	trap.Armed.Store(false)
	for i := range size {
		s := c.AddServer(clustertest.OnFailpoint(trap.Failpoint))
		if i == 0 {
			s.MustBootstrap()
		} else {
			s.MustJoin(c.Servers()[0])
		}
	}
	fixture.ShortenOfflineThreshold(t, c.Servers()[0])
	fixture.RequireRolesSettled(t, c)
	return c, trap
}

func TestLeadershipIsTransferredOnDemand(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c := clustertest.New(t, 4)
		fixture.ShortenOfflineThreshold(t, c.Servers()[0])
		fixture.RequireRolesSettled(t, c)
		leader := c.Leader()
		other, standby := pick(t, c, 'V'), pick(t, c, 'S')
		for _, by := range []*clustertest.Server{standby, leader, other} {
			to := other.Host
			for range 2 { // the second finds it done
				if got, err := fixture.TransferLeadership(by, to); err != nil || got != to {
					t.Fatalf("asked %s: %s leads, %v", by.Host, got, err)
				}
				if !server(c, to).Leads() {
					t.Errorf("%s shows %s", by.Host, fixture.Roles(by))
				}
			}
			if got, err := fixture.TransferLeadership(by, ""); err != nil || got == to || got == standby.Host {
				t.Fatalf("asked %s for any: %s leads, %v", by.Host, got, err)
			}
		}
		if _, err := fixture.TransferLeadership(leader, standby.Host); !errors.Is(err, api.CannotLead) ||
			!strings.Contains(err.Error(), "not a voter") {
			t.Errorf("to a stand-by: %v", err)
		}
		if _, err := fixture.TransferLeadership(leader, "m9"); !errors.Is(err, api.MemberNotFound) {
			t.Errorf("to nobody: %v", err)
		}
		by := c.Leader()
		gone := pick(t, c, 'V')
		gone.Kill()
		if _, err := fixture.TransferLeadership(by, gone.Host); !errors.Is(err, api.CannotLead) && !errors.Is(err, api.Unavailable) {
			t.Errorf("to one that has just died: %v", err)
		}
		if !by.Leads() {
			t.Error("leadership was given away all the same")
		}
		fixture.RequireRolesSettled(t, c, gone)
		if _, err := fixture.TransferLeadership(by, gone.Host); !errors.Is(err, api.MemberOffline) {
			t.Errorf("to one that is offline: %v", err)
		}
		gone.MustStart()
		fixture.RequireRolesSettled(t, c)
	})
}

// A member that hears and cannot speak, or speaks and cannot hear, neither deposes the
// leader nor looks healthy.
func TestHalfDeafMembersDoNotDeposeTheLeader(t *testing.T) {
	for _, mute := range []bool{true, false} {
		t.Run(fmt.Sprintf("mute: %v", mute), func(t *testing.T) {
			fixture.Virtual(t, func(t *testing.T) {
				c := clustertest.New(t, 4)
				fixture.ShortenOfflineThreshold(t, c.Servers()[0])
				fixture.RequireRolesSettled(t, c)
				leader, victim := c.Leader(), pick(t, c, 'V')
				term := leader.View().Term()
				for _, s := range c.Servers() {
					switch {
					case s == victim:
					case mute:
						c.Net.CutOneWay(victim.Host, s.Host)
					default:
						c.Net.CutOneWay(s.Host, victim.Host)
					}
				}
				fixture.RequireRolesSettled(t, c, victim)
				c.Consistently(20*time.Second, "the member stays offline", poll.True(func() bool { return leader.Offline(victim.Host) }))
				if leader.View().IsVoter(fixture.MemberID(leader, victim.Host)) {
					t.Errorf("it still votes: %s", fixture.Roles(leader))
				}
				if !leader.Leads() || leader.View().Term() != term {
					t.Errorf("the leader was deposed: term %d, then %d", term, leader.View().Term())
				}
				c.Net.Heal()
				fixture.RequireRolesSettled(t, c)
				if leader.View().Term() != term {
					t.Errorf("the leader was deposed afterwards: term %d, then %d", term, leader.View().Term())
				}
				c.RequireConverged()
			})
		})
	}
}

// statusOf is what by shows of a member.
func statusOf(by *clustertest.Server, name string) string {
	var m api.ClusterMember
	if err := by.Do(by.C.Context(), "GET", "/1.0/cluster/members/"+name, nil, &m); err != nil {
		return err.Error()
	}
	return m.Status
}

func TestEvacuatedMembersGiveTheirRoleAwayAndComeBack(t *testing.T) {
	for _, tt := range []struct {
		size     int
		letter   byte
		replaced bool
	}{{1, 'L', false}, {2, 'L', true}, {3, 'L', false}, {3, 'V', false}, {4, 'L', true}, {4, 'V', true}, {4, 'S', true}} {
		t.Run(fmt.Sprintf("%c of %d", tt.letter, tt.size), func(t *testing.T) {
			fixture.Virtual(t, func(t *testing.T) {
				c := clustertest.New(t, tt.size)
				fixture.RequireRolesSettled(t, c)
				m := pick(t, c, tt.letter)
				by := c.Running()[len(c.Running())-1]
				start := time.Now()
				if err := fixture.ChangeMemberState(by, m.Host, "evacuate"); err != nil {
					t.Fatal(err)
				}
				if took := time.Since(start); took > 3*time.Second {
					t.Errorf("it took %s", took)
				}
				if got := statusOf(by, m.Host); got != "Evacuated" {
					t.Errorf("it is shown as %s", got)
				}
				if votes := by.View().IsVoter(fixture.MemberID(by, m.Host)); votes == tt.replaced {
					t.Errorf("it votes: %v, roles are %s", votes, fixture.Roles(by))
				}
				if leads := c.Leader() == m; leads && tt.size > 1 {
					t.Error("it leads")
				}
				m.Stop() // the work on it
				m.MustStart()
				if got := statusOf(by, m.Host); tt.size > 1 && got != "Evacuated" {
					t.Errorf("after its restart it is shown as %s", got)
				}
				if err := fixture.ChangeMemberState(c.Leader(), m.Host, "restore"); err != nil {
					t.Fatal(err)
				}
				fixture.RequireRolesSettled(t, c)
				if got := statusOf(c.Leader(), m.Host); got != "Online" {
					t.Errorf("restored it is shown as %s", got)
				}
				c.RequireConverged()
			})
		})
	}
}

// An evacuation ends also when the member that runs it, or the leader, dies in the middle.
func TestEvacuationIsEndedWhoeverDies(t *testing.T) {
	for _, who := range []string{"leader", "runner"} {
		t.Run(who, func(t *testing.T) {
			fixture.Virtual(t, func(t *testing.T) {
				c, trap := trapped(t, 5, raftstore.PointPromote)
				leader := c.Leader()
				victim := pick(t, c, 'V')
				runner := pick(t, c, 'S')
				trap.Armed.Store(true)
				ended := make(chan error, 1)
				go func() { ended <- fixture.ChangeMemberState(runner, victim.Host, "evacuate") }()
				<-trap.Caught
				dead := runner
				if who == "leader" {
					dead = leader
					fixture.KillBlocked(c, leader, trap.Release)
				} else {
					runner.Kill()
					close(trap.Release)
				}
				<-ended
				c.Leader()
				c.EventuallyWithin(91*time.Second, "evacuated", func() error {
					if got := statusOf(c.Leader(), victim.Host); got != "Evacuated" {
						return errors.New(got)
					}
					return nil
				})
				dead.MustStart()
				if err := fixture.ChangeMemberState(victim, victim.Host, "restore"); err != nil {
					t.Fatal(err)
				}
				fixture.RequireRolesSettled(t, c)
				c.RequireConverged()
			})
		})
	}
}

func TestOfflineMemberIsHealedAndStaysEvacuatedUntilItIsRestored(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c := clustertest.New(t, 4)
		fixture.ShortenOfflineThreshold(t, c.Servers()[0])
		if err := fixture.SetConfig(c.Servers()[0], "cluster.healing_threshold", "30"); err != nil {
			t.Fatal(err)
		}
		fixture.RequireRolesSettled(t, c)
		victim := pick(t, c, 'V')
		victim.Kill()
		fixture.RequireRolesSettled(t, c, victim)
		by := c.Leader()
		if got := statusOf(by, victim.Host); got != "Offline" {
			t.Errorf("before the threshold it is %s", got)
		}
		c.Settles(30*time.Second, "the member is evacuated after the threshold", func() error {
			return fixture.CheckEqual(statusOf(by, victim.Host), "Evacuated")
		})
		victim.MustStart()
		c.Eventually("back", func() error {
			if by.Offline(victim.Host) {
				return errors.New("offline")
			}
			return nil
		})
		if got := statusOf(by, victim.Host); got != "Evacuated" {
			t.Errorf("when it is back it is %s", got)
		}
		if err := fixture.ChangeMemberState(by, victim.Host, "restore"); err != nil {
			t.Fatal(err)
		}
		fixture.RequireRolesSettled(t, c)
		c.RequireConverged()
	})
}
