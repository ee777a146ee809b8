package moves_test

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"incusd/api"
	"incusd/internal/clustertest"
	"incusd/internal/clustertest/fixture"
	"incusd/internal/state"
	"incusd/internal/testenv/poll"
	"incusd/internal/workload/instances"
	"incusd/internal/workload/moves"
)

// ignoreShutdowns makes the containers of a server run until they are killed.
func ignoreShutdowns(s *clustertest.Server) {
	s.Containers.FailOn(func(action, _ string) error { return map[string]error{"stop": errors.New("ignored")}[action] })
}

// A container that has just started uses little of its memory, so that the target seems to have room for more.
func TestEvacuationDoesNotOverfillItsTargets(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c := newEvacuationCluster(t, nil)
		for n := range 7 {
			c.launch(fmt.Sprint("c", n), "m2") // of 512 KiB
		}
		c.m1.Hardware.SetFree(600<<10, 0)
		c.m3.Hardware.SetFree(1100<<10, 0)
		c.Advance(time.Minute) // the measurements of the launches expire
		c.mustMaintain(c.m1, "evacuate", "m2", "")
		if one, three := c.m1.Containers.Running(), c.m3.Containers.Running(); len(one) != 1 || len(three) != 2 {
			t.Errorf("m1 runs %d containers, and m3 %d", len(one), len(three))
		}
	})
}

func TestEvacuationPlacesEachInstanceJustBeforeItsMove(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c := newEvacuationCluster(t, nil)
		for _, name := range []string{"a1", "a2", "a3", "a4"} {
			c.launch(name, "m2", withKey("boot.host_shutdown_timeout", "10"))
		}
		c.launch("db1", "m2", withKey(state.PlacementGroupKey, "db"), withKey("boot.host_shutdown_timeout", "1"))
		var plan []api.ClusterEvacuationStep
		fixture.Must(t, c.m1.Do(c.Context(), "GET", "/internal/cluster/members/m2/evacuation", nil, &plan))
		ignoreShutdowns(c.m2)
		var launch sync.WaitGroup
		launch.Go(func() {
			c.Advance(5 * time.Second) // the first four are halting
			c.launch("db2", plan[4].Target, withKey(state.PlacementGroupKey, "db"))
		})
		c.mustMaintain(c.m1, "evacuate", "m2", "")
		launch.Wait()
		if fixture.InstanceRow(c.Leader(), "db1").MemberID == fixture.InstanceRow(c.Leader(), "db2").MemberID {
			t.Error("the instances of the group share a member")
		}
	})
}

func TestEvacuationWaitsForATargetThatRestarts(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c := newEvacuationCluster(t, nil)
		c.launch("c1", "m2")
		c.m1.Hardware.SetFree(1<<10, 0)
		for _, stop := range []func(){c.m3.Stop, c.m3.Kill} {
			stop()
			var restart sync.WaitGroup
			restart.Go(func() { c.Advance(5 * time.Second); c.m3.MustStart() })
			c.mustMaintain(c.m1, "evacuate", "m2", "")
			restart.Wait()
			c.want(c.m3, ": c1*")
			c.mustMaintain(c.m1, "restore", "m2", "")
		}
	})
}

func TestRepeatedEvacuationWithForceStopKillsSlowContainers(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c := newEvacuationCluster(t, nil)
		c.launch("c1", "m2", withKey("boot.host_shutdown_timeout", "3600"), withKey("cluster.evacuate", "force-stop"))
		ignoreShutdowns(c.m2)
		var first sync.WaitGroup
		defer first.Wait()
		first.Go(func() { _, _ = c.maintain(c.m1, "evacuate", "m2", "stateful-stop") })
		c.Advance(time.Minute)         // a forced stop would have ended long ago
		c.want(c.m2, "evacuated: c1*") // the action overrides the key
		c.mustMaintain(c.m1, "evacuate", "m2", "force-stop")
		c.want(c.m2, "evacuated: c1")
	})
}

func TestSkippingARestorationEndsItsMoves(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c := newEvacuationCluster(t, nil)
		for n := range 6 {
			c.launch(fmt.Sprint("c", n), "m2")
		}
		c.mustMaintain(c.m1, "evacuate", "m2", "")
		fixture.SlowShutdowns(c.m1, 30*time.Second)
		fixture.SlowShutdowns(c.m3, 30*time.Second)
		done := make(chan error)
		go func() { _, err := c.maintain(c.m1, "restore", "m2", ""); done <- err }()
		c.Advance(5 * time.Second) // the first four are halting
		c.mustMaintain(c.m1, "restore", "m2", "skip")
		if err := <-done; err == nil || !strings.Contains(err.Error(), "A later request") {
			t.Errorf("the first restoration has returned %v", err)
		}
		c.want(c.m2, ": c0* c1* c2* c3*")
	})
}

