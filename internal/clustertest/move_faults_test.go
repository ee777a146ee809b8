//go:build !race

// This matrix takes minutes under the race detector; the tests in move_test.go run with it.

package clustertest_test

import (
	"errors"
	"strings"
	"sync"
	"testing"
	"time"

	"incusd/api"
	"incusd/internal/clustertest"
	"incusd/internal/workload/moves"
)

var movePoints = []string{
	moves.PointRecorded, moves.PointPrecopied, moves.PointStopped, moves.PointReceived, moves.PointSent, moves.PointPrepared,
	moves.PointSwitched, moves.PointStarted, moves.PointFailed, moves.PointEnded, moves.PointCleaned,
}

// TestMoveSurvivesAFaultAtEachStep fails the source, the target or the leader at each failpoint. Each move also shows that the
// one before has left nothing in its way.
func TestMoveSurvivesAFaultAtEachStep(t *testing.T) {
	for _, name := range []string{"source kill", "source reboot", "source partition", "target kill", "target reboot", "target partition", "leader kill", "leader partition"} {
		role, fault, _ := strings.Cut(name, " ")
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			virtual(t, func(t *testing.T) {
				b := newMoveBed(t)
				if name == "source kill" { // the key must not keep a container down that a move has stopped
					must(t, b.owner().Do(b.Context(), "PATCH", "/1.0/instances/c1", api.InstancePut{Config: api.ConfigMap{"boot.autostart": "false"}}, nil))
				}
				for _, point := range movePoints {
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

func (b *moveBed) failMoveAt(point, role, fault string) {
	source := b.owner()
	target := serverOf(b.Cluster, b.others(source)[1])
	victim := map[string]*clustertest.Server{"source": source, "target": target, "leader": b.Leader()}[role]
	if point == moves.PointFailed {
		defer failNextStart(row(source, "c1").ID, target)()
	}
	held, done := b.moveUntil(point, source, target.Host)
	if fault == "partition" {
		b.Net.Isolate(victim.Host, b.others(victim)...)
		held.release <- nil
	} else {
		b.kill(victim, held)
	}
	if fault == "reboot" { // and the member first comes up alone, with a replica that may lack the move
		victim.Containers.PowerCut()
		b.Net.Isolate(victim.Host, b.others(victim)...)
		victim.MustStart()
	}
	// Virtual time: an offline start is due after a reboot, and a partition outlasts the timeouts of the move.
	time.Sleep(map[string]time.Duration{"kill": time.Second, "reboot": 20 * time.Second, "partition": 35 * time.Second}[fault])
	if b.Net.Heal(); fault == "kill" {
		victim.MustStart()
	}
	<-done
}

// failNextStart fails the next start of an instance on any of the servers.
func failNextStart(instance string, servers ...*clustertest.Server) (undo func()) {
	var once sync.Once
	for _, s := range servers {
		s.Containers.FailOn(func(action, id string) (err error) {
			if action == "start" && id == instance {
				once.Do(func() { err = errors.New("no such kernel feature") })
			}
			return err
		})
	}
	return func() {
		for _, s := range servers {
			s.Containers.FailOn(nil)
		}
	}
}
