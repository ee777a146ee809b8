package storage

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"incusd/internal/base/wait"
)

func runZFS(t *testing.T, m *Manager, args ...string) {
	t.Helper()
	_, err := m.drivers["zfs"].(*zfsDriver).run(t.Context(), "zfs", args...)
	must(t, err)
}

// problemsOf examines a pool at once, and returns the causes of its problems of one kind.
func problemsOf(t *testing.T, m *Manager, p Pool, kind ProblemKind) (causes string) {
	m.upkeep.schedule(p)
	m.maintainDue(t.Context(), []Pool{p})
	for _, problem := range m.Problems() {
		if problem.Kind == kind {
			causes += problem.Cause
		}
	}
	return causes
}

func TestConformanceZFSDeletionIgnoresUnrelatedDeletedVolumes(t *testing.T) {
	withPools(t, []string{"zfs"}, func(t *testing.T, m *Manager, p Pool) {
		var log commandLog
		ctx, m := t.Context(), restarted(m, log.wrap)
		commandsOfDeletion := func() int {
			must(t, m.CreateVolume(ctx, p, ContainerVolume("other"), nil))
			log.take()
			for range 2 { // the repetition sweeps the pool
				must(t, m.DeleteVolume(ctx, p, ContainerVolume("other")))
			}
			return len(log.take())
		}
		alone := commandsOfDeletion()
		var ids []string
		from := ContainerVolume("0")
		must(t, m.CreateVolume(ctx, p, from, nil))
		for n := range 5 { // a chain of deleted volumes, as received snapshots leave
			id, next := fmt.Sprint("s", n), ContainerVolume(fmt.Sprint(n+1))
			must(t, errors.Join(m.CloneVolume(ctx, p, from, from.Snapshot(id)), m.CloneVolume(ctx, p, from, next), m.DeleteVolume(ctx, p, from)))
			ids, from = append(ids, id), next
		}
		if got := commandsOfDeletion(); got != alone {
			t.Errorf("a deletion takes %d commands, and %d in an empty pool", got, alone)
		}
		must(t, errors.Join(m.DeleteSnapshots(ctx, p, ids), m.DeleteVolume(ctx, p, from)))
		requireEmptyPool(t, m, p)
	})
}

func TestConformanceZFSHoldFailsNoDeletion(t *testing.T) {
	withPools(t, []string{"zfs"}, func(t *testing.T, m *Manager, p Pool) {
		ctx, held, other := t.Context(), ContainerVolume("held"), ContainerVolume("other")
		must(t, errors.Join(m.CreateVolume(ctx, p, held, nil), m.CreateVolume(ctx, p, other, nil), m.CloneVolume(ctx, p, other, other.Snapshot("s"))))
		d := m.drivers["zfs"].(*zfsDriver)
		runZFS(t, m, "snapshot", d.volume(p, held)+"@backup")
		runZFS(t, m, "hold", "tool", d.volume(p, held)+"@backup")
		for _, v := range []Volume{held, other, SnapshotVolume("s"), held} {
			must(t, m.DeleteVolume(ctx, p, v))
		}
		left := remainingVolumes(t, m, p)
		if len(left) != 1 || !strings.HasSuffix(left[0], deletedSuffix) {
			t.Fatalf("datasets: %v", left)
		}
		snapshot := d.dataset(p) + "/containers/" + left[0] + "@backup"
		if causes := problemsOf(t, m, p, CleanupFailed); !strings.Contains(causes, snapshot+"' has a hold") {
			t.Errorf("problems: %q", causes)
		}
		runZFS(t, m, "release", "tool", snapshot)
		if causes := problemsOf(t, m, p, CleanupFailed); causes != "" {
			t.Errorf("problems after the release: %q", causes)
		}
		requireEmptyPool(t, m, p)
	})
}

