package faults_test

import (
	"errors"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"incusd/api"
	"incusd/internal/clustertest"
	"incusd/internal/clustertest/fixture"
	"incusd/internal/raftstore"
)

// getText returns the body of a response that is not JSON.
func getText(t *testing.T, s *clustertest.Server, path string) string {
	t.Helper()
	req, err := http.NewRequestWithContext(s.C.Context(), "GET", "http://unix"+path, nil)
	fixture.Must(t, err)
	resp, err := s.HTTP().Do(req)
	fixture.Must(t, err)
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	fixture.Must(t, err)
	return string(body)
}

// requireWritable fails unless the readiness endpoint and the metrics of s both say want.
func requireWritable(t *testing.T, s *clustertest.Server, want bool) {
	t.Helper()
	ready := getText(t, s, "/readyz")
	gauge := strings.Contains(getText(t, s, "/1.0/metrics"), "\nincus_cluster_writable 1\n")
	if (ready == "ok\n") != want || gauge != want {
		t.Errorf("%s: /readyz says %q, and the gauge %t; want %t", s.Host, ready, gauge, want)
	}
}

// errorsOf runs the doctor once, and returns its errors.
func errorsOf(t *testing.T, s *clustertest.Server, limit time.Duration) []string {
	t.Helper()
	d, err := fixture.DiagnoseWithin(s, limit)
	fixture.Must(t, err)
	d.Findings = slices.DeleteFunc(d.Findings, func(f api.Finding) bool { return f.Severity != api.SeverityError })
	for _, f := range d.Findings {
		t.Logf("%s: %s -> %s", s.Host, f.Cause, f.NextStep)
	}
	return fixture.FindingSummaries(d)
}

// failing returns a cluster in which the point fails on the members that the returned function names.
func failing(t *testing.T, size int, point string) (*clustertest.Cluster, func(hosts ...string)) {
	var broken atomic.Pointer[[]string]
	broken.Store(new([]string))
	c := fixture.NewCluster(t, size, func(host string) []func(*clustertest.Server) {
		return []func(*clustertest.Server){clustertest.OnFailpoint(func(reached string) error {
			if reached == point && slices.Contains(*broken.Load(), host) {
				return errors.New("injected")
			}
			return nil
		})}
	})
	fixture.RequireRolesSettled(t, c)
	return c, func(hosts ...string) { broken.Store(&hosts) }
}

// stuckTime is how long a diagnosis may take if a change hangs.
const stuckTime = 8 * time.Second

func TestDoctorReportsAClusterThatCommitsNothing(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c, fail := failing(t, 3, raftstore.PointAppend)
		fail("m1", "m2", "m3")
		for _, s := range c.Servers() {
			// A leader that commits nothing may resign, so the doctor may also meet an election.
			got := errorsOf(t, s, stuckTime)
			if !slices.Contains(got, "error write_failed m1 m2 m3") && !slices.Contains(got, "error no_quorum m1 m2 m3") {
				t.Errorf("%s finds %q", s.Host, got)
			}
			requireWritable(t, s, false)
		}
		fail()
		for _, s := range c.Servers() {
			requireFindings(s)
			c.Advance(time.Second) // the last verdict expires
			requireWritable(t, s, true)
		}
	})
}

func TestDoctorReportsAFollowerThatCannotWrite(t *testing.T) {
	for _, fault := range []string{raftstore.PointForward, raftstore.PointForwarded, "never applies"} {
		t.Run(fault, func(t *testing.T) {
			fixture.Virtual(t, func(t *testing.T) {
				c, fail := failing(t, 3, fault)
				m3 := c.Servers()[2]
				requireWritable(t, m3, true)
				fail("m3")
				if fault == "never applies" {
					m3.Lag(time.Hour)
				}
				for _, s := range c.Servers() {
					if got := errorsOf(t, s, stuckTime); !slices.Equal(got, []string{"error write_failed m3"}) {
						t.Errorf("%s finds %q", s.Host, got)
					}
				}
				for _, s := range c.Servers() {
					requireWritable(t, s, s != m3)
				}
				fail()
				m3.Lag(0)
				c.Advance(7 * time.Second) // the last verdict expires
				requireWritable(t, m3, true)
				requireFindings(m3)
			})
		})
	}
}

