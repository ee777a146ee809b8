package instances_test

import (
	"errors"
	"slices"
	"sync"
	"testing"
	"time"

	"incusd/api"
	"incusd/internal/clustertest"
	"incusd/internal/clustertest/fixture"
	"incusd/internal/state"
	"incusd/internal/workload/instances"
)

// runningOnM2 returns a cluster of three voters, and the ID of the instance c1, which runs on m2.
func runningOnM2(t *testing.T, config api.ConfigMap) (c *clustertest.Cluster, m2 *clustertest.Server, id string) {
	t.Helper()
	c = fixture.NewClusterWithPool(t, 3, fixture.Unprepared)
	fixture.AwaitRoles(c, fixture.Voters("m1", "m2", "m3"))
	m2 = fixture.ServerNamed(c, "m2")
	post := fixture.EmptyInstance("c1")
	post.Config = config
	if err := m2.Run(c.Context(), "POST", "/1.0/instances?target=m2", post); err != nil {
		t.Fatal(err)
	}
	return c, m2, m2.Containers.Running()[0]
}

func TestRestartCompletesAfterALossOfQuorum(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c, m2, _ := runningOnM2(t, api.ConfigMap{"boot.autostart": "false"})
		m2.Containers.FailOn(func(action, _ string) error {
			if action == "stop" {
				c.Net.Isolate("m2", "m1", "m3")
			}
			return nil
		})
		if err := m2.Run(c.Context(), "PUT", "/1.0/instances/c1/state", api.InstanceStatePut{Action: "restart"}); err != nil {
			t.Errorf("restart: %v", err)
		}
		c.Net.Heal()
		c.Eventually("it runs again", func() error { return fixture.CheckRunning(m2, "c1") })
	})
}

func TestRestartCompletesAfterTheDaemonHasCancelledIt(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c := fixture.NewClusterWithPool(t, 1, fixture.Unprepared)
		s := c.Servers()[0]
		fixture.NewActionLog(s).Create(c, "c1", true, nil)
		starting := make(chan struct{})
		signal := sync.OnceFunc(func() { close(starting) })
		s.Containers.FailOn(func(action, _ string) error {
			if action != "start" {
				return nil
			}
			signal()
			time.Sleep(20 * time.Second) // longer than the daemon waits for operations
			return errors.New("interrupted")
		})
		go s.Run(c.Context(), "PUT", "/1.0/instances/c1/state", api.InstanceStatePut{Action: "restart"})
		<-starting
		s.Stop()
		s.Containers.FailOn(nil)
		s.MustStart()
		c.Eventually("it runs again", func() error { return fixture.CheckRunning(s, "c1") })
	})
}

// Release 0.2.0 records a start only after it, so a crash before the upgrade leaves such a row. So does a recovery from
// a member that is behind.
func TestRunningContainerWithAStoppedRowIsAdopted(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c := fixture.NewClusterWithPool(t, 1, fixture.Unprepared)
		s := c.Servers()[0]
		d := fixture.NewActionLog(s)
		d.Create(c, "c1", true, nil)
		id := s.Containers.Running()[0]
		if err := s.Propose(c.Context(), state.KindInstancePower, state.InstancePower{ID: id}); err != nil {
			t.Fatal(err)
		}
		s.Stop()
		s.MustStart()
		c.Eventually("the row says that it runs", func() error {
			return errors.Join(fixture.CheckRunning(s, "c1"), fixture.CheckHostsMatchRows(c))
		})
		s.Containers.Halt(id, true)
		c.Eventually("it has rebooted", func() error { return fixture.CheckRunning(s, "c1") })
	})
}

func TestAutostartLeavesAGuestThatPowersOffBeforeThereIsAQuorum(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c, m2, id := runningOnM2(t, api.ConfigMap{"boot.autostart": "true"})
		m2.Stop()
		c.Net.Isolate("m2", "m1", "m3")
		d := fixture.NewActionLog(m2)
		m2.MustStart()
		c.Advance(time.Second) // the daemon adopts the container
		m2.Containers.Halt(id, false)
		c.Net.Heal()
		c.Consistently(time.Minute, "the container is not started again", func() error { return fixture.CheckRunning(m2) })
		if err := fixture.CheckHostsMatchRows(c); err != nil || slices.Contains(d.Read(), "start c1") {
			t.Errorf("it was started again: %v", err)
		}
	})
}

func TestProfileChangeReachesAContainerThatIsBeingCopied(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		hold, frozen, release := fixture.HoldAt(instances.PointFrozenForCopy)
		c := fixture.NewClusterWithPool(t, 1, func(string) []func(*clustertest.Server) { return []func(*clustertest.Server){hold} })
		s := c.Servers()[0]
		fixture.NewActionLog(s).Create(c, "c1", true, nil)
		copied := make(chan error)
		go func() { copied <- s.Run(c.Context(), "POST", "/1.0/instances", copyOf("c2")) }()
		<-frozen
		source := t.TempDir()
		err := s.Do(c.Context(), "PUT", "/1.0/profiles/default", profileWith(map[string]string{"a": source}), nil)
		if err := errors.Join(err, wantMounts(s, "a="+source)()); err != nil {
			t.Error(err)
		}
		if len(fixture.FrozenOn(s)) != 1 {
			t.Error("the container was thawed during the copy")
		}
		close(release)
		if err := <-copied; err != nil {
			t.Error(err)
		}
		c.Eventually("it is thawed", func() error { return fixture.CheckConsistent(c) })
	})
}
