//go:build !race

// This matrix takes minutes under the race detector; the tests in evacuation_test.go run with it.

package moves_test

import (
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"incusd/api"
	"incusd/internal/clustertest/fixture"
	"incusd/internal/state"
	"incusd/internal/workload/evacuation"
	"incusd/internal/workload/moves"
)

// TestMaintenanceSurvivesAFaultAtEachStep fails the member, its peer or the leader at each step of an evacuation, and of the
// restoration that follows. Two containers move at the same time, and one stays.
//
//test:long
func TestMaintenanceSurvivesAFaultAtEachStep(t *testing.T) {
	points := slices.Concat([]string{evacuation.PointBegun}, movePoints, []string{evacuation.PointDrained})
	for _, name := range []string{
		"member kill", "member reboot", "member partition", "peer kill", "peer reboot", "peer partition", "leader kill", "leader partition",
	} {
		role, fault, _ := strings.Cut(name, " ")
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			fixture.Virtual(t, func(t *testing.T) {
				c := newEvacuationCluster(t, nil)
				c.launch("c1", "m2")
				c.launch("c2", "m2")
				c.launch("keep", "m2", withKey("cluster.evacuate", "stop"))
				for _, point := range points {
					t.Log(point)
					c.interrupt("evacuate", point, role, fault)
					c.want(c.m2, "evacuated: keep")
					if running := len(c.m1.Containers.Running()) + len(c.m3.Containers.Running()); running != 2 {
						t.Fatalf("%d containers run after the evacuation", running)
					}
					c.interrupt("restore", point, role, fault)
					c.want(c.m2, ": c1* c2* keep*")
					c.requireClean()
				}
			})
		})
	}
}

// interrupt injects a fault into the maintenance of m2, ends the fault, and repeats the request.
func (c *evacuationCluster) interrupt(action, point, role, fault string) {
	c.t.Helper()
	if point == moves.PointFailed {
		defer fixture.FailNextStart(fixture.InstanceRow(c.m1, "c1").ID, c.Servers()...)()
	}
	held := &firstToReach{point, make(chan string, 1), make(chan error, 1)}
	c.hold.Store(held)
	done := make(chan error, 1)
	go func() {
		_, err := c.maintain(c.m1, action, "m2", "")
		done <- err
	}()
	var holder string
	select {
	case holder = <-held.caught:
	case err := <-done:
		c.t.Fatalf("%s has ended before %s: %v", action, point, err)
	}
	victim := c.m2
	if role == "leader" {
		victim = c.Leader()
	} else if role == "peer" && holder != "m2" {
		victim = fixture.ServerNamed(c.Cluster, holder)
	} else if role == "peer" {
		victim = c.m3
	}
	others := slices.DeleteFunc([]string{"m1", "m2", "m3"}, func(host string) bool { return host == victim.Host })
	if fault == "partition" {
		c.Net.Isolate(victim.Host, others...)
		held.release <- nil
	} else {
		release := make(chan struct{})
		go func() {
			<-release
			held.release <- map[bool]error{true: fixture.ErrCrash}[holder == victim.Host]
		}()
		fixture.KillBlocked(c.Cluster, victim, release)
	}
	if fault == "reboot" { // and the member first comes up alone, with a replica that may lack the moves
		victim.Containers.PowerCut()
		c.Net.Isolate(victim.Host, others...)
		victim.MustStart()
	}
	c.Advance(40 * time.Second) // past the timeouts of the move, and until the victim counts as offline
	c.Net.Heal()
	if fault == "kill" {
		victim.MustStart()
	}
	<-done
	c.Eventually("all members are online", func() error {
		if slices.ContainsFunc(c.current().Members(), func(m *state.Member) bool { return m.Offline }) {
			return errors.New("one is offline")
		}
		return victim.Do(c.Context(), "PATCH", "/1.0/profiles/default", api.ProfilePut{}, nil)
	})
	c.mustMaintain(c.m1, action, "m2", "")
}