func TestReadinessNoticesFailingWritesWithoutTheDoctor(t *testing.T) {
	for name, test := range map[string]struct {
		size         int
		point, host  string
		withinPolls  int
		afterRequest bool
	}{
		"standalone":             {size: 1, point: raftstore.PointAppend, host: "m1", withinPolls: 40},
		"idle follower":          {size: 3, point: raftstore.PointForward, host: "m3", withinPolls: 40},
		"after a failed request": {size: 3, point: raftstore.PointForward, host: "m3", withinPolls: 7, afterRequest: true},
	} {
		t.Run(name, func(t *testing.T) {
			fixture.Virtual(t, func(t *testing.T) {
				c, fail := failing(t, test.size, test.point)
				s := fixture.ServerNamed(c, test.host)
				requireWritable(t, s, true)
				fail(test.host)
				if test.afterRequest && fixture.SetConfig(s, "user.x", "1") == nil {
					t.Fatal("the change has succeeded")
				}
				for polls := 0; getText(t, s, "/readyz") == "ok\n"; polls++ {
					if polls == test.withinPolls {
						t.Fatalf("still ready after %d polls", polls)
					}
					c.Advance(time.Second)
				}
				fail()
			})
		})
	}
}

// A delayedLog takes so many nanoseconds longer for each write.
type delayedLog struct {
	raft.LogStore
	delay *atomic.Int64
}

func (l delayedLog) StoreLogs(logs []*raft.Log) error {
	for began := time.Now(); time.Since(began) < time.Duration(l.delay.Load()); {
		time.Sleep(50 * time.Millisecond)
	}
	return l.LogStore.StoreLogs(logs)
}

// soleVoter returns a cluster's only member, and the delay of its log writes.
func soleVoter(t *testing.T) (*clustertest.Server, *atomic.Int64) {
	delay := new(atomic.Int64)
	c := fixture.NewCluster(t, 1, func(string) []func(*clustertest.Server) {
		return []func(*clustertest.Server){clustertest.OnDisk(func(log raft.LogStore) raft.LogStore { return delayedLog{log, delay} })}
	})
	return c.Servers()[0], delay
}

// requireUnreadyDuringAChange starts a change that hangs until repair is called, and asks for the readiness once, after so long.
func requireUnreadyDuringAChange(t *testing.T, s *clustertest.Server, after time.Duration, repair func()) {
	t.Helper()
	ended := make(chan error)
	go func() { ended <- fixture.SetConfig(s, "user.x", "1") }()
	s.C.Advance(after)
	requireWritable(t, s, false)
	repair()
	<-ended
	s.C.Advance(7 * time.Second) // the last verdict expires
	requireWritable(t, s, true)
}

func TestReadinessFailsWhileALogWriteHangs(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		s, delay := soleVoter(t)
		requireWritable(t, s, true)
		delay.Store(int64(time.Hour))
		requireUnreadyDuringAChange(t, s, 3100*time.Millisecond, func() { delay.Store(0) })
	})
}

func TestReadinessFailsWhileAProposalHangs(t *testing.T) {
	for _, after := range []time.Duration{5 * time.Second, 11 * time.Second} { // before and after the request has failed
		fixture.Virtual(t, func(t *testing.T) {
			c, fail := failing(t, 3, raftstore.PointForward)
			s := fixture.ServerNamed(c, "m3")
			requireWritable(t, s, true)
			fail("m3")
			requireUnreadyDuringAChange(t, s, after, func() { fail() })
		})
	}
}

func TestReadinessHoldsWhileChangesAreSlow(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		s, delay := soleVoter(t)
		requireWritable(t, s, true)
		delay.Store(int64(1500 * time.Millisecond))
		var written atomic.Bool
		go func() {
			defer written.Store(true)
			for i := range 10 {
				if err := fixture.SetConfig(s, "user.x", fmt.Sprint(i)); err != nil {
					t.Error(err)
				}
			}
		}()
		for !written.Load() {
			requireWritable(t, s, true)
			s.C.Advance(300 * time.Millisecond)
		}
		delay.Store(0)
	})
}

func TestPollingTheReadinessWritesRarelyAndChangesNothing(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c := clustertest.New(t, 5)
		fixture.RequireRolesSettled(t, c)
		leader := c.Leader()
		c.Advance(15 * time.Second) // the work that follows the joins ends
		events, err := leader.Listen(t.Context(), "lifecycle")
		fixture.Must(t, err)
		audit, before := getText(t, leader, "/internal/cluster/log"), leader.View()

		c.Consistently(40*time.Second, "no entry is written while nobody asks", func() error {
			return fixture.CheckEqual(leader.View().Index(), before.Index())
		})
		for range 2 * 120 {
			for _, s := range c.Servers() {
				if got := getText(t, s, "/readyz"); got != "ok\n" {
					t.Fatalf("%s: %s", s.Host, got)
				}
			}
			c.Advance(500 * time.Millisecond)
		}
		// Each member probes at its first poll, and then one of them every 30 seconds.
		if written := leader.View().Index() - before.Index(); written < 5 || written > 5+4 {
			t.Errorf("two minutes of polling wrote %d entries", written)
		}
		requireFindings(leader)
		if getText(t, leader, "/internal/cluster/log") != audit || leader.View().NextRequest() != before.NextRequest() || len(events) > 0 {
			t.Errorf("the probes have left an audit entry, a request or one of %d events", len(events))
		}
		c.RequireConverged()
	})
}

