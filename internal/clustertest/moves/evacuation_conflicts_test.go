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
		b := newEvacuationCluster(t, nil)
		for n := range 7 {
			b.launch(fmt.Sprint("c", n), "m2") // of 512 KiB
		}
		b.m1.Hardware.SetFree(600<<10, 0)
		b.m3.Hardware.SetFree(1100<<10, 0)
		time.Sleep(time.Minute) // virtual: the measurements of the launches expire
		b.mustMaintain(b.m1, "evacuate", "m2", "")
		if one, three := b.m1.Containers.Running(), b.m3.Containers.Running(); len(one) != 1 || len(three) != 2 {
			t.Errorf("m1 runs %d containers, and m3 %d", len(one), len(three))
		}
	})
}

func TestEvacuationPlacesEachInstanceJustBeforeItsMove(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		b := newEvacuationCluster(t, nil)
		for _, name := range []string{"a1", "a2", "a3", "a4"} {
			b.launch(name, "m2", withKey("boot.host_shutdown_timeout", "10"))
		}
		b.launch("db1", "m2", withKey(state.PlacementGroupKey, "db"), withKey("boot.host_shutdown_timeout", "1"))
		var plan []api.ClusterEvacuationStep
		fixture.Must(t, b.m1.Do(b.Context(), "GET", "/internal/cluster/members/m2/evacuation", nil, &plan))
		ignoreShutdowns(b.m2)
		var launch sync.WaitGroup
		launch.Go(func() {
			time.Sleep(5 * time.Second) // virtual: the first four are halting
			b.launch("db2", plan[4].Target, withKey(state.PlacementGroupKey, "db"))
		})
		b.mustMaintain(b.m1, "evacuate", "m2", "")
		if launch.Wait(); fixture.InstanceRow(b.Leader(), "db1").MemberID == fixture.InstanceRow(b.Leader(), "db2").MemberID {
			t.Error("the instances of the group share a member")
		}
	})
}

func TestEvacuationWaitsForATargetThatRestarts(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		b := newEvacuationCluster(t, nil)
		b.launch("c1", "m2")
		b.m1.Hardware.SetFree(1<<10, 0)
		for _, stop := range []func(){b.m3.Stop, b.m3.Kill} {
			stop()
			var restart sync.WaitGroup
			restart.Go(func() { time.Sleep(5 * time.Second); b.m3.MustStart() })
			b.mustMaintain(b.m1, "evacuate", "m2", "")
			restart.Wait()
			b.want(b.m3, ": c1*")
			b.mustMaintain(b.m1, "restore", "m2", "")
		}
	})
}

func TestRepeatedEvacuationWithForceStopKillsSlowContainers(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		b := newEvacuationCluster(t, nil)
		b.launch("c1", "m2", withKey("boot.host_shutdown_timeout", "3600"), withKey("cluster.evacuate", "force-stop"))
		ignoreShutdowns(b.m2)
		var first sync.WaitGroup
		defer first.Wait()
		first.Go(func() { _, _ = b.maintain(b.m1, "evacuate", "m2", "stateful-stop") })
		time.Sleep(time.Minute)        // virtual
		b.want(b.m2, "evacuated: c1*") // the action overrides the key
		b.mustMaintain(b.m1, "evacuate", "m2", "force-stop")
		b.want(b.m2, "evacuated: c1")
	})
}

func TestSkippingARestorationEndsItsMoves(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		b := newEvacuationCluster(t, nil)
		for n := range 6 {
			b.launch(fmt.Sprint("c", n), "m2")
		}
		b.mustMaintain(b.m1, "evacuate", "m2", "")
		ignoreShutdowns(b.m1)
		ignoreShutdowns(b.m3)
		done := make(chan error)
		go func() { _, err := b.maintain(b.m1, "restore", "m2", ""); done <- err }()
		time.Sleep(5 * time.Second) // virtual: the first four are halting
		b.mustMaintain(b.m1, "restore", "m2", "skip")
		if err := <-done; err == nil || !strings.Contains(err.Error(), "A later request") {
			t.Errorf("the first restoration has returned %v", err)
		}
		b.want(b.m2, ": c0* c1* c2* c3*")
	})
}

func TestInstanceThatAnEvacuationHasStoppedMovesWithTheLiveFlag(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		b := newEvacuationCluster(t, nil)
		b.launch("c1", "m2")
		post := api.InstancePost{Migration: true, Live: true} // the default of Incus's client
		if err := b.m1.Run(b.Context(), "POST", "/1.0/instances/c1?target=m3", post); err == nil || !strings.Contains(err.Error(), "live container migration") {
			t.Errorf("the move of the running container has returned %v", err)
		}
		b.mustMaintain(b.m1, "evacuate", "m2", "stop")
		fixture.Must(t, b.m1.Run(b.Context(), "POST", "/1.0/instances/c1?target=m3", post))
		b.want(b.m3, ": c1*")
	})
}

