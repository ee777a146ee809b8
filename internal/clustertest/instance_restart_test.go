package clustertest_test

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"incusd/api"
	"incusd/internal/clustertest"
	"incusd/internal/state"
	"incusd/internal/workload/instances"
)

// has fails unless the diary has an entry since it was last read.
func (d *actionLog) has(entry string) error {
	if !slices.Contains(d.read(), entry) {
		return fmt.Errorf("no %q", entry)
	}
	return nil
}

// forceDelete sends the requests of incus delete --force.
func forceDelete(c *clustertest.Cluster, s *clustertest.Server, name string) error {
	var i api.Instance
	err := s.Do(c.Context(), "GET", "/1.0/instances/"+name, nil, &i)
	if err == nil && i.StatusCode != api.Stopped {
		err = s.Run(c.Context(), "PUT", "/1.0/instances/"+name+"/state", api.InstanceStatePut{Action: "stop", Force: true})
	}
	if err != nil {
		return err
	}
	return s.Run(c.Context(), "DELETE", "/1.0/instances/"+name, nil)
}

func TestFirstRequestAfterACrashSucceeds(t *testing.T) {
	for point, survives := range map[string]bool{
		instances.PointCreateRecorded: false, instances.PointVolumeCreated: false, instances.PointCreated: true,
		instances.PointStartRecorded: true, instances.PointStarted: true, instances.PointStopped: true,
		instances.PointDeleteRecorded: false, instances.PointVolumeDeleted: false,
	} {
		for _, request := range []string{"start", "delete"} {
			t.Run(point+"/"+request, func(t *testing.T) {
				t.Parallel()
				virtual(t, func(t *testing.T) {
					trap := newTrap(point)
					c := withContainers(t, 1, trapOn("m1", trap))
					s := c.Servers()[0]
					go func() {
						if s.Run(c.Context(), "POST", "/1.0/instances", emptyInstance("c1")) == nil {
							_ = forceDelete(c, s, "c1")
						}
					}()
					<-trap.caught
					killHeld(c, s, trap.release)
					// The request arrives while the daemon's own start, if there is one, is still in progress.
					s.Containers.FailOn(func(string, string) error {
						time.Sleep(5 * time.Second)
						return nil
					})
					s.MustStart()
					time.Sleep(time.Second)

					err, want := error(nil), 0
					if request == "delete" {
						err = forceDelete(c, s, "c1")
					} else if err = s.Run(c.Context(), "PUT", "/1.0/instances/c1/state", api.InstanceStatePut{Action: "start"}); survives {
						want = 1
					}
					if survives && err != nil || !survives && !errors.Is(err, api.NotFound) {
						t.Errorf("%s: %v", request, err)
					}
					c.Eventually("the host has what the rows say", func() error { return checkHostsMatchRows(c) })
					if volumes, running := s.Containers.Roots(), s.Containers.Running(); len(volumes) != want || len(running) != want {
						t.Errorf("volumes %v, running %v; want %d of each", volumes, running, want)
					}
				})
			})
		}
	}
}

func TestFailedStartRollsTheDesiredStateBack(t *testing.T) {
	virtual(t, func(t *testing.T) {
		c := withContainers(t, 1, unprepared)
		d := newActionLog(c.Servers()[0])
		d.create(c, "c1", false, nil)
		d.setFailure("start c1", true)
		if err := d.power(c, "c1", api.InstanceStatePut{Action: "start"}); err == nil {
			t.Fatal("it has started")
		}
		d.setFailure("start c1", false)
		time.Sleep(time.Minute)
		if err := errors.Join(runs(d.s), checkHostsMatchRows(c)); err != nil {
			t.Error(err)
		}
	})
}

func TestDeleteProtectionHoldsDuringAnAutostart(t *testing.T) {
	virtual(t, func(t *testing.T) {
		c := withContainers(t, 1, unprepared)
		s := c.Servers()[0]
		newActionLog(s).create(c, "c1", true, api.ConfigMap{"security.protection.delete": "true"})
		s.Kill()
		s.Containers.PowerCut()
		s.Containers.FailOn(func(string, string) error {
			time.Sleep(5 * time.Second)
			return nil
		})
		s.MustStart()
		time.Sleep(time.Second)
		if err := s.Run(c.Context(), "DELETE", "/1.0/instances/c1", nil); err == nil || !strings.Contains(err.Error(), "delete protection") {
			t.Errorf("delete: %v", err)
		}
		if err := runs(s, "c1"); err != nil {
			t.Error(err)
		}
	})
}

func TestForcedStopSupersedesAnEvacuationsShutdown(t *testing.T) {
	virtual(t, func(t *testing.T) {
		c := withContainers(t, 2, unprepared)
		m1, d := c.Servers()[0], newActionLog(c.Servers()[1])
		if err := m1.Run(c.Context(), "POST", "/1.0/instances?target=m2", emptyInstance("c1")); err != nil {
			t.Fatal(err)
		}
		d.setFailure("stop c1", true)
		evacuated := make(chan error)
		go func() {
			evacuated <- m1.Run(c.Context(), "POST", "/1.0/cluster/members/m2/state", api.ClusterMemberStatePost{Action: "evacuate"})
		}()
		c.Eventually("the shutdown has begun", func() error { return d.has("stop c1") })
		begun := time.Now()
		if err := d.power(c, "c1", api.InstanceStatePut{Action: "stop", Force: true}); err != nil || time.Since(begun) > time.Second {
			t.Errorf("after %s: %v", time.Since(begun), err)
		}
		if err := errors.Join(<-evacuated, runs(d.s)); err != nil {
			t.Error(err)
		}
	})
}

func TestSwitchThatArrivesDuringTheCleanupOfARebuildIsRefused(t *testing.T) {
	virtual(t, func(t *testing.T) {
		trap := newTrap(instances.PointVolumeCreated)
		trap.armed.Store(false)
		c := withContainers(t, 1, trapOn("m1", trap))
		s := c.Servers()[0]
		newActionLog(s).create(c, "c1", false, nil)
		trap.armed.Store(true)
		failed := make(chan error)
		go func() {
			failed <- s.Run(c.Context(), "POST", "/1.0/instances/c1/rebuild", api.InstanceRebuildPost{Source: api.InstanceSource{Type: "none"}})
		}()
		<-trap.caught
		i, _ := s.View().InstanceNamed("default", "c1")
		late := make(chan error, 1)
		s.Containers.FailOn(func(action, volume string) error {
			if action == "delete" {
				late <- s.Propose(c.Context(), state.KindInstanceRebuild, state.InstanceRebuild{ID: i.ID, Spare: volume, Switch: true})
			}
			return nil
		})
		close(trap.release)
		if err := <-failed; err == nil {
			t.Error("the rebuild has succeeded")
		}
		if err := <-late; !errors.Is(err, api.Conflict) {
			t.Errorf("the late switch: %v", err)
		}
		if err := checkHostsMatchRows(c); err != nil {
			t.Error(err)
		}
	})
}
