package storage

import (
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"sync"
	"testing"
)

// The move continues the replica's chain if the pool has atomic snapshots, and otherwise starts from a copy of its checkpoint.
func TestConformanceMoveToTheHolderRunsBesideReplication(t *testing.T) {
	withPoolPairs(t, func(t *testing.T, m *Manager, b, a Pool) {
		ctx, v := t.Context(), ContainerVolume("1")
		rootfs := sourceTree(t, m, a, v)
		var last uint64
		replicate := func() {
			setVersion(t, m, a, v, fmt.Sprint("after round ", last))
			round, err := transfer(ctx, m, Outgoing{Checkpoint: true, Sources: []Source{{Pool: a, Volume: v, Chain: "chain"}}},
				Incoming{Checkpoint: true, Targets: []Target{{Pool: b, Volume: v, Chain: "chain"}}})
			last = round.Number
			if err := errors.Join(err, m.DeleteCheckpoints(ctx, a, "chain", last), m.DeleteCheckpoints(ctx, b, "chain", last)); err != nil {
				t.Error(err)
			}
		}
		checkpoints := func() []checkpoint {
			all, err := listCheckpoints(ctx, m.drivers[b.Driver], b, "chain")
			must(t, err)
			return all
		}
		replicate()

		retention := new(Retention)
		source, target := Source{Pool: a, Volume: v, Chain: "chain"}, Target{Pool: b, Volume: v, Chain: "chain"}
		if !m.AtomicSnapshots(a) || !m.AtomicSnapshots(b) {
			source.Chain, target.Chain, target.SeedChain = "move", "move", "chain"
		}
		out := Outgoing{Checkpoint: true, Sources: []Source{source}, Verify: &Verification{Existing: true}, Retention: retention}
		in := Incoming{Checkpoint: true, Disposable: true, Targets: []Target{target}, Retention: retention}
		firstRequest := opBegin
		if a.Driver == b.Driver && m.AtomicSnapshots(a) {
			firstRequest = opBaseID
		}
		for _, op := range []string{firstRequest, opCompare} {
			before := last
			alter(t, filepath.Join(rootfs, "big"), 1<<20, op)
			round, err := sendHooked(ctx, m, out, in, op, sync.OnceFunc(func() { replicate(); replicate() }))
			requireSmall(t, round, err)
			others := slices.DeleteFunc(checkpoints(), func(c checkpoint) bool { return c.round() != last })
			if last == before || len(others) != 1 || target.Chain == "chain" && round.Number >= last {
				t.Fatalf("at %s the move has round %d, and the replica round %d of %v", op, round.Number, last, checkpoints())
			}
		}

		out.Checkpoint, in.Checkpoint, out.Idle = false, false, true
		round, err := sendPlainly(ctx, m, out, in)
		requireSmall(t, round, err)
		comparesExtents := a.Driver == "btrfs" && b.Driver == "btrfs"
		// The small files, of 2 MiB together, are read again if they are younger than the margin of a capture.
		if !round.Verified || comparesExtents && round.Compared > 2<<20+256<<10 {
			t.Errorf("the last round: %+v", round)
		}
		requireContent(t, m, b, v, describe(t, m, a, v))

		retention.Release()
		must(t, errors.Join(m.DeleteCheckpoints(ctx, b, "chain", last), m.DeleteCheckpoints(ctx, a, "move", 0), m.DeleteCheckpoints(ctx, b, "move", 0)))
		if all := checkpoints(); len(all) != 1 || all[0].round() != last {
			t.Errorf("the holder has %v, want round %d", all, last)
		}
	})
}

func TestConcurrentRoundsOfAChainHaveDifferentNumbers(t *testing.T) {
	var table chainTable
	root, data := Source{Chain: "root"}, Source{Chain: "data"}
	for n, sources := range [][]Source{{root, data}, {data}, {root, data}} {
		if got, want := table.nameCheckpoint(sources, 4).round(), uint64(5+n); got != want {
			t.Errorf("got round %d, want %d", got, want)
		}
	}
}
