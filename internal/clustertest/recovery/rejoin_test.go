package recovery_test

import (
	"errors"
	"slices"
	"strings"
	"testing"

	"incusd/api"
	"incusd/internal/cluster/join"
	"incusd/internal/cluster/lifecycle"
	"incusd/internal/clustertest"
	"incusd/internal/clustertest/fixture"
)

// A disaster leaves m2 running outside its cluster, and returns a member of the cluster that it must return to.
var disasters = map[string]func(c *clustertest.Cluster, m1, m2, m3 *clustertest.Server) *clustertest.Server{
	"recovery": func(c *clustertest.Cluster, m1, m2, m3 *clustertest.Server) *clustertest.Server {
		c.RequireConverged()
		m2.Kill()
		m3.Kill()
		fixture.RecoverOn(c, m1)
		m2.MustStart()
		c.Eventually("m2 is fenced", func() error { return fixture.CheckReason(fixture.SetConfig(m2, "user.y", "1"), api.MemberFenced) })
		return m1
	},
	"split brain": func(c *clustertest.Cluster, m1, m2, m3 *clustertest.Server) *clustertest.Server {
		c.RequireConverged()
		m1.Kill()
		m3.Kill()
		c.Net.Isolate("m2", "m1")
		fixture.RecoverOn(c, m2)
		fixture.RecoverOn(c, m1)
		c.Net.Heal()
		return m1
	},
	"restore": func(c *clustertest.Cluster, m1, m2, m3 *clustertest.Server) *clustertest.Server {
		restored := fixture.RestoreWithout(c, m1, m2, m3)
		m2.MustStart()
		return restored
	},
	"restore beside the old quorum": func(c *clustertest.Cluster, m1, m2, m3 *clustertest.Server) *clustertest.Server {
		restored := fixture.RestoreWithout(c, m1, m2, m3)
		m2.MustStart()
		m3.MustStart()
		c.Eventually("the old cluster works", func() error { return fixture.SetConfig(m2, "user.y", "1") })
		return restored
	},
}

// withInstanceOnM2 returns three voters, of which m2 runs c1 and has a volume and a network.
func withInstanceOnM2(t *testing.T, prepare func(string) []func(*clustertest.Server)) (c *clustertest.Cluster, m1, m2, m3 *clustertest.Server) {
	t.Helper()
	c = fixture.NewClusterWithPool(t, 3, prepare)
	fixture.AwaitRoles(c, fixture.Voters("m1", "m2", "m3"))
	all := c.Servers()
	fixture.LaunchOn(all[1], "c1")
	post := api.StorageVolumesPost{Name: "v1"}
	if err := all[1].Do(c.Context(), "POST", "/1.0/storage-pools/local/volumes/custom?target=m2", post, nil); err != nil {
		t.Fatal(err)
	}
	return c, all[0], all[1], all[2]
}

// forbidLosses fails the test if the server deletes or recreates anything, or stops a container.
func forbidLosses(s *clustertest.Server) {
	s.Hardware.FailOn(func(action, thing string) error {
		if action == "delete" || action == "create" {
			s.C.T.Errorf("%s %s on %s", action, thing, s.Host)
		}
		return nil
	})
	s.Containers.FailOn(func(action, thing string) error {
		if action == "kill" || action == "stop" || action == "start" {
			s.C.T.Errorf("%s %s on %s", action, thing, s.Host)
		}
		return nil
	})
}

func requireReturned(c *clustertest.Cluster, member, m2 *clustertest.Server) {
	c.T.Helper()
	c.Eventually("m2 has its instance and volume", func() error {
		var data api.MemberData
		var i api.Instance
		err := errors.Join(
			member.Do(c.Context(), "GET", "/internal/cluster/data?member=m2", nil, &data),
			member.Do(c.Context(), "GET", "/1.0/instances/c1", nil, &i),
			member.Do(c.Context(), "PATCH", "/1.0/storage-pools/local/volumes/custom/v1", map[string]any{
				"config": map[string]string{"user.x": "1"},
			}, nil),
		)
		if err == nil && (len(data.Instances) != 1 || len(data.Volumes) != 1 || i.Status != "Running" || i.Location != "m2") {
			err = errors.New(data.Describe() + i.Status + " on " + i.Location)
		}
		return errors.Join(err, fixture.CheckRunning(m2, "c1"))
	})
}

func TestServerReturnsWithItsRunningInstance(t *testing.T) {
	for name, disaster := range disasters {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			fixture.Virtual(t, func(t *testing.T) {
				c, m1, m2, m3 := withInstanceOnM2(t, fixture.Unprepared)
				forbidLosses(m2)
				member := disaster(c, m1, m2, m3)

				err := m2.Join(c.Context(), member.MustToken("other"))
				if err == nil || !strings.Contains(err.Error(), "only join with a replacement token") {
					t.Errorf("join with an ordinary token: %v", err)
				}
				if err := m2.Join(c.Context(), fixture.ReplacementToken(member, "m3")); !errors.Is(err, api.TokenWrongName) {
					t.Errorf("join with the token of another member: %v", err)
				}
				if err := m2.Join(c.Context(), fixture.ReplacementToken(member, "m2")); err != nil {
					t.Fatal(err)
				}
				requireReturned(c, member, m2)
				if i, _ := member.View().InstanceNamed("default", "c1"); i.Generation != 1 {
					t.Errorf("generation %d", i.Generation)
				}
			})
		})
	}
}

