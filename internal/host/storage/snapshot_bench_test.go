package storage

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"
)

// BenchmarkBtrfsSnapshot reports the median times of a snapshot and a restore, in a pool with few snapshots and in one with
// many, and the time of the kernel's snapshot call alone. They take turns, so that the host's load affects all alike. Run
// it with -benchtime 1x.
func BenchmarkBtrfsSnapshot(b *testing.B) {
	b.Run("plain", func(b *testing.B) { compareSnapshots(b, "", 1000) })
	b.Run("quota", func(b *testing.B) { compareSnapshots(b, "1GiB", 100) })
}

func compareSnapshots(b *testing.B, size string, many int) {
	const samples = 11
	steps, times := map[string]func(){}, map[string][]time.Duration{}
	for _, nth := range []int{10, many} {
		snapshot, restore, kernel := benchmarkVolume(b, size)
		for range nth - samples/2 {
			snapshot()
		}
		steps[fmt.Sprint("ms/snapshot-", nth)], steps[fmt.Sprint("ms/restore-", nth)] = snapshot, restore
		steps[fmt.Sprint("ms/ioctl-", nth)] = kernel
	}
	for range samples {
		for unit, step := range steps {
			begun := time.Now()
			step()
			times[unit] = append(times[unit], time.Since(begun))
		}
	}
	for unit, all := range times {
		slices.Sort(all)
		b.ReportMetric(all[samples/2].Seconds()*1000, unit)
	}
}

// benchmarkVolume creates a pool and a volume with 5,000 files. snapshot changes one of them first.
func benchmarkVolume(b *testing.B, size string) (snapshot, restore, kernel func()) {
	check := func(err error) {
		if err != nil {
			b.Fatal(err)
		}
	}
	ctx, m := context.Background(), New(Config{Dir: b.TempDir()})
	p := Pool{ID: "1", Name: "pool", Driver: "btrfs", Config: map[string]string{"size": "4GiB"}}
	_, err := m.CreatePool(ctx, p)
	check(err)
	b.Cleanup(func() { check(m.deletePool(ctx, m.drivers[p.Driver], p)) })
	v := sized(ContainerVolume("1"), size)
	check(m.CreateVolume(ctx, p, v, nil))
	file := func(n int) string { return filepath.Join(v.pathIn(m.host.mountpoint(p)), "rootfs", fmt.Sprint(n)) }
	for n := range 5000 {
		check(os.WriteFile(file(n), make([]byte, 4096), 0o644))
	}
	snapshots, clones := 0, 1
	snapshot = func() {
		snapshots++
		check(os.WriteFile(file(snapshots), []byte("changed"), 0o644))
		check(m.CloneVolume(ctx, p, v, v.Snapshot(fmt.Sprint(snapshots))))
	}
	restore = func() {
		clones++
		check(m.CloneVolume(ctx, p, SnapshotVolume(fmt.Sprint(snapshots)), sized(ContainerVolume(fmt.Sprint(clones)), size)))
	}
	kernel = func() {
		clones++
		root := m.host.mountpoint(p)
		check(snapshotTree(v.pathIn(root), SnapshotVolume(fmt.Sprint("bare", clones)).pathIn(root), true))
	}
	return snapshot, restore, kernel
}
