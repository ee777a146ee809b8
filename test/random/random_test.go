package random

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
)

// stepsPerSeed is the number of operations that a seed draws.
const stepsPerSeed = 40

// seeds parses RANDOM_SEEDS, a list such as "7,100-199".
func seeds(t *testing.T) (all []uint64) {
	list := os.Getenv("RANDOM_SEEDS")
	if list == "" {
		list = "19,20,24"
	}
	for part := range strings.SplitSeq(list, ",") {
		from, to, isRange := strings.Cut(part, "-")
		if !isRange {
			to = from
		}
		first, err1 := strconv.ParseUint(from, 10, 63)
		last, err2 := strconv.ParseUint(to, 10, 63)
		if err1 != nil || err2 != nil || last < first {
			t.Fatalf("RANDOM_SEEDS: %q is not a number or a range such as 1-200", part)
		}
		for seed := first; seed <= last; seed++ {
			all = append(all, seed)
		}
	}
	return all
}

func TestMarkersSurvive(t *testing.T) {
	var mu sync.Mutex
	total := map[string]int{}
	t.Cleanup(func() {
		for _, name := range slices.Sorted(maps.Keys(total)) {
			t.Logf("%6d %s", total[name], name)
		}
	})
	for _, seed := range seeds(t) {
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
	w.repair()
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
