//go:build !race

// Each timer of a synctest bubble leaves something on the stack that the race detector keeps of the
// bubble's own goroutine. After some hundred thousand the process dies in the detector itself.

package histories

import (
	"fmt"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"incusd/internal/clustertest"
	"incusd/internal/raftstore"
)

// TestHistoriesOfDaemonsInOneProcess plays some short runs, each under faults that follow
// from its seed: the same ones by default, new ones by make histories. The seed repeats the faults and what the clients want; how the machine's
// cores share the work differs each time.
//
//	HISTORIES_SEED=7 HISTORIES_RUNS=1 go test ./test/histories -run InOneProcess -v
func TestHistoriesOfDaemonsInOneProcess(t *testing.T) {
	seed, runs := number(t, "HISTORIES_SEED", 1), number(t, "HISTORIES_RUNS", 4)
	for n := range runs {
		seed := seed + n
		t.Run(fmt.Sprintf("seed=%d", seed), func(t *testing.T) {
			var h *history
			var s *storm
			synctest.Test(t, func(t *testing.T) { h, s = play(t, seed) })
			h.check(t)
			if t.Failed() {
				t.Logf("the faults:\n%s", s.log)
			}
		})
	}
}

// TestHistoryWithASlowStateMachine pauses the leader in each entry, after the entry has become visible and before the
// applied index advances. If the applied index served as the read index, reads on followers would go backwards.
func TestHistoryWithASlowStateMachine(t *testing.T) {
	var h *history
	synctest.Test(t, func(t *testing.T) {
		var slow atomic.Bool
		c := &clustertest.Cluster{T: t, Net: clustertest.NewNetwork()}
		leader := c.AddServer(clustertest.OnFailpoint(func(point string) error {
			if point == raftstore.PointPublished && slow.Load() {
				time.Sleep(60 * time.Millisecond)
			}
			return nil
		}))
		leader.MustBootstrap()
		for range 2 {
			c.AddServer().MustJoin(leader)
		}
		w := newWorkload(c.Context(), t, 1, adminOf(leader), targetsOf(c), dialer(c, outside))
		slow.Store(true)
		stop := w.start()
		time.Sleep(5 * time.Second) // the length of the history
		stop()
		slow.Store(false)
		c.RequireConverged()
		for _, s := range c.Servers() {
			s.Stop()
		}
		h = w.h
	})
	h.check(t)
}