func TestShutdownStopsTheRemainingContainersInTimeAndInOrder(t *testing.T) {
	for name, slowMove := range map[string]bool{"nothing moves": false, "a move hangs": true} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			fixture.Virtual(t, func(t *testing.T) {
				b := newEvacuationCluster(t, nil)
				b.launch("app", "m2", withKey("cluster.evacuate", "stop"), withKey("boot.stop.priority", "2"))
				b.launch("db", "m2", withKey("cluster.evacuate", "stop"), withKey("boot.stop.priority", "1"))
				if slowMove {
					b.launch("slow", "m2", withKey("boot.host_shutdown_timeout", "900"))
				}
				fixture.Must(t, b.m2.Do(b.Context(), "PATCH", "/1.0", api.ServerPut{Config: api.ConfigMap{"core.shutdown_action": "evacuate"}}, nil))
				app, db := fixture.InstanceRow(b.m2, "app").ID, fixture.InstanceRow(b.m2, "db").ID
				b.m2.Containers.FailOn(func(action, id string) error {
					switch {
					case action != "stop":
					case id == app:
						time.Sleep(time.Second) // virtual
					case id != db:
						return errors.New("ignored")
					case slices.Contains(b.m2.Containers.Running(), app):
						t.Error("db stops before app")
					}
					return nil
				})
				go func() { _ = b.m2.Do(b.Context(), "PUT", "/internal/shutdown", nil, nil) }()
				time.Sleep(6 * time.Minute) // virtual
				if running := b.m2.Containers.Running(); slices.Contains(running, app) || slices.Contains(running, db) {
					t.Errorf("%d containers still run", len(running))
				}
				b.m2.Containers.PowerCut()
				_, err := b.m2.WaitForEnd(b.Context())
				fixture.Must(t, err)
				b.m2.MustStart()
			})
		})
	}
}

func TestEvacuationRepeatsTheMoveOfAGuestThatReboots(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		b := newEvacuationCluster(t, nil)
		b.launch("c1", "m2")
		b.m1.Hardware.SetFree(1<<10, 0)
		held := &firstToReach{moves.PointRecorded, make(chan string, 1), make(chan error, 1)}
		b.hold.Store(held)
		go func() {
			<-held.caught
			time.Sleep(2 * time.Minute) // virtual: a long copy
			b.m2.Containers.Halt(fixture.InstanceRow(b.m2, "c1").ID, true)
			time.Sleep(time.Second) // virtual
			held.release <- nil
		}()
		b.mustMaintain(b.m1, "evacuate", "m2", "")
		b.want(b.m3, ": c1*")
	})
}

func TestSupersededEvacuationLeavesARestoredMemberInService(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		b := newEvacuationCluster(t, nil)
		b.launch("c1", "m2")
		held, done := &firstToReach{moves.PointStarted, make(chan string, 1), make(chan error, 1)}, make(chan error)
		b.hold.Store(held)
		go func() { _, err := b.maintain(b.m1, "evacuate", "m2", ""); done <- err }()
		<-held.caught
		b.mustMaintain(b.m1, "evacuate", "m2", "stop")
		b.mustMaintain(b.m1, "restore", "m2", "skip")
		held.release <- nil
		if err := <-done; err == nil {
			t.Error("the first evacuation has succeeded")
		}
		b.want(b.m2, ":")
	})
}

func TestTwoEqualEvacuationsBothSucceed(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		b := newEvacuationCluster(t, nil)
		b.launch("c1", "m2")
		held, done := &firstToReach{moves.PointStarted, make(chan string, 1), make(chan error, 1)}, make(chan error)
		b.hold.Store(held)
		go func() { _, err := b.maintain(b.m1, "evacuate", "m2", ""); done <- err }()
		<-held.caught
		b.mustMaintain(b.m1, "evacuate", "m2", "")
		held.release <- nil
		fixture.Must(t, <-done)
	})
}

func TestRestorationIgnoresAnInstanceThatIsBeingDeleted(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		b := newEvacuationCluster(t, nil)
		b.launch("c1", "m2")
		b.launch("gone", "m2", func(post *api.InstancesPost) { post.Start = false })
		b.mustMaintain(b.m1, "evacuate", "m2", "")
		held, done := &firstToReach{instances.PointDeleteRecorded, make(chan string, 1), make(chan error, 1)}, make(chan error)
		b.hold.Store(held)
		go func() { done <- b.m1.Run(b.Context(), "DELETE", "/1.0/instances/gone", nil) }()
		<-held.caught
		b.mustMaintain(b.m1, "restore", "m2", "")
		b.want(b.m2, ": c1*")
		held.release <- nil
		fixture.Must(t, <-done)
	})
}