func TestDoctorWritesThroughWitnessesAndStandaloneServers(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c, _, _, witness := fixture.NewClusterWithWitness(t)
		d, err := fixture.Diagnose(witness)
		fixture.Must(t, err)
		for _, m := range d.Members {
			if m.Write == nil || !m.Write.Committed {
				t.Errorf("the write of %s: %+v", m.Name, m.Write)
			}
		}
		var broken atomic.Bool
		alone := c.AddServer(clustertest.OnFailpoint(func(point string) error {
			if point == raftstore.PointAppend && broken.Load() {
				return errors.New("injected")
			}
			return nil
		}))
		for _, fails := range []bool{false, true} {
			broken.Store(fails)
			fixture.Must(t, alone.Do(c.Context(), "GET", "/internal/cluster/doctor?standalone=true", nil, &d))
			if slices.Contains(fixture.FindingSummaries(d), "error write_failed this server") != fails {
				t.Errorf("writes fail: %t; the doctor finds %+v", fails, d.Findings)
			}
		}
		broken.Store(false)
	})
}

// withinOneTerm fails unless check succeeds. It repeats a check that has met an election: round trips of 300 ms nearly use up
// the leader's lease, and a cluster really accepts no change while it elects.
func withinOneTerm(t *testing.T, s *clustertest.Server, check func() error) {
	t.Helper()
	for attempt := 1; ; attempt++ {
		term := s.StaleView().Term()
		err := check()
		if err == nil {
			return
		}
		s.C.Advance(20 * time.Second) // an election would end
		if s.StaleView().Term() == term || attempt == 10 {
			t.Fatalf("%s: %v", s.Host, err)
		}
	}
}

func TestWorkingClusterOnSlowLinksHasNoError(t *testing.T) {
	all, ofM3 := [][2]string{{"m1", "m2"}, {"m1", "m3"}, {"m2", "m3"}}, [][2]string{{"m1", "m3"}, {"m2", "m3"}}
	for _, test := range []struct {
		roundTrip time.Duration
		links     [][2]string
	}{
		{260 * time.Millisecond, all},
		{300 * time.Millisecond, all},
		{300 * time.Millisecond, ofM3},
		{600 * time.Millisecond, all[2:]},
		{600 * time.Millisecond, ofM3},
	} {
		t.Run(fmt.Sprint(test.roundTrip, test.links), func(t *testing.T) {
			fixture.Virtual(t, func(t *testing.T) {
				c := clustertest.New(t, 3)
				fixture.RequireRolesSettled(t, c)
				for step := time.Duration(1); step <= 2; step++ { // at once, the leader would lose its lease
					for _, l := range test.links {
						c.Net.Delay(l[0], l[1], test.roundTrip*step/4)
						c.Net.Delay(l[1], l[0], test.roundTrip*step/4)
					}
					c.Advance(time.Second)
				}
				for _, idle := range []time.Duration{0, time.Minute} { // before and after the leader's warning about slow members
					c.Advance(idle)
					for _, s := range c.Servers() {
						withinOneTerm(t, s, func() error {
							if ready := getText(t, s, "/readyz"); ready != "ok\n" {
								return fmt.Errorf("/readyz says %q", ready)
							}
							if got := errorsOf(t, s, 30*test.roundTrip); len(got) > 0 {
								return fmt.Errorf("after %s, the doctor finds %q", idle, got)
							}
							return nil
						})
					}
				}
				c.Net.Isolate("m3", "m1", "m2")
				c.Advance(5 * time.Second) // until the leader misses it
				if got := errorsOf(t, c.Servers()[0], 40*test.roundTrip); !slices.Contains(got, "error member_offline m3") {
					t.Errorf("without m3, m1 finds %q", got)
				}
				c.Net.Heal()
			})
		})
	}
}

func TestDoctorNamesTheMemberToStartAfterAShutdownInOrder(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c := clustertest.New(t, 5)
		fixture.RequireRolesSettled(t, c)
		for _, s := range c.Servers() {
			s.Stop()
		}
		for _, s := range c.Servers()[:3] {
			s.MustStart()
		}
		c.Advance(10 * time.Second) // the members give up their elections
		for _, s := range c.Running() {
			d, err := fixture.Diagnose(s)
			fixture.Must(t, err)
			f := d.Findings[0]
			if f.Code != "no_quorum" || !strings.Contains(f.Cause, "m3 answers") || !strings.HasSuffix(f.NextStep, "start incusd on 1 of m4 and m5") {
				t.Errorf("%s finds %+v", s.Host, f)
			}
		}
		c.Servers()[3].MustStart()
		c.Eventually("a change", func() error { return fixture.SetConfig(c.Servers()[0], "user.x", "1") })
	})
}
