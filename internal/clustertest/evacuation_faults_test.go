//go:build !race

// This matrix takes minutes under the race detector; the tests in evacuation_test.go run with it.

package clustertest_test

import (
	"slices"
	"strings"
	"testing"

	"incusd/internal/moves"
)

// TestMaintenanceSurvivesAFaultAtEachStep fails the member, its peer or the leader at each step of a move, in turn
// during an evacuation and during the restoration that follows.
func TestMaintenanceSurvivesAFaultAtEachStep(t *testing.T) {
	points := []string{moves.PointRecorded, moves.PointStopped, moves.PointReceived, moves.PointSwitched, moves.PointStarted, moves.PointEnded}
	for _, name := range []string{"member kill", "member partition", "peer kill", "peer partition", "leader kill", "leader partition"} {
		role, fault, _ := strings.Cut(name, " ")
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			virtual(t, func(t *testing.T) {
				b := newEvacuationBed(t, nil)
				b.launch("c1", "m2")
				b.launch("c2", "m2")
				for pair := range slices.Chunk(points, 2) {
					if t.Log(pair); fault == "partition" {
						pair = []string{pair[1], pair[0]}
					}
					b.interrupt("evacuate", pair[0], role, fault)
					b.want(b.m2, "evacuated:")
					b.interrupt("restore", pair[1], role, fault)
					b.want(b.m2, ": c1* c2*")
					b.requireClean()
				}
			})
		})
	}
}
