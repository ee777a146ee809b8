//go:build !race

// This matrix takes minutes under the race detector; the tests in move_test.go run with it.

package moves_test

import (
	"strings"
	"testing"

	"incusd/api"
	"incusd/internal/clustertest/fixture"
	"incusd/internal/workload/moves"
)

var movePoints = []string{
	moves.PointRecorded, moves.PointPrecopied, moves.PointStopped, moves.PointReceived, moves.PointSent, moves.PointPrepared,
	moves.PointSwitched, moves.PointStarted, moves.PointFailed, moves.PointEnded, moves.PointCleaned,
}

// TestMoveSurvivesAFaultAtEachStep fails the source, the target or the leader at each failpoint. Each move also shows that the
// one before has left nothing in its way.
//
//test:long
func TestMoveSurvivesAFaultAtEachStep(t *testing.T) {
	for _, name := range []string{
		"source kill",
		"source reboot",
		"source partition",
		"target kill",
		"target reboot",
		"target partition",
		"leader kill",
		"leader partition",
	} {
		role, fault, _ := strings.Cut(name, " ")
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			fixture.Virtual(t, func(t *testing.T) {
				c := fixture.NewMoveCluster(t)
				if name == "source kill" { // the key must not keep a container down that a move has stopped
					patch := api.InstancePut{Config: api.ConfigMap{"boot.autostart": "false"}}
					fixture.Must(t, c.Owner().Do(c.Context(), "PATCH", "/1.0/instances/c1", patch, nil))
				}
				for _, point := range movePoints {
					c.FailMoveAt(point, role, fault)
					c.RequireSettled("the fault at " + point + " is repaired")
					c.RequireRunsOn(c.Owner().Host)
					if t.Failed() {
						t.Fatalf("after the fault at %s", point)
					}
				}
				last := c.Others(c.Owner())[0]
				fixture.Must(t, c.Move(c.Owner(), last, api.InstancePost{}))
				c.RequireRunsOn(last)
			})
		})
	}
}
