//go:build !race

// This matrix takes minutes under the race detector; the tests in move_test.go run with it.

package clustertest_test

import (
	"strings"
	"testing"

	"incusd/api"
	"incusd/internal/moves"
)

// TestMoveSurvivesAFaultAtEachStep fails the source, the target or the leader at each failpoint. Each move also shows that the
// one before has left nothing in its way.
func TestMoveSurvivesAFaultAtEachStep(t *testing.T) {
	points := []string{
		moves.PointRecorded, moves.PointPrecopied, moves.PointStopped, moves.PointReceived, moves.PointSent, moves.PointPrepared,
		moves.PointSwitched, moves.PointStarted, moves.PointFailed, moves.PointEnded, moves.PointCleaned,
	}
	for _, name := range []string{"source kill", "source reboot", "source partition", "target kill", "target reboot", "target partition", "leader kill", "leader partition"} {
		role, fault, _ := strings.Cut(name, " ")
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			virtual(t, func(t *testing.T) {
				b := newMoveBed(t)
				if name == "source kill" { // the key must not keep a container down that a move has stopped
					must(t, b.owner().Do(b.Context(), "PATCH", "/1.0/instances/c1", api.InstancePut{Config: api.ConfigMap{"boot.autostart": "false"}}, nil))
				}
				for _, point := range points {
					b.failMoveAt(point, role, fault)
					b.requireSettled("the fault at " + point + " is repaired")
					if b.requireRunsOn(b.owner().Host); t.Failed() {
						t.Fatalf("after the fault at %s", point)
					}
				}
				last := b.others(b.owner())[0]
				must(t, b.move(b.owner(), last, api.InstancePost{}))
				b.requireRunsOn(last)
			})
		})
	}
}
