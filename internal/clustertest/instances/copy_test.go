package instances_test

import (
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"incusd/api"
	"incusd/internal/clustertest"
	"incusd/internal/clustertest/fixture"
	"incusd/internal/testenv/poll"
	"incusd/internal/workload/instances"
)

// copyOf returns a request for a copy of c1.
func copyOf(name string) api.InstancesPost {
	return api.InstancesPost{Name: name, Source: api.InstanceSource{Type: "copy", Source: "c1"}}
}

// counts returns the number of instances on each server.
func counts(c *clustertest.Cluster) (all []int) {
	for _, s := range c.Servers() {
		all = append(all, len(s.Containers.Roots()))
	}
	return all
}

func TestCopyIsPlacedOnTheTargetOrTheLeastLoadedMember(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c := fixture.NewClusterWithPool(t, 3, fixture.Unprepared)
		m1 := c.Servers()[0]
		if err := m1.Run(c.Context(), "POST", "/1.0/instances?target=m2", fixture.EmptyInstance("c1")); err != nil {
			t.Fatal(err)
		}
		if err := m1.Do(c.Context(), "POST", "/1.0/projects", api.ProjectsPost{Name: "lab"}, nil); err != nil {
			t.Fatal(err)
		}
		other := copyOf("c1")
		other.Source.Project = "default"
		for n, do := range []struct {
			target string
			post   api.InstancesPost
			want   []int
		}{
			{"?target=m3", copyOf("c2"), []int{0, 1, 1}},
			{"", copyOf("c3"), []int{1, 1, 1}},
			{"", copyOf("c4"), []int{1, 2, 1}}, // all have the same, so it stays where its files are
			{"?project=lab&target=m1", other, []int{2, 2, 1}},
		} {
			if err := c.Servers()[n%3].Run(c.Context(), "POST", "/1.0/instances"+do.target, do.post); err != nil {
				t.Fatal(err)
			}
			if got := counts(c); !slices.Equal(got, do.want) {
				t.Errorf("after %q the members have %v instances", do.target, got)
			}
		}
		c.Eventually("the machines have what the rows say", func() error { return fixture.CheckConsistent(c) })
		c.Servers()[1].Kill()
		fixture.Must(t, poll.Every(time.Second, 30*time.Second, func() error { // each attempt creates and deletes an instance
			return fixture.CheckReason(m1.Run(c.Context(), "POST", "/1.0/instances?target=m1", copyOf("c5")), api.MemberOffline)
		}))
		if got := len(m1.Containers.Roots()); got != 2 {
			t.Errorf("m1 has %d instances", got)
		}
		c.Servers()[1].MustStart()
	})
}

// TestCopyIsCompleteOrAbsentAfterAnyCrash kills either member at each failpoint of a copy of a running container.
func TestCopyIsCompleteOrAbsentAfterAnyCrash(t *testing.T) {
	for _, step := range []struct {
		point, dies, target string
		copies              int
	}{
		{instances.PointCreateRecorded, "m1", "m1", 0},
		{instances.PointVolumeCreated, "m1", "m1", 0},
		{instances.PointCreated, "m1", "m1", 1},
		{instances.PointFrozenForCopy, "m2", "m1", 0},
		{instances.PointFrozenForCopy, "m2", "m2", 0},
		{instances.PointVolumeCreated, "m2", "m2", 0},
	} {
		t.Run(fmt.Sprintf("%s of %s, to %s", step.point, step.dies, step.target), func(t *testing.T) {
			t.Parallel()
			fixture.Virtual(t, func(t *testing.T) {
				trap := fixture.NewTrap(step.point)
				trap.Armed.Store(false)
				c := fixture.NewClusterWithPool(t, 3, fixture.TrapOn(step.dies, trap))
				m3 := c.Servers()[2]
				if err := m3.Run(c.Context(), "POST", "/1.0/instances?target=m2", fixture.EmptyInstance("c1")); err != nil {
					t.Fatal(err)
				}
				trap.Armed.Store(true)
				ended := make(chan struct{})
				go func() {
					_ = m3.Run(c.Context(), "POST", "/1.0/instances?target="+step.target, copyOf("c2"))
					close(ended)
				}()
				<-trap.Caught
				dying := fixture.ServerNamed(c, step.dies)
				wasFrozen := fixture.FrozenOn(dying)
				fixture.KillBlocked(c, dying, trap.Release)
				for _, id := range wasFrozen { // a daemon that is really killed lets nothing go
					if err := dying.Containers.Hold(c.Context(), id); err != nil {
						t.Fatal(err)
					}
				}
				dying.MustStart()
				<-ended
				c.Eventually("all is in order", func() error { return fixture.CheckConsistent(c) })
				want := map[string]int{"m2": 1}
				want[step.target] += step.copies
				if got := counts(c); !slices.Equal(got, []int{want["m1"], want["m2"], 0}) {
					t.Errorf("the members have %v instances", got)
				}
				if err := m3.Run(c.Context(), "POST", "/1.0/instances?target="+step.target, copyOf("c3")); err != nil {
					t.Errorf("another copy: %v", err)
				}
			})
		})
	}
}