func TestInstanceThatAnEvacuationHasStoppedMovesWithTheLiveFlag(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c := newEvacuationCluster(t, nil)
		c.launch("c1", "m2")
		post := api.InstancePost{Migration: true, Live: true} // the default of Incus's client
		if err := c.m1.Run(c.Context(), "POST", "/1.0/instances/c1?target=m3", post); err == nil ||
			!strings.Contains(err.Error(), "live container migration") {
			t.Errorf("the move of the running container has returned %v", err)
		}
		c.mustMaintain(c.m1, "evacuate", "m2", "stop")
		fixture.Must(t, c.m1.Run(c.Context(), "POST", "/1.0/instances/c1?target=m3", post))
		c.want(c.m3, ": c1*")
	})
}

func TestShutdownStopsTheRemainingContainersInTimeAndInOrder(t *testing.T) {
	for name, slowMove := range map[string]bool{"nothing moves": false, "a move hangs": true} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			fixture.Virtual(t, func(t *testing.T) {
				c := newEvacuationCluster(t, nil)
				c.launch("app", "m2", withKey("cluster.evacuate", "stop"), withKey("boot.stop.priority", "2"))
				c.launch("db", "m2", withKey("cluster.evacuate", "stop"), withKey("boot.stop.priority", "1"))
				if slowMove {
					c.launch("slow", "m2", withKey("boot.host_shutdown_timeout", "900"))
				}
				patch := api.ServerPut{Config: api.ConfigMap{"core.shutdown_action": "evacuate"}}
				fixture.Must(t, c.m2.Do(c.Context(), "PATCH", "/1.0", patch, nil))
				app, db := fixture.InstanceRow(c.m2, "app").ID, fixture.InstanceRow(c.m2, "db").ID
				c.m2.Containers.FailOn(func(action, id string) error {
					switch {
					case action != "stop":
					case id == app:
						time.Sleep(time.Second) // virtual
					case id != db:
						return errors.New("ignored")
					case slices.Contains(c.m2.Containers.Running(), app):
						t.Error("db stops before app")
					}
					return nil
				})
				go func() { _ = c.m2.Do(c.Context(), "PUT", "/internal/shutdown", nil, nil) }()
				c.Settles(6*time.Minute, "app and db stop", poll.True(func() bool {
					running := c.m2.Containers.Running()
					return !slices.Contains(running, app) && !slices.Contains(running, db)
				}))
				c.m2.Containers.PowerCut()
				_, err := c.m2.WaitForEnd(c.Context())
				fixture.Must(t, err)
				c.m2.MustStart()
			})
		})
	}
}

func TestEvacuationRepeatsTheMoveOfAGuestThatReboots(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c := newEvacuationCluster(t, nil)
		c.launch("c1", "m2")
		c.m1.Hardware.SetFree(1<<10, 0)
		held := &firstToReach{moves.PointRecorded, make(chan string, 1), make(chan error, 1)}
		c.hold.Store(held)
		go func() {
			<-held.caught
			c.Advance(2 * time.Minute) // a long copy
			c.m2.Containers.Halt(fixture.InstanceRow(c.m2, "c1").ID, true)
			c.Advance(time.Second) // the daemon notices the reboot
			held.release <- nil
		}()
		c.mustMaintain(c.m1, "evacuate", "m2", "")
		c.want(c.m3, ": c1*")
	})
}

func TestSupersededEvacuationLeavesARestoredMemberInService(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c := newEvacuationCluster(t, nil)
		c.launch("c1", "m2")
		held, done := &firstToReach{moves.PointStarted, make(chan string, 1), make(chan error, 1)}, make(chan error)
		c.hold.Store(held)
		go func() { _, err := c.maintain(c.m1, "evacuate", "m2", ""); done <- err }()
		<-held.caught
		c.mustMaintain(c.m1, "evacuate", "m2", "stop")
		c.mustMaintain(c.m1, "restore", "m2", "skip")
		held.release <- nil
		if err := <-done; err == nil {
			t.Error("the first evacuation has succeeded")
		}
		c.want(c.m2, ":")
	})
}

func TestTwoEqualEvacuationsBothSucceed(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c := newEvacuationCluster(t, nil)
		c.launch("c1", "m2")
		held, done := &firstToReach{moves.PointStarted, make(chan string, 1), make(chan error, 1)}, make(chan error)
		c.hold.Store(held)
		go func() { _, err := c.maintain(c.m1, "evacuate", "m2", ""); done <- err }()
		<-held.caught
		c.mustMaintain(c.m1, "evacuate", "m2", "")
		held.release <- nil
		fixture.Must(t, <-done)
	})
}

func TestRestorationIgnoresAnInstanceThatIsBeingDeleted(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c := newEvacuationCluster(t, nil)
		c.launch("c1", "m2")
		c.launch("gone", "m2", func(post *api.InstancesPost) { post.Start = false })
		c.mustMaintain(c.m1, "evacuate", "m2", "")
		held, done := &firstToReach{instances.PointDeleteRecorded, make(chan string, 1), make(chan error, 1)}, make(chan error)
		c.hold.Store(held)
		go func() { done <- c.m1.Run(c.Context(), "DELETE", "/1.0/instances/gone", nil) }()
		<-held.caught
		c.mustMaintain(c.m1, "restore", "m2", "")
		c.want(c.m2, ": c1*")
		held.release <- nil
		fixture.Must(t, <-done)
	})
}
