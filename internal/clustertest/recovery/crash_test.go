package recovery_test

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"incusd/api"
	"incusd/internal/cluster/lifecycle"
	"incusd/internal/clustertest"
	"incusd/internal/clustertest/fixture"
	"incusd/internal/state"
)

// A recovery, a restore, a readmission and a reset each have one write at which they happen. These
// tests end the process at each step beside it.

func TestRestoreInterruptedAtEachStep(t *testing.T) {
	for point, done := range map[string]bool{lifecycle.PointRebuilt: false, lifecycle.PointSwitched: true} {
		t.Run(point, func(t *testing.T) {
			fixture.Virtual(t, func(t *testing.T) {
				c, backup := fixture.BackupOfOne(t)
				trap := fixture.NewTrap(point)
				fresh := c.AddServer(clustertest.OnFailpoint(trap.Failpoint))
				if err := fixture.SetConfig(fresh, "user.own", "1"); err != nil {
					t.Fatal(err)
				}
				before := fixture.DatabaseDirs(t, fresh)
				go fresh.Restore(c.Context(), backup, "", fresh.Address())
				<-trap.Caught
				if !done { // what counts for nothing may be half of it
					for _, dir := range fixture.DatabaseDirs(t, fresh) {
						if dir != before[0] {
							if err := os.Truncate(filepath.Join(fresh.Dir(), "database", "global", dir, "raft.db"), 100); err != nil {
								t.Fatal(err)
							}
						}
					}
				}
				fixture.KillBlocked(c, fresh, trap.Release)
				fresh.MustStart()
				err := fresh.Restore(c.Context(), backup, "", fresh.Address())
				if done != errors.Is(err, api.AlreadyClustered) || !done && err != nil {
					t.Errorf("the same command again: %v", err)
				}
				fixture.RequireRestored(t, c, fresh)
			})
		})
	}
}

// An error before the moment leaves the server what it was, and nothing on the disk.
func TestRestoreThatFailsLeavesTheServerAsItWas(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c, backup := fixture.BackupOfOne(t)
		var full atomic.Bool
		full.Store(true)
		fresh := c.AddServer(clustertest.OnFailpoint(func(point string) error {
			if point == lifecycle.PointRebuilt && full.Load() {
				return api.Errorf(api.DiskFull, "no space")
			}
			return nil
		}))
		if err := fixture.SetConfig(fresh, "user.own", "1"); err != nil {
			t.Fatal(err)
		}
		if err := fresh.Restore(c.Context(), backup, "", fresh.Address()); !errors.Is(err, api.DiskFull) {
			t.Fatalf("a full disk: %v", err)
		}
		if got := fixture.DatabaseDirs(t, fresh); len(got) != 1 {
			t.Errorf("replicas: %v", got)
		}
		if v, err := fixture.GetConfig(fresh, "user.own"); err != nil || v != "1" {
			t.Errorf("user.own is %q, %v", v, err)
		}
		if err := fixture.SetConfig(fresh, "user.own", "2"); err != nil {
			t.Error(err)
		}
		full.Store(false)
		if err := fresh.Restore(c.Context(), backup, "", fresh.Address()); err != nil {
			t.Fatal(err)
		}
		fixture.RequireRestored(t, c, fresh)
	})
}

// What is acknowledged is not dropped by a restore that has found the server empty before.
func TestNothingIsAcknowledgedWhileARestoreRuns(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c, backup := fixture.BackupOfOne(t)
		hold, caught, release := fixture.HoldAt(lifecycle.PointRebuilt)
		fresh := c.AddServer(hold)
		done := make(chan error, 1)
		go func() { done <- fresh.Restore(c.Context(), backup, "", fresh.Address()) }()
		<-caught
		if err := fixture.CreatePool(fresh, "local"); !errors.Is(err, api.Conflict) || !strings.Contains(err.Error(), "being restored") {
			t.Errorf("a pool: %v", err)
		}
		if err := fixture.SetConfig(fresh, "user.own", "1"); !errors.Is(err, api.Conflict) {
			t.Errorf("a key: %v", err)
		}
		close(release)
		if err := <-done; err != nil {
			t.Fatal(err)
		}
		fixture.RequireRestored(t, c, fresh)
		if things := fresh.Hardware.Things(); len(things) > 0 {
			t.Errorf("left on the machine: %v", things)
		}
	})
}

func TestStopWaitsForARestore(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c, backup := fixture.BackupOfOne(t)
		hold, caught, release := fixture.HoldAt(lifecycle.PointSwitched)
		fresh := c.AddServer(hold)
		go fresh.Restore(c.Context(), backup, "", fresh.Address())
		<-caught
		stopped := make(chan struct{}, 1)
		go func() { fresh.Stop(); stopped <- struct{}{} }()
		fixture.RequirePending(c, time.Minute, "the stop waits for the restore", stopped)
		close(release)
		<-stopped
		fresh.MustStart()
		fixture.RequireRestored(t, c, fresh)
	})
}

// requireFollows waits until s is a member of the cluster that by is of, and keeps nothing else.
func requireFollows(t *testing.T, c *clustertest.Cluster, by, s *clustertest.Server) {
	t.Helper()
	readmitted(c, by, s.Host)
	c.Eventually(s.Host+" takes writes", func() error { return fixture.SetConfig(s, "user."+s.Host, "1") })
	if got := fixture.DatabaseDirs(t, s); len(got) != 1 {
		t.Errorf("replicas: %v", got)
	}
}

