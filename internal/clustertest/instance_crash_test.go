package clustertest_test

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"

	"incusd/api"
	"incusd/internal/clustertest"
	"incusd/internal/workload/instances"
)

// commitHint waits until a server's commit hint, which it writes every second, is up to date, and returns that file. At
// the next start the server replays its log up to the hint, until other members report the rest.
func commitHint(c *clustertest.Cluster, s *clustertest.Server) (text []byte) {
	c.Eventually("the server notes where its log is", func() (err error) {
		text, err = os.ReadFile(hintFile(s))
		if now := fmt.Appendf(nil, ":%d", s.View().Index()); err == nil && !bytes.Contains(text, now) {
			return fmt.Errorf("%s, not %s", text, now)
		}
		return err
	})
	return text
}

func hintFile(s *clustertest.Server) string {
	return filepath.Join(s.Dir(), "database", "local.db.hint")
}

// startBehind starts a server with a stale replica, so that it reconciles its instances before the other server is up.
func startBehind(t *testing.T, s, other *clustertest.Server, noted []byte) {
	t.Helper()
	other.Kill()
	if err := os.WriteFile(hintFile(s), noted, 0o600); err != nil {
		t.Fatal(err)
	}
	s.MustStart()
	synctest.Wait()
	other.MustStart()
}

func TestStaleReplicaDoesNotDeleteACompleteInstance(t *testing.T) {
	virtual(t, func(t *testing.T) {
		var noted []byte
		c := &clustertest.Cluster{T: t}
		c = withContainers(t, 2, func(string) []func(*clustertest.Server) {
			return []func(*clustertest.Server){clustertest.OnFailpoint(func(point string) error {
				if point == instances.PointVolumeCreated {
					noted = commitHint(c, c.Servers()[1])
				}
				return nil
			})}
		})
		other, s := c.Servers()[0], c.Servers()[1]
		post := emptyInstance("c1")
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
	virtual(t, func(t *testing.T) {
		trap := newTrap(instances.PointVolumeCreated)
		c := withContainers(t, 3, trapOn("m3", trap))
		s := c.Servers()[2]
		withRoles(c, voters("m1", "m2", "m3"))
		noted := commitHint(c, s)
		go func() { _ = s.Run(c.Context(), "POST", "/1.0/instances?target=m3", emptyInstance("c1")) }()
		<-trap.caught
		killHeld(c, s, trap.release)
		if err := os.WriteFile(hintFile(s), noted, 0o600); err != nil {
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
			return checkHostsMatchRows(c)
		})
	})
}

func TestRestartCompletesAfterACrashDuringShutdown(t *testing.T) {
	virtual(t, func(t *testing.T) {
		c := withContainers(t, 1, unprepared)
		s := c.Servers()[0]
		if err := s.Run(c.Context(), "POST", "/1.0/instances", emptyInstance("c1")); err != nil {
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
			return checkHostsMatchRows(c)
		})
	})
}

func TestContainerSurvivesAStartWithoutTheDatabase(t *testing.T) {
	virtual(t, func(t *testing.T) {
		c := withContainers(t, 1, unprepared)
		s := c.Servers()[0]
		d := newActionLog(s)
		d.create(c, "c1", true, nil)
		id, database, aside := row(s, "c1").ID, filepath.Join(s.Dir(), "database"), filepath.Join(s.Dir(), "aside")
		d.read()
		for _, move := range []func() error{
			func() error { return os.Rename(database, aside) },
			func() error { return errors.Join(os.RemoveAll(database), os.Rename(aside, database)) },
		} {
			s.Stop()
			if err := move(); err != nil {
				t.Fatal(err)
			}
			s.MustStart()
			time.Sleep(time.Minute)
			if actions := d.read(); len(actions) > 0 || len(s.Containers.Running()) != 1 || len(s.Containers.Plugged()) != 1 {
				t.Fatalf("actions %v, running %v, NICs %v", actions, s.Containers.Running(), s.Containers.Plugged())
			}
		}
		s.Containers.Halt(id, true)
		c.Eventually("the adopted container reboots", func() error { return runs(s, "c1") })
	})
}