func TestSourceIsUnfrozenAfterItsLastCopy(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		trap := fixture.NewTrap(instances.PointFrozenForCopy)
		c := fixture.NewClusterWithPool(t, 1, fixture.TrapOn("m1", trap))
		m1 := c.Servers()[0]
		if err := m1.Run(c.Context(), "POST", "/1.0/instances", fixture.EmptyInstance("c1")); err != nil {
			t.Fatal(err)
		}
		failed := make(chan error, 1)
		go func() { failed <- m1.Run(c.Context(), "POST", "/1.0/instances", copyOf("c2")) }()
		<-trap.Caught
		if err := m1.Run(c.Context(), "POST", "/1.0/instances", copyOf("c3")); err != nil {
			t.Errorf("a second copy at the same time: %v", err)
		}
		if len(fixture.FrozenOn(m1)) != 1 {
			t.Error("the container goes on, although it is still being copied")
		}
		if err := m1.Run(c.Context(), "PUT", "/1.0/instances/c1/state", api.InstanceStatePut{Action: "unfreeze"}); err == nil {
			t.Error("it can be resumed meanwhile")
		}
		listed := make(chan error, 1)
		go func() { listed <- m1.Do(c.Context(), "GET", "/1.0/instances/c1/files?path=/", nil, nil) }()
		fixture.RequirePending(c, time.Second, "file access waits for the end of the freeze", listed)
		close(trap.Release)
		if err := <-failed; err == nil {
			t.Error("the first copy was made")
		}
		if err := <-listed; err != nil {
			t.Errorf("file access does not wait for the end of the freeze: %v", err)
		}
		c.Eventually("all is in order", func() error { return fixture.CheckConsistent(c) })
		if got := counts(c); !slices.Equal(got, []int{2}) {
			t.Errorf("there are %v instances", got)
		}
	})
}

// TestRefreshIsAtomicAcrossCrashes kills the member of the copy, or that of its source, at each failpoint.
func TestRefreshIsAtomicAcrossCrashes(t *testing.T) {
	for _, step := range []struct {
		point, dies string
		refreshed   bool
	}{
		{instances.PointRebuildRecorded, "m1", false},
		{instances.PointVolumeCreated, "m1", false},
		{instances.PointRebuilt, "m1", true},
		{instances.PointFrozenForCopy, "m2", false},
	} {
		t.Run(step.point+" of "+step.dies, func(t *testing.T) {
			t.Parallel()
			fixture.Virtual(t, func(t *testing.T) {
				trap := fixture.NewTrap(step.point)
				trap.Armed.Store(false)
				c := fixture.NewClusterWithPool(t, 3, fixture.TrapOn(step.dies, trap))
				m1, m3 := c.Servers()[0], c.Servers()[2]
				if err := m3.Run(c.Context(), "POST", "/1.0/instances?target=m2", fixture.EmptyInstance("c1")); err != nil {
					t.Fatal(err)
				}
				if err := m3.Run(c.Context(), "POST", "/1.0/instances?target=m1", copyOf("c2")); err != nil {
					t.Fatal(err)
				}
				before := m1.Containers.Roots()
				refresh := copyOf("c2")
				refresh.Source.Refresh = true
				trap.Armed.Store(true)
				ended := make(chan struct{})
				go func() {
					_ = m3.Run(c.Context(), "POST", "/1.0/instances", refresh)
					close(ended)
				}()
				<-trap.Caught
				fixture.KillBlocked(c, fixture.ServerNamed(c, step.dies), trap.Release)
				fixture.ServerNamed(c, step.dies).MustStart()
				<-ended
				c.Eventually("all is in order", func() error { return fixture.CheckConsistent(c) })
				if after := m1.Containers.Roots(); len(after) != 1 || slices.Equal(after, before) == step.refreshed {
					t.Errorf("the files were %v, and are %v", before, after)
				}
				if err := m3.Run(c.Context(), "POST", "/1.0/instances", refresh); err != nil {
					t.Errorf("once more: %v", err)
				}
			})
		})
	}
}

func TestCopiesOfARestrictedProjectWaitForEachOther(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		var running atomic.Int64
		resume := make(chan struct{})
		hold := clustertest.OnFailpoint(func(point string) error {
			if point == instances.PointFrozenForCopy {
				running.Add(1)
				<-resume
			}
			return nil
		})
		c := fixture.NewClusterWithPool(t, 1, func(string) []func(*clustertest.Server) { return []func(*clustertest.Server){hold} })
		m1 := c.Servers()[0]
		restrict := api.ProjectPut{Config: api.ConfigMap{"restricted": "true", "restricted.devices.nic": "allow"}}
		if err := m1.Do(c.Context(), "PATCH", "/1.0/projects/default", restrict, nil); err != nil {
			t.Fatal(err)
		}
		if err := m1.Run(c.Context(), "POST", "/1.0/instances", fixture.EmptyInstance("c1")); err != nil {
			t.Fatal(err)
		}
		var copies sync.WaitGroup
		for n := range 6 {
			copies.Go(func() {
				if err := m1.Run(c.Context(), "POST", "/1.0/instances", copyOf(fmt.Sprint("copy", n))); err != nil {
					t.Error(err)
				}
			})
		}
		c.Settles(5*time.Second, "four copies run at once", func() error { return fixture.CheckEqual(running.Load(), 4) })
		close(resume)
		copies.Wait()
	})
}
