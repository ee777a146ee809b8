package instances_test

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"

	"incusd/api"
	"incusd/internal/clustertest"
	"incusd/internal/clustertest/fixture"
	"incusd/internal/workload/instances"
)

// startBehind starts a server with a stale replica, so that it reconciles its instances before the other server is up.
func startBehind(t *testing.T, s, other *clustertest.Server, noted []byte) {
	t.Helper()
	other.Kill()
	if err := os.WriteFile(fixture.HintFile(s), noted, 0o600); err != nil {
		t.Fatal(err)
	}
	s.MustStart()
	synctest.Wait()
	other.MustStart()
}

func TestStaleReplicaDoesNotDeleteACompleteInstance(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		var noted []byte
		c := &clustertest.Cluster{T: t}
		c = fixture.NewClusterWithPool(t, 2, func(string) []func(*clustertest.Server) {
			return []func(*clustertest.Server){clustertest.OnFailpoint(func(point string) error {
				if point == instances.PointVolumeCreated {
					noted = fixture.CommitHint(c, c.Servers()[1])
				}
				return nil
			})}
		})
		other, s := c.Servers()[0], c.Servers()[1]
		post := fixture.EmptyInstance("c1")
		post.Start = false
		if err := s.Run(c.Context(), "POST", "/1.0/instances?target=m2", post); err != nil {
			t.Fatal(err)
		}
		s.Kill()
		startBehind(t, s, other, noted)
		c.Eventually("it starts", func() error {
			return s.Run(c.Context(), "PUT", "/1.0/instances/c1/state", api.InstanceStatePut{Action: "start"})
		})
	})
}

func TestIncompleteInstanceIsDeletedAfterCatchUp(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		trap := fixture.NewTrap(instances.PointVolumeCreated)
		c := fixture.NewClusterWithPool(t, 3, fixture.TrapOn("m3", trap))
		s := c.Servers()[2]
		fixture.AwaitRoles(c, fixture.Voters("m1", "m2", "m3"))
		noted := fixture.CommitHint(c, s)
		go func() { _ = s.Run(c.Context(), "POST", "/1.0/instances?target=m3", fixture.EmptyInstance("c1")) }()
		<-trap.Caught
		fixture.KillBlocked(c, s, trap.Release)
		if err := os.WriteFile(fixture.HintFile(s), noted, 0o600); err != nil {
			t.Fatal(err)
		}
		c.Net.Isolate("m3", "m1", "m2")
		s.MustStart()
		synctest.Wait()
		c.Net.Heal()
		c.Eventually("nothing is left", func() error {
			if _, there := c.Servers()[0].View().InstanceNamed("default", "c1"); there {
				return fmt.Errorf("c1 is there")
			}
			return fixture.CheckHostsMatchRows(c)
		})
	})
}

func TestRestartCompletesAfterACrashDuringShutdown(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c := fixture.NewClusterWithPool(t, 1, fixture.Unprepared)
		s := c.Servers()[0]
		if err := s.Run(c.Context(), "POST", "/1.0/instances", fixture.EmptyInstance("c1")); err != nil {
			t.Fatal(err)
		}
		id := s.Containers.Running()[0]
		halts := make(chan struct{}, 100)
		s.Containers.FailOn(func(action, _ string) error {
			if action != "stop" {
				return nil
			}
			halts <- struct{}{}
			return errors.New("it takes long")
		})
		go func() {
			_ = s.Run(c.Context(), "PUT", "/1.0/instances/c1/state", api.InstanceStatePut{Action: "restart"})
		}()
		<-halts
		s.Kill()
		s.MustStart()
		synctest.Wait()
		s.Containers.Halt(id, false)
		c.Eventually("it runs again", func() error {
			if len(s.Containers.Running()) == 0 {
				return errors.New("it does not run")
			}
			return fixture.CheckHostsMatchRows(c)
		})
	})
}

func TestContainerSurvivesAStartWithoutTheDatabase(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c := fixture.NewClusterWithPool(t, 1, fixture.Unprepared)
		s := c.Servers()[0]
		d := fixture.NewActionLog(s)
		d.Create(c, "c1", true, nil)
		id, database, aside := fixture.InstanceRow(s, "c1").ID, filepath.Join(s.Dir(), "database"), filepath.Join(s.Dir(), "aside")
		d.Read()
		for _, move := range []func() error{
			func() error { return os.Rename(database, aside) },
			func() error { return errors.Join(os.RemoveAll(database), os.Rename(aside, database)) },
		} {
			s.Stop()
			if err := move(); err != nil {
				t.Fatal(err)
			}
			s.MustStart()
			c.Consistently(time.Minute, "the container is left alone", func() error {
				if actions := d.Read(); len(actions) > 0 || len(s.Containers.Running()) != 1 || len(s.Containers.Plugged()) != 1 {
					return fmt.Errorf("actions %v, running %v, NICs %v", actions, s.Containers.Running(), s.Containers.Plugged())
				}
				return nil
			})
		}
		s.Containers.Halt(id, true)
		c.Eventually("the adopted container reboots", func() error { return fixture.CheckRunning(s, "c1") })
	})
}