// followPoints are those of a member that follows a recovered cluster.
var followPoints = []string{lifecycle.PointFenced, lifecycle.PointRebuilt, lifecycle.PointSwitched, lifecycle.PointReadmitted}

// recovered is a cluster of five, whose voters m1 and m2 are lost, recovered on m3; m5 follows. The
// trap catches m4 on its way.
func recovered(t *testing.T, trap *fixture.Trap) *clustertest.Cluster {
	t.Helper()
	trap.Armed.Store(false)
	c := fixture.NewCluster(t, 5, fixture.TrapOn("m4", trap))
	fixture.AwaitRoles(c, map[string]string{
		"m1": state.RoleVoter,
		"m2": state.RoleVoter,
		"m3": state.RoleVoter,
		"m4": state.RoleStandby,
		"m5": state.RoleStandby,
	})
	c.RequireConverged()
	all := c.Servers()
	trap.Armed.Store(true)
	all[0].Kill()
	all[1].Kill()
	fixture.RecoverOn(c, all[2])
	readmitted(c, all[2], "m5")
	<-trap.Caught
	return c
}

func TestFollowerInterruptedAtEachStep(t *testing.T) {
	for _, point := range followPoints {
		t.Run(point, func(t *testing.T) {
			fixture.Virtual(t, func(t *testing.T) {
				trap := fixture.NewTrap(point)
				c := recovered(t, trap)
				all := c.Servers()
				fixture.KillBlocked(c, all[3], trap.Release)
				all[3].MustStart()
				requireFollows(t, c, all[2], all[3])
				all[3].Stop()
				all[3].MustStart()
				requireFollows(t, c, all[2], all[3])
			})
		})
	}
}

// An error in place of a crash: the member continues without a restart.
func TestFollowerContinuesAfterAnError(t *testing.T) {
	for _, point := range followPoints {
		t.Run(point, func(t *testing.T) {
			fixture.Virtual(t, func(t *testing.T) {
				trap := fixture.NewTrap(point)
				c := recovered(t, trap)
				close(trap.Release)
				requireFollows(t, c, c.Servers()[2], c.Servers()[3])
			})
		})
	}
}

// The cluster is recovered once more, on m5, while m4 is on its way to it.
func TestFollowerIsOvertakenByASecondRecovery(t *testing.T) {
	for _, crash := range []bool{false, true} {
		for _, point := range followPoints[:3] {
			t.Run(fmt.Sprintf("%s/%v", point, crash), func(t *testing.T) {
				fixture.Virtual(t, func(t *testing.T) {
					trap := fixture.NewTrap(point)
					c := recovered(t, trap)
					all := c.Servers()
					if crash {
						fixture.KillBlocked(c, all[3], trap.Release)
					} else {
						c.Net.Isolate("m4", "m3", "m5")
						close(trap.Release)
						c.Advance(5 * time.Second) // the partition lasts
					}
					fixture.AwaitRolesOn(c, all[2], map[string]string{
						"m3": state.RoleVoter,
						"m4": state.RoleSpare,
						"m5": state.RoleStandby,
					})
					all[2].Kill()
					fixture.RecoverOn(c, all[4])
					c.Net.Heal()
					if crash {
						all[3].MustStart()
					}
					requireFollows(t, c, all[4], all[3])
					if n := all[3].View().Cluster().Incarnation; n != 3 {
						t.Errorf("m4 is of incarnation %d", n)
					}
				})
			})
		}
	}
}

// A former voter that is fenced stays so, wherever it dies, until it is reset, wherever that dies.
func TestResetOfAFencedVoterInterruptedAtEachStep(t *testing.T) {
	for _, point := range []string{lifecycle.PointFenced, lifecycle.PointEmptyCreated, lifecycle.PointResetCommitted} {
		t.Run(point, func(t *testing.T) {
			fixture.Virtual(t, func(t *testing.T) {
				trap := fixture.NewTrap(point)
				c := fixture.NewCluster(t, 3, fixture.TrapOn("m1", trap))
				fixture.AwaitRoles(c, fixture.Voters("m1", "m2", "m3"))
				all := c.Servers()
				all[0].Kill()
				all[1].Kill()
				fixture.RecoverOn(c, all[2])
				all[0].MustStart()
				isOut := func() error { return fixture.CheckReason(fixture.SetConfig(all[0], "user.y", "1"), api.MemberFenced) }
				done := make(chan error, 1)
				if point == lifecycle.PointFenced {
					done <- nil
				} else {
					c.Eventually("it is out", isOut)
					go func() { done <- reset(all[0]) }()
				}
				<-trap.Caught
				fixture.KillBlocked(c, all[0], trap.Release)
				<-done
				all[0].MustStart()
				if point == lifecycle.PointResetCommitted {
					if err := reset(all[0]); !errors.Is(err, api.NotClustered) {
						t.Errorf("the same command again: %v", err)
					}
				} else {
					if err := isOut(); err != nil {
						t.Errorf("after a restart: %v", err)
					}
					if err := reset(all[0]); err != nil {
						t.Fatal(err)
					}
				}
				fixture.RequireStandalone(t, c, all[0])
				if got := fixture.DatabaseDirs(t, all[0]); len(got) != 1 {
					t.Errorf("replicas: %v", got)
				}
				if err := fixture.RemoveMember(c.Context(), all[2], "m1", true); err != nil {
					t.Fatal(err)
				}
				all[0].MustJoin(all[2])
			})
		})
	}
}
