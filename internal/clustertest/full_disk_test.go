package clustertest_test

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"syscall"
	"testing"
	"time"

	"incusd/internal/clustertest"
	"incusd/internal/state"
)

func TestLeaderWithFullDiskHandsOverAndIsReported(t *testing.T) {
	virtual(t, func(t *testing.T) {
		c := &clustertest.Cluster{T: t, Net: clustertest.NewNetwork()}
		first := c.AddServer(func(s *clustertest.Server) {
			if err := errors.Join(os.MkdirAll(s.Dir(), 0o700), syscall.Mount("tmpfs", s.Dir(), "tmpfs", 0, "size=10m,mode=711")); err != nil {
				t.Skipf("mounting a file system needs root: %v", err)
			}
			t.Cleanup(func() { _ = syscall.Unmount(s.Dir(), syscall.MNT_DETACH) })
		})
		first.MustBootstrap()
		c.AddServer().MustJoin(first)
		c.AddServer().MustJoin(first)
		requireSettled(t, c)
		if !first.Leads() {
			t.Fatal("the first member does not lead")
		}
		filler := filepath.Join(first.Dir(), "filler")
		if err := os.WriteFile(filler, make([]byte, 10<<20), 0o600); !errors.Is(err, syscall.ENOSPC) {
			t.Fatalf("the disk is not full: %v", err)
		}
		warnings := func(want int) func() error {
			return func() error {
				time.Sleep(time.Second)
				if got := first.View().OpenWarnings(state.WarnDiskFull); len(got) != want {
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
		if err := set(first, "user.x", "1"); err != nil {
			t.Errorf("a change through the member with the full disk: %v", err)
		}
		c.RequireConverged()
		if err := os.Remove(filler); err != nil {
			t.Fatal(err)
		}
		c.Eventually("the warning is resolved", warnings(0))
	})
}
