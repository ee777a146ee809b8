package faults_test

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"incusd/api"
	"incusd/internal/base/wait"
	"incusd/internal/clustertest"
	"incusd/internal/clustertest/fixture"
	"incusd/internal/raftstore"
	"incusd/internal/state"
)

// aboutStates runs the doctor, and returns its findings and notes about the members' state.
func aboutStates(s *clustertest.Server) (api.Diagnosis, error) {
	d, err := fixture.DiagnoseWithin(s, 15*time.Second)
	d.Findings = slices.DeleteFunc(append(d.Findings, d.Notes...), func(f api.Finding) bool { return !strings.HasPrefix(f.Code, "state_") })
	return d, err
}

// requireStates fails unless the doctor of s has all members commit a change, and says exactly this about their state.
func requireStates(s *clustertest.Server, want ...string) (d api.Diagnosis) {
	s.C.T.Helper()
	s.C.Eventually("all members commit a change", func() (err error) {
		d, err = aboutStates(s)
		if slices.ContainsFunc(d.Members, func(m api.DiagnosedMember) bool { return m.Offline || m.Write == nil || !m.Write.Committed }) {
			return errors.New("one has not")
		}
		return err
	})
	if got := fixture.FindingSummaries(d); !slices.Equal(got, want) {
		s.C.T.Fatalf("%s finds %q, want %q: %+v", s.Host, got, want, d.Findings)
	}
	return d
}

// diverge gives s a database at the same log index in which the key user.x has another value. Its checksums are valid.
func diverge(t *testing.T, s *clustertest.Server) {
	t.Helper()
	fixture.Must(t, fixture.SetConfig(s, "user.x", "right"))
	s.C.RequireConverged()
	s.Stop()
	dir := filepath.Join(s.Dir(), "database", "global", fixture.DatabaseDirs(t, s)[0])
	local, err := raftstore.ReadCopy(dir)
	fixture.Must(t, err)
	cmd, err := state.NewCommand(state.KindConfigSet, "", time.Now(), nil, state.ConfigSet{Set: map[string]string{"user.x": "wrong"}})
	fixture.Must(t, err)
	entry, err := state.EncodeEntry([]state.Command{cmd})
	fixture.Must(t, err)
	view := local.Tables.View()
	_, _, err = local.Tables.Apply(view.Index()+1, view.Term(), entry)
	fixture.Must(t, err)
	fixture.Must(t, raftstore.Build(dir, atIndex(t, local.Tables.View(), local.Extent.Last, local.LastTerm), local.Term))
	s.MustStart()
}

// atIndex returns the tables of v as those of another log entry.
func atIndex(t *testing.T, v *state.View, index, term uint64) *state.View {
	t.Helper()
	var snapshot strings.Builder
	fixture.Must(t, v.Persist(&snapshot))
	lines := slices.Collect(strings.Lines(snapshot.String()))
	lines[0] = fmt.Sprintf(`{"magic":"incusd-state","format":%d,"index":%d,"term":%d}`+"\n", v.CommandVersion(), index, term)
	body := strings.Join(lines[:len(lines)-1], "")
	tables := state.New()
	fixture.Must(t, tables.Restore(strings.NewReader(fmt.Sprintf(`%s{"sha256":"%x"}`+"\n", body, sha256.Sum256([]byte(body))))))
	return tables.View()
}

// repair follows the doctor's next step for s, and checks that s has the right value afterwards.
func repair(t *testing.T, s, by *clustertest.Server) {
	t.Helper()
	s.Stop()
	fixture.Must(t, os.Rename(filepath.Join(s.Dir(), "database"), filepath.Join(s.Dir(), "database.differs")))
	s.MustStart()
	fixture.RequireOffline(t, s.C, by, s)
	fixture.Must(t, s.Join(s.C.Context(), fixture.ReplacementToken(by, s.Host)))
	requireStates(s)
	value, err := fixture.GetConfig(s, "user.x")
	fixture.Must(t, errors.Join(err, fixture.CheckEqual(value, "right")))
}

