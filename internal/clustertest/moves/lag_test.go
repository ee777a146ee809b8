package moves_test

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"incusd/internal/clustertest/fixture"
	"incusd/internal/state"
	"incusd/internal/workload/evacuation"
)

func TestFailedEvacuationReturnsALaggingMemberToService(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c := newEvacuationCluster(t, nil)
		c.launch("c1", "m2")
		c.m2.Lag(fixture.Lag)
		held := &firstToReach{point: evacuation.PointBegun, caught: make(chan string, 1), release: make(chan error, 1)}
		held.release <- errors.New("the first step fails")
		c.hold.Store(held)
		if _, err := c.maintain(c.m2, "evacuate", "m2", ""); err == nil {
			t.Fatal("the evacuation has succeeded")
		}
		c.want(c.m2, ": c1*")
		c.mustMaintain(c.m2, "evacuate", "m2", "")
		c.want(c.m2, "evacuated:")
	})
}

func TestEvacuationOfAMemberThatIsFarBehindResumesWhenItHasCaughtUp(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c := newEvacuationCluster(t, nil)
		c.launch("c1", "m2")
		c.Advance(time.Second) // the audit entries of the launch are written
		c.m2.Lag(time.Hour)
		if _, err := c.maintain(c.m2, "evacuate", "m2", ""); err == nil || !strings.Contains(err.Error(), "has recorded a change") {
			t.Fatalf("the evacuation has returned %v", err)
		}
		c.m2.Lag(0)
		c.Eventually("the member is evacuated", func() error {
			if m, _ := c.m1.View().MemberByName("m2"); m.Maintenance != state.MaintenanceEvacuated {
				return fmt.Errorf("it is %q", m.Maintenance)
			}
			return nil
		})
		c.want(c.m2, "evacuated:")
	})
}
