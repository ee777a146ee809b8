package random

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"
	"testing/synctest"

	"incusd/internal/base/collect"
	"incusd/internal/clustertest"
	"incusd/internal/testenv/seeds"
)

// stepsPerSeed is the number of operations that a seed draws.
const stepsPerSeed = 40

//test:long
func TestMarkersSurvive(t *testing.T) {
	var mu sync.Mutex
	total := map[string]int{}
	t.Cleanup(func() {
		for _, name := range slices.Sorted(maps.Keys(total)) {
			t.Logf("%6d %s", total[name], name)
		}
	})
	for _, seed := range seeds.FromEnv(t, "RANDOM_SEEDS", "19,20,24") {
		t.Run(fmt.Sprint("seed=", seed), func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				w := newWorld(t)
				w.play(seed)
				mu.Lock()
				defer mu.Unlock()
				for name, n := range w.counts {
					total[name] += n
				}
			})
		})
	}
}

// play runs the operations of a seed. Their sequence depends on nothing else. Each has its own random source for its
// arguments, so a request whose outcome depends on a race does not shift the later choices.
func (w *world) play(seed uint64) {
	sequence := rand.New(rand.NewPCG(seed, 0))
	w.rand, w.crashesInRepairs = rand.New(rand.NewPCG(seed, 1)), true
	w.populate(1 + sequence.IntN(4))
	for step := range uint64(stepsPerSeed) {
		w.rand = rand.New(rand.NewPCG(seed, 2+step))
		w.perform(draw(sequence, operations()))
	}
	w.repair() // a disaster needs an administrator, unlike the faults of other tests
	w.cluster.RequireLive(collect.Map(w.nodes, func(n *node) *clustertest.Server { return n.server })...)
}

// populate forms a cluster with data on each member, and takes the first backup.
func (w *world) populate(size int) {
	w.bootstrap(w.newNode())
	for range size - 1 {
		w.join()
	}
	for _, n := range w.nodes {
		w.launchOn(n)
		w.createVolumeOn(n)
	}
	w.backUp()
}

func (w *world) perform(op operation) {
	w.logf("%s", op.name)
	if op.run(w) {
		w.counts[op.name]++
	} else {
		w.logf("  not applicable")
	}
	if w.t.Failed() {
		w.t.FailNow()
	}
}

func draw(r *rand.Rand, table []operation) operation {
	var weighted []operation
	for _, op := range table {
		weighted = append(weighted, slices.Repeat([]operation{op}, op.weight)...)
	}
	return weighted[r.IntN(len(weighted))]
}
