package storage

import (
	"context"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"incusd/internal/testenv/powerloss"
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
			from, to := newPool("from"), newPool("to")
			sendFirstRound(t, m, from, to)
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

// An unsyncableDriver has a disk that can be read but not synced, like an ext4 whose journal has aborted.
type unsyncableDriver struct{ driver }

func (unsyncableDriver) Sync(context.Context, Pool) error { return syscall.EROFS }

func TestFailedSyncOnlyFailsTheDeletionOfAChainInThatPool(t *testing.T) {
	m, _ := newTestManager(t)
	from, to := createPool(t, m, Pool{ID: "a", Name: "a", Driver: "dir"}), createPool(t, m, Pool{ID: "b", Name: "b", Driver: "dir"})
	sendFirstRound(t, m, from, to)
	working := m.drivers["dir"]
	m.drivers["dir"] = unsyncableDriver{working}
	if err := m.DeleteCheckpoints(t.Context(), from, "chain", 0); err != nil {
		t.Errorf("the sender, which has only an index: %v", err)
	}
	if err := m.DeleteCheckpoints(t.Context(), to, "chain", 0); err == nil || !strings.Contains(err.Error(), "read-only") {
		t.Errorf("the receiver: %v, want the error of the sync", err)
	}
	m.drivers["dir"] = working
	must(t, deleteAll(m, from))
}

// sendFirstRound creates a volume, and sends a checkpoint of it in the chain "chain".
func sendFirstRound(t *testing.T, m *Manager, from, to Pool) {
	t.Helper()
	v := ContainerVolume("1")
	sourceTree(t, m, from, v)
	_, err := transfer(t.Context(), m, Outgoing{Checkpoint: true, Sources: []Source{{Pool: from, Volume: v, Chain: "chain"}}},
		Incoming{Checkpoint: true, Targets: []Target{{Pool: to, Volume: v, Chain: "chain"}}})
	must(t, err)
}