func TestDoctorNamesTheMemberWhoseStateDiffersAndItsNextStepRepairsIt(t *testing.T) {
	for _, role := range []string{"follower", "leader"} {
		t.Run(role, func(t *testing.T) {
			fixture.Virtual(t, func(t *testing.T) {
				c := fixture.NewCluster(t, 2, func(string) []func(*clustertest.Server) {
					return []func(*clustertest.Server){clustertest.WithRealPools}
				})
				m1, m2 := c.Servers()[0], c.Servers()[1]
				fixture.MustCreatePool(t, m1, "local")
				fixture.AddWitness(c) // it makes the majority
				fixture.AwaitRoles(c, fixture.Voters("m1", "m2", "m3"))
				fixture.LaunchOn(m2, "c1")
				diverge(t, m2)
				leader := map[string]string{"follower": "m1", "leader": "m2"}[role]
				transferLeadership(m1, leader)
				m2.Containers.FailOn(func(action, thing string) error {
					if action == "kill" || action == "stop" || action == "start" {
						t.Errorf("%s %s", action, thing)
					}
					return nil
				})
				for _, s := range c.Servers() {
					f := requireStates(s, "error state_differs m2").Findings[0]
					if !strings.Contains(f.Cause, "from that of m1 and m3 at the same log index (tables: config)") ||
						!strings.Contains(f.NextStep, `"incus cluster replace m2"`) ||
						strings.Contains(f.NextStep, "transfer-leader m1") != (role == "leader") {
						t.Errorf("%s finds %+v", s.Host, f)
					}
				}
				transferLeadership(m1, "m1")
				repair(t, m2, m1)
				c.Eventually("c1 runs", func() error { return fixture.CheckRunning(m2, "c1") })
				fixture.Must(t, fixture.CheckEqual(fixture.InstanceLocation(t, m1, "c1"), "m2"))
				requireFindings(m1, "warning cluster_key_exposed")
				m2.Containers.FailOn(nil)
			})
		})
	}
}

func transferLeadership(by *clustertest.Server, to string) {
	by.C.T.Helper()
	by.C.Eventually(to+" leads", func() error {
		if by.C.Leader().Host == to {
			return nil
		}
		_, err := fixture.TransferLeadership(by, to)
		return err
	})
}

func TestDoctorBlamesNeitherOfTwoMembersAndEitherStateCanBeKept(t *testing.T) {
	for wrong := range 2 {
		t.Run(fmt.Sprint("m", wrong+1), func(t *testing.T) {
			fixture.Virtual(t, func(t *testing.T) {
				c := clustertest.New(t, 2)
				bad, good := c.Servers()[wrong], c.Servers()[1-wrong]
				diverge(t, bad)
				requireStates(good, "error state_differs m1 m2")
				transferLeadership(good, good.Host)
				repair(t, bad, good)
			})
		})
	}
}

func TestDoctorsRaiseNoAlarmAboutEqualStatesUnderWrites(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c := fixture.NewCluster(t, 3, func(string) []func(*clustertest.Server) {
			return []func(*clustertest.Server){clustertest.CompactAfter(16)}
		})
		fixture.AwaitRoles(c, fixture.Voters("m1", "m2", "m3"))
		transferLeadership(c.Servers()[0], "m1")
		m1, m2, m3 := c.Servers()[0], c.Servers()[1], c.Servers()[2]
		ctx, stop := context.WithCancel(t.Context())
		var wg sync.WaitGroup
		defer wg.Wait()
		defer stop()
		repeat := func(pause time.Duration, do func(n int)) {
			wg.Go(func() {
				for n := 0; wait.Sleep(ctx, pause); n++ {
					do(n)
				}
			})
		}
		repeat(40*time.Millisecond, func(n int) { _ = fixture.SetConfig(m1, "user.n", fmt.Sprint(n)) })
		repeat(700*time.Millisecond, func(int) {
			d, _ := aboutStates(m2)
			if slices.ContainsFunc(d.Findings, func(f api.Finding) bool { return f.Code == "state_differs" }) {
				t.Errorf("false alarm: %+v", d.Findings)
			}
		})
		c.Advance(time.Second)
		requireStates(m1)

		m3.Lag(500 * time.Millisecond)
		c.Advance(time.Second)
		requireStates(m1)
		requireStates(m3)
		m3.Lag(0)

		m3.Kill()
		c.Advance(5 * time.Second) // the others compact their logs, so that m3 needs a snapshot
		m3.MustStart()
		c.Advance(time.Second)
		requireStates(m3)
	})
}
