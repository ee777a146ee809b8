package storage

import (
	"log/slog"
	"os"
	"path/filepath"
	"testing"

	"incusd/test/powerloss"
)

// The pool and the state directory have separate disks, so that the sync of one cannot hide a missing sync of the other.
func TestDeletedChainStaysDeletedAfterAPowerCut(t *testing.T) {
	for name, retried := range map[string]bool{"first attempt": false, "retry after a crash before the syncs": true} {
		t.Run(name, func(t *testing.T) {
			stateDisk, poolDisk := powerloss.New(t), powerloss.New(t)
			m := New(Config{Dir: stateDisk.Dir, Log: slog.New(slog.DiscardHandler)})
			newPool := func(name string) Pool {
				source := filepath.Join(poolDisk.Dir, name)
				must(t, os.Mkdir(source, 0o700))
				return createPool(t, m, Pool{ID: name, Name: name, Driver: "dir", Config: map[string]string{"source": source}})
			}
			files := func() (found []string) {
				for _, dir := range []string{filepath.Join(stateDisk.Dir, indexDir), filepath.Join(poolDisk.Dir, "*", snapshotsDir)} {
					matches, err := filepath.Glob(dir + "/*")
					must(t, err)
					found = append(found, matches...)
				}
				return found
			}
			from, to, v := newPool("from"), newPool("to"), ContainerVolume("1")
			sourceTree(t, m, from, v)
			_, err := transfer(t.Context(), m, Outgoing{Checkpoint: true, Sources: []Source{{Pool: from, Volume: v, Chain: "chain"}}},
				Incoming{Checkpoint: true, Targets: []Target{{Pool: to, Volume: v, Chain: "chain"}}})
			must(t, err)
			if found := files(); len(found) != 2 {
				t.Fatalf("the round has created %q, want an index and a checkpoint", found)
			}

			if retried {
				for _, path := range files() {
					must(t, os.RemoveAll(path))
				}
			}
			must(t, m.DeleteCheckpoints(t.Context(), from, "chain", 0))
			must(t, m.DeleteCheckpoints(t.Context(), to, "chain", 0))
			for _, disk := range []*powerloss.Disk{stateDisk, poolDisk} {
				disk.Cut()
				disk.Restore()
			}
			if found := files(); len(found) > 0 {
				t.Errorf("the power cut has brought back %q", found)
			}
			must(t, deleteAll(m, from))
		})
	}
}