func TestReturnSurvivesACrashAtEachStep(t *testing.T) {
	for _, point := range []string{join.PointAdmitted, join.PointBuilt, join.PointActivated, join.PointFinished} {
		t.Run(point, func(t *testing.T) {
			t.Parallel()
			fixture.Virtual(t, func(t *testing.T) {
				trap := fixture.NewTrap(point)
				trap.Armed.Store(false)
				c, m1, m2, m3 := withInstanceOnM2(t, fixture.TrapOn("m2", trap))
				forbidLosses(m2)
				member := disasters["recovery"](c, m1, m2, m3)
				token, done := fixture.ReplacementToken(member, "m2"), make(chan error)
				trap.Armed.Store(true)
				go func() { done <- m2.Join(c.Context(), token) }()
				<-trap.Caught
				fixture.KillBlocked(c, m2, trap.Release)
				<-done
				m2.MustStart()
				if err := m2.Join(c.Context(), token); err != nil && !errors.Is(err, api.AlreadyClustered) {
					t.Fatal(err)
				}
				requireReturned(c, member, m2)
			})
		})
	}
}

func TestServerReturnsAfterAResetThatDidNotCommit(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		trap := fixture.NewTrap(lifecycle.PointResetPrepared)
		close(trap.Release)
		c, m1, m2, m3 := withInstanceOnM2(t, fixture.TrapOn("m2", trap))
		forbidLosses(m2)
		member := disasters["recovery"](c, m1, m2, m3)
		if err := reset(m2); err == nil {
			t.Fatal("the reset has succeeded")
		}
		if err := m2.Join(c.Context(), fixture.ReplacementToken(member, "m2")); err != nil {
			t.Fatal(err)
		}
		requireReturned(c, member, m2)
	})
}

//test:quick
func TestForciblyRemovedServerReturnsAndKeepsUnknownResources(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c, m1, m2, _ := withInstanceOnM2(t, fixture.Unprepared)
		forbidLosses(m2)
		m2.Kill()
		c.Eventually("m2 is removed", func() error { return m1.Do(c.Context(), "DELETE", "/1.0/cluster/members/m2?force=1", nil, nil) })
		if err := m1.Do(c.Context(), "DELETE", "/1.0/storage-pools/local", nil, nil); err != nil {
			t.Fatal(err)
		}
		m2.MustStart()
		if err := m2.Join(c.Context(), fixture.ReplacementToken(m1, "m2")); err != nil {
			t.Fatal(err)
		}
		m2.Stop()
		m2.MustStart()
		var data api.MemberData
		if err := m2.Do(c.Context(), "GET", "/internal/cluster/data", nil, &data); err != nil ||
			len(data.Pools) != 1 || !data.Pools[0].Unknown {
			t.Errorf("m2 has %+v (%v)", data, err)
		}
		if len(m2.Containers.Running()) != 1 || !slices.Contains(m2.Hardware.Things(), "storage-volume v1") {
			t.Errorf("m2 runs %v and has %v", m2.Containers.Running(), m2.Hardware.Things())
		}
	})
}

func TestReplacementWithoutThePoolNeedsConfirmation(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c, m1, m2, _ := withInstanceOnM2(t, fixture.Unprepared)
		m2.Kill()
		fresh := c.AddServer()
		put := api.ClusterPut{
			Cluster: api.Cluster{Enabled: true}, ServerAddress: fresh.Address(), ClusterToken: fixture.ReplacementToken(m1, "m2"),
		}
		err := fresh.Run(c.Context(), "PUT", "/1.0/cluster", put)
		if !errors.Is(err, api.InUse) || !strings.Contains(err.Error(), "instance c1, volume v1") || len(fresh.Hardware.Things()) > 0 {
			t.Fatalf("the join ended with %v, and created %v", err, fresh.Hardware.Things())
		}
		put.DiscardMissing = true
		if err := fresh.Run(c.Context(), "PUT", "/1.0/cluster", put); err != nil {
			t.Fatal(err)
		}
		if left := fresh.View().Instances(""); len(left) > 0 {
			t.Errorf("%s is left", left[0].Name)
		}
	})
}

func TestMemberThatARestoreDroppedIsReportedUntilItIsRemoved(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c, m1, m2, m3 := withInstanceOnM2(t, fixture.Unprepared)
		s := fixture.RestoreWithout(c, m1, m2, m3)
		awaited := func() (names []string) {
			var d api.Diagnosis
			if err := s.Do(c.Context(), "GET", "/internal/cluster/doctor", nil, &d); err != nil {
				t.Fatal(err)
			}
			for _, f := range d.Findings {
				if f.Code == "not_returned" {
					names = append(names, f.Members...)
				}
			}
			return names
		}
		var i api.Instance
		if err := s.Do(c.Context(), "GET", "/1.0/instances/c1", nil, &i); err != nil ||
			i.Location != "m2" || !slices.Equal(awaited(), []string{"m2", "m3"}) {
			t.Errorf("c1 is on %q (%v); the doctor awaits %v", i.Location, err, awaited())
		}
		if err := s.Do(c.Context(), "DELETE", "/1.0/storage-pools/local/volumes/custom/v1", nil, nil); err != nil {
			t.Errorf("deletion of an awaited member's volume: %v", err)
		}
		if err := s.Do(c.Context(), "DELETE", "/1.0/cluster/members/m2", nil, nil); !errors.Is(err, api.InUse) {
			t.Errorf("removal without force: %v", err)
		}
		for _, path := range []string{"m2?force=1", "m3"} {
			if err := s.Do(c.Context(), "DELETE", "/1.0/cluster/members/"+path, nil, nil); err != nil {
				t.Fatal(err)
			}
		}
		if view := s.View(); len(awaited())+len(view.Instances(""))+len(view.Entities("storage-volume")) > 0 {
			t.Errorf("rows are left; the doctor awaits %v", awaited())
		}
	})
}
