package faults_test

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"incusd/api"
	"incusd/internal/clustertest"
	"incusd/internal/clustertest/fixture"
	"incusd/internal/state"
)

//test:quick
func TestLeaderWithFullDiskHandsOverAndIsReported(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c := &clustertest.Cluster{T: t, Net: clustertest.NewNetwork()}
		first := c.AddServer(func(s *clustertest.Server) {
			err := errors.Join(os.MkdirAll(s.Dir(), 0o700), syscall.Mount("tmpfs", s.Dir(), "tmpfs", 0, "size=10m,mode=711"))
			if err != nil {
				t.Skipf("mounting a file system needs root: %v", err)
			}
			t.Cleanup(func() { _ = syscall.Unmount(s.Dir(), syscall.MNT_DETACH) })
		})
		first.MustBootstrap()
		c.AddServer().MustJoin(first)
		c.AddServer().MustJoin(first)
		fixture.RequireRolesSettled(t, c)
		if !first.Leads() {
			t.Fatal("the first member does not lead")
		}
		filler := filepath.Join(first.Dir(), "filler")
		if err := os.WriteFile(filler, make([]byte, 10<<20), 0o600); !errors.Is(err, syscall.ENOSPC) {
			t.Fatalf("the disk is not full: %v", err)
		}
		warnings := func(want int) func() error {
			return func() error {
				if got := first.StaleView().OpenWarnings(state.WarnDiskFull); len(got) != want {
					return fmt.Errorf("warnings: %v", got)
				}
				return nil
			}
		}
		c.Eventually("the warning is raised", warnings(1))
		if first.Leads() {
			t.Error("the member with the full disk still leads")
		}
		first.Kill()
		first.MustStart()
		if err := fixture.SetConfig(first, "user.x", "1"); err != nil {
			t.Errorf("a change through the member with the full disk: %v", err)
		}
		c.RequireConverged()
		if err := os.Remove(filler); err != nil {
			t.Fatal(err)
		}
		c.Eventually("the warning is resolved", warnings(0))
	})
}

func TestPowerStateChangesWhileTheLogCannotBeWritten(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		var full atomic.Bool
		c := fixture.NewClusterWithPool(t, 1, func(string) []func(*clustertest.Server) {
			return []func(*clustertest.Server){clustertest.OnDisk(func(log raft.LogStore) raft.LogStore { return noSpaceLog{log, &full} })}
		})
		d := fixture.NewActionLog(c.Servers()[0])
		d.Create(c, "c1", true, nil)
		d.Create(c, "c2", false, nil)
		full.Store(true)
		if err := d.Power(c, "c1", api.InstanceStatePut{Action: "stop"}); err != nil { // it may wait for a proposal's timeout
			t.Fatal(err)
		}
		d.MustPower(c, "start c2")
		c.Consistently(20*time.Second, "only c2 runs while the disk is full", func() error { return fixture.CheckRunning(d.Server, "c2") })
		d.Read()
		full.Store(false)
		c.Eventually("the rows agree", func() error {
			return errors.Join(fixture.CheckRunning(d.Server, "c2"), fixture.CheckHostsMatchRows(c))
		})
		if actions := d.Read(); len(actions) > 0 {
			t.Errorf("actions after the disk has room again: %v", actions)
		}
	})
}

func TestDiskFullWhileJoiningEndsTheJoin(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c := clustertest.New(t, 1)
		first := c.Servers()[0]
		var full atomic.Bool
		full.Store(true)
		joiner := c.AddServer(disks(2, &full))
		token := first.MustToken(joiner.Host)
		if err := joiner.Join(c.Context(), token); !errors.Is(err, api.DiskFull) {
			t.Errorf("got %v", err)
		}
		fixture.RequireCleanJoin(t, c, first, joiner, token)
	})
}

func TestServerStartsWithoutSpaceAndResumesWithIt(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c := &clustertest.Cluster{T: t, Net: clustertest.NewNetwork()}
		var full atomic.Bool
		var opened atomic.Int64
		s := c.AddServer(clustertest.OnDisk(func(log raft.LogStore) raft.LogStore {
			full.Store(opened.Add(1) == 2) // at the second start
			return fullDisk{log, &full}
		}))
		s.Stop()
		s.MustStart()
		if err := fixture.SetConfig(s, "user.x", "1"); err == nil {
			t.Error("a change was acknowledged")
		}
		if err := s.Do(c.Context(), "GET", "/1.0/instances?recursion=1", nil, nil); err != nil {
			t.Errorf("list: %v", err)
		}
		full.Store(false)
		c.Eventually("a write", func() error { return fixture.SetConfig(s, "user.x", "2") })
	})
}