func TestConformanceZFSSnapshotsOfAnInterruptedRoundAreSwept(t *testing.T) {
	withPools(t, []string{"zfs"}, func(t *testing.T, m *Manager, p Pool) {
		ctx, v, d := t.Context(), ContainerVolume("1"), m.drivers["zfs"].(*zfsDriver)
		must(t, m.CreateVolume(ctx, p, v, nil))
		busy, discard := m.newTemporary(ctx, d, p, v)
		must(t, d.Capture(ctx, []*capture{{pool: p, from: v, to: busy}}))
		must(t, d.Capture(ctx, []*capture{{pool: p, from: v, to: SnapshotVolume(checkpoint("1-AAAAAAAAAA").id("chain"))}}))
		must(t, d.Capture(ctx, []*capture{{pool: p, from: v, to: Volume{Kind: kindTemporary, ID: temporaryPrefix + "CRASHED"}}}))
		runZFS(t, m, "snapshot", d.volume(p, v)+"@backup")
		problemsOf(t, m, p, CleanupFailed)
		left, err := d.Sweep(ctx, p)
		slices.Sort(left)
		if want := []string{d.volume(p, v) + "@backup", d.volume(p, v) + copySnapshot(busy)}; err != nil || !slices.Equal(left, want) {
			t.Errorf("ZFS snapshots: %v, %v", left, err)
		}
		discard()
	})
}

func TestEncryptedPoolNeedsAFixedZFSModule(t *testing.T) {
	t.Parallel()
	for version, safe := range map[string]bool{
		"0.8.3-1ubuntu12": false, "2.1.16-1": false, "2.2.7-1": false, "2.2.99-1": false, "2.3.2-2": false, "unknown": false,
		"2.2.8-pve1": true, "2.2.10-1": true, "2.3.3-1": true, "2.4.0-rc1": true, "3.0.0": true,
	} {
		for _, cipher := range []string{"off", "aes-256-gcm"} {
			p := Pool{ID: "id1", Owner: "m1", Name: "local", Driver: "zfs"}
			r := &recorder{answers: map[string]string{
				"zfs get -H -s local": p.key(), "zfs get -H -p -o value encryption": cipher, "zfs version": "zfs-2.4.0\nzfs-kmod-" + version,
			}}
			m := newManager(Config{Dir: t.TempDir()}, r.run)
			m.available.Store("zfs", true)
			if causes := problemsOf(t, m, p, UnsafeEncryption); strings.Contains(causes, version) != (cipher != "off" && !safe) {
				t.Errorf("%s with encryption=%s: %q", version, cipher, causes)
			}
			if m.maintainDue(t.Context(), nil); len(m.Problems()) > 0 {
				t.Errorf("a deleted pool has %v", m.Problems())
			}
		}
	}
}

// A restore deletes the former root volume in the background, so the deletion of its snapshot can coincide with that.
func TestConformanceZFSConcurrentDeletionsKeepEachOthersPromotions(t *testing.T) {
	withPools(t, []string{"zfs"}, func(t *testing.T, m *Manager, p Pool) {
		ctx, former, restored, d := t.Context(), ContainerVolume("former"), ContainerVolume("restored"), m.drivers["zfs"].(*zfsDriver)
		must(t, errors.Join(m.CreateVolume(ctx, p, former, nil), m.CloneVolume(ctx, p, former, former.Snapshot("s"))))
		must(t, m.CloneVolume(ctx, p, SnapshotVolume("s"), restored))
		run := d.run
		d.run = func(ctx context.Context, name string, args ...string) (string, error) {
			// Both deletions list the clones first. Then the restored volume is promoted, and then the deleted snapshot.
			const step = 100 * time.Millisecond
			switch {
			case args[0] == "rename":
				defer time.Sleep(step)
			case args[0] == "promote" && !strings.HasSuffix(args[1], deletedSuffix):
				time.Sleep(step)
			case args[0] == "promote":
				time.Sleep(2 * step)
			case args[0] == "destroy" && args[1] == "-r":
				time.Sleep(3 * step)
			}
			return run(ctx, name, args...)
		}
		must(t, errors.Join(wait.All([]Volume{former, SnapshotVolume("s")}, func(v Volume) error { return m.DeleteVolume(ctx, p, v) })...))
		d.run = run
		if left := remainingVolumes(t, m, p); len(left) != 1 {
			t.Errorf("datasets: %v", left)
		}
		must(t, m.DeleteVolume(ctx, p, restored))
		requireEmptyPool(t, m, p)
	})
}
