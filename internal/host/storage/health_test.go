package storage

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"incusd/api"
	"incusd/internal/testenv/poll"
)

// awaitCondition probes until the pool has one of the conditions. Unless Failed is among them, no probe may return it.
func awaitCondition(t *testing.T, m *Manager, p Pool, want ...Condition) Health {
	t.Helper()
	var health Health
	err := poll.Every(100*time.Millisecond, ingestTimeout, poll.True(func() bool {
		health = m.ProbePool(t.Context(), p)
		return slices.Contains(want, health.Condition) || health.Condition == Failed
	}))
	if err != nil || !slices.Contains(want, health.Condition) {
		t.Fatalf("got %+v, want one of the conditions %v", health, want)
	}
	return health
}

// A probeFixture has a pool in a loop file, on an ext4 that the test controls. For dir, the loop file has an ext4 with the pool.
type probeFixture struct {
	*testing.T
	m              *Manager
	pool           Pool
	disk, loopFile string
}

func withProbeFixtures(t *testing.T, test func(b *probeFixture)) {
	if os.Geteuid() != 0 {
		t.Skip("mounting needs root")
	}
	all := []string{"btrfs", "dir"}
	if *realDrivers {
		all = variants()
	}
	for _, variant := range all {
		t.Run(variant, func(t *testing.T) { test(newProbeFixture(t, variant)) })
	}
}

func newProbeFixture(t *testing.T, variant string) *probeFixture {
	b := &probeFixture{T: t, pool: smallPool(variant)}
	b.m, _ = newTestManager(t)
	b.m.reserve = nil
	requireDriver(t, b.m, b.pool.Driver)
	b.loopFile = b.m.host.loopFile(b.pool)
	b.disk = filepath.Dir(b.loopFile)
	must(t, os.Mkdir(b.disk, 0o700))
	must(t, unix.Mount(mountExt4(t, filepath.Join(t.TempDir(), "disk"), 512*mebibyte), b.disk, "", unix.MS_BIND, ""))
	t.Cleanup(func() { _ = unix.Unmount(b.disk, unix.MNT_DETACH) })
	if b.pool.Driver == "dir" {
		b.pool.Config["source"] = mountExt4(t, b.loopFile, 192*mebibyte)
	} else {
		b.pool.Config["size"] = "256MiB"
	}
	b.pool = createPool(t, b.m, b.pool)
	awaitCondition(t, b.m, b.pool, Healthy)
	return b
}

// fill writes to a new block volume of that size until that fails. It returns at once, because the write may hang.
func (b *probeFixture) fill(size int64) (ended <-chan error) {
	done := make(chan error, 1)
	v := Volume{ID: "ballast", Project: "default", Name: "ballast", ContentType: api.VolumeBlock}
	go func() { done <- b.m.CreateBlockVolume(b.Context(), b.pool, v, size, noise()) }()
	return done
}

// remount does what the remedy of a stopped pool says. Removing a mount point also detaches the copies of its mount in the
// namespaces of other tests, which would keep the file system read-only.
func (b *probeFixture) remount() {
	switch d := b.m.drivers[b.pool.Driver].(type) {
	case *zfsDriver:
		mustRun(b.T, "zpool", "clear", d.zpool(b.pool))
	case *btrfsDriver:
		mustRun(b.T, "umount", d.root(b.pool))
		must(b.T, os.Remove(d.root(b.pool)))
		must(b.T, b.m.MountPool(b.Context(), b.pool))
	case *dirDriver:
		at := filepath.Dir(d.root(b.pool))
		mustRun(b.T, "umount", at)
		must(b.T, errors.Join(os.Remove(at), os.Mkdir(at, 0o700)))
		mustRun(b.T, "mount", "-o", "loop", b.loopFile, at)
	}
}

// shortenThinQueueing keeps a full thin pool from queueing writes for a minute.
func shortenThinQueueing(t *testing.T) {
	const queueing = "/sys/module/dm_thin_pool/parameters/no_space_timeout" // in seconds
	if before, err := os.ReadFile(queueing); err == nil {
		must(t, os.WriteFile(queueing, []byte("1"), 0))
		t.Cleanup(func() { _ = os.WriteFile(queueing, before, 0) })
	}
}

func TestConformanceProbeLeavesNoVolumeAndAllowsDeletion(t *testing.T) {
	withRealPools(t, func(t *testing.T, m *Manager, p Pool) {
		awaitCondition(t, m, p, Healthy)
		if volumes, err := m.Volumes(t.Context(), p); err != nil || len(volumes) > 0 {
			t.Errorf("the pool has the volumes %v, %v", volumes, err)
		}
		if keys, err := m.RecordKeys(t.Context(), p); err != nil || len(keys) > 0 {
			t.Errorf("the pool has the records %v, %v", keys, err)
		}

		must(t, m.ReleasePool(t.Context(), p))
		awaitCondition(t, m, p, Missing)
		must(t, m.MountPool(t.Context(), p))
		awaitCondition(t, m, p, Healthy)

		ctx, stop := context.WithCancel(t.Context())
		var probes sync.WaitGroup
		probes.Go(func() {
			for ctx.Err() == nil {
				if health := m.ProbePool(ctx, p); health.Condition == Failed {
					t.Errorf("during the deletion: %+v", health)
				}
				<-time.After(time.Millisecond)
			}
		})
		err := m.DeletePool(t.Context(), p)
		stop()
		probes.Wait()
		must(t, err)
		awaitCondition(t, m, p, Missing)
		if exists(m.host.mountpoint(p)) {
			t.Errorf("%s is left", m.host.mountpoint(p))
		}
	})
}

func TestConformanceProbeOfAFullPoolIsNoFailure(t *testing.T) {
	withProbeFixtures(t, func(b *probeFixture) {
		shortenThinQueueing(b.T)
		v := ContainerVolume("1")
		if b.pool.Driver == "lvm" && !isOff(b.pool.Config, "lvm.use_thinpool") {
			v.Config = map[string]string{"size": "512MiB"}
		} else if b.pool.Driver == "lvm" {
			v.Config = map[string]string{"size": "200MiB"}
		}
		must(b.T, b.m.CreateVolume(b.Context(), b.pool, v, nil))
		if err := writeRandom(filepath.Join(mountPath(b.T, b.m, b.pool, v), "big"), 300); err == nil {
			b.Fatal("the pool is not full")
		}
		for range 3 {
			awaitCondition(b.T, b.m, b.pool, Healthy, Full, Exhausted)
		}
	})
}

func TestConformanceProbeOnAFullDiskIsNoFailure(t *testing.T) {
	withProbeFixtures(t, func(b *probeFixture) {
		if b.pool.Driver == "lvm" { // a thin pool that cannot write its metadata needs a manual repair
			(&diskFixture{T: b.T, pool: b.pool, loopFile: b.loopFile}).allocateMetadata()
		}
		filler, err := os.Create(filepath.Join(b.disk, "filler"))
		must(b.T, err)
		defer filler.Close()
		for offset, step := int64(0), int64(64*mebibyte); step >= 4096; {
			if unix.Fallocate(int(filler.Fd()), 0, offset, step) == nil {
				offset += step
			} else {
				step /= 4
			}
		}
		ended := b.fill(32 * mebibyte)
		if b.pool.Driver == "zfs" {
			awaitCondition(b.T, b.m, b.pool, Exhausted)
			requireError(b.T, b.m.CheckAvailable(b.Context(), b.pool), api.Unavailable, "run out of space")
			requireError(b.T, b.m.CheckSpace(b.Context(), b.pool), api.DiskFull, "run out of space")
		} else if err := <-ended; err == nil {
			b.Fatal("the disk is not full")
		}
		for range 3 {
			awaitCondition(b.T, b.m, b.pool, Healthy, Full, Exhausted)
		}
		// The pool may stay read-only or suspended.
		must(b.T, errors.Join(filler.Truncate(0), filler.Sync()))
		awaitCondition(b.T, b.m, b.pool, Healthy, Full, Exhausted)
		if b.pool.Driver != "lvm" {
			b.remount()
		}
		awaitCondition(b.T, b.m, b.pool, Healthy)
		if b.pool.Driver == "zfs" {
			<-ended
			must(b.T, deleteWithVolumes(b.m, b.pool))
		}
	})
}

// An immutable loop file fails every write. Unlike a file system that has been shut down, it can be repaired.
func TestConformanceProbeFindsAFailedDisk(t *testing.T) {
	withProbeFixtures(t, func(b *probeFixture) {
		mustRun(b.T, "chattr", "+i", b.loopFile)
		repair := sync.OnceFunc(func() {
			mustRun(b.T, "chattr", "-i", b.loopFile)
			b.remount()
		})
		defer repair()
		for range 2 {
			awaitCondition(b.T, b.m, b.pool, Failed)
		}
		requireError(b.T, b.m.CheckAvailable(b.Context(), b.pool), api.Unavailable, "has failed")
		repair()
		b.m.ProbePool(b.Context(), b.pool) // may return the failure of a write from before the repair
		awaitCondition(b.T, b.m, b.pool, Healthy)
	})
}

func TestProbeOfAFrozenFileSystemIsSlowAndBlocksNothing(t *testing.T) {
	if os.Geteuid() != 0 {
		t.Skip("mounting needs root")
	}
	t.Parallel()
	b := newProbeFixture(t, "dir")
	mustRun(t, "fsfreeze", "--freeze", b.pool.Config["source"])
	thaw := sync.OnceFunc(func() { mustRun(t, "fsfreeze", "--unfreeze", b.pool.Config["source"]) })
	defer thaw()
	if health := b.m.ProbePool(t.Context(), b.pool); health.Condition != Slow {
		t.Fatalf("got %+v", health)
	}
	must(t, b.m.MountPool(t.Context(), b.pool))
	must(t, b.m.CheckSpace(t.Context(), b.pool))
	b.m.proberOf(b.pool).write.began = time.Now().Add(-hangTimeout)
	requireError(t, b.m.CheckSpace(t.Context(), b.pool), api.Timeout, "test write")
	ctx, cancel := context.WithTimeout(t.Context(), 10*time.Millisecond)
	defer cancel()
	requireError(t, b.m.DeletePool(ctx, b.pool), api.Timeout, "does not respond")
	thaw()
	awaitCondition(t, b.m, b.pool, Healthy)
}

// fakeKernel writes files below a new root. A content that begins with "->" makes a symbolic link.
func fakeKernel(t *testing.T, files map[string]string) kernelFiles {
	k := kernelFiles(t.TempDir())
	for name, content := range files {
		must(t, os.MkdirAll(filepath.Dir(k.path(name)), 0o700))
		if len(content) > 2 && content[:2] == "->" {
			must(t, os.Symlink(k.path(content[2:]), k.path(name)))
		} else {
			must(t, os.WriteFile(k.path(name), []byte(content), 0o600))
		}
	}
	return k
}

func thinStack(t *testing.T) diskStack {
	s := diskStack{kernel: fakeKernel(t, map[string]string{
		"virtual/block/dm-1/dm/name":     "vg-volume\n",
		"virtual/block/dm-1/slaves/dm-0": "->virtual/block/dm-0",
		"virtual/block/dm-0/dm/name":     "vg-thin-tpool\n",
		"virtual/block/dm-0/slaves/sda1": "->pci/block/sda/sda1",
		"pci/block/sda/sda1/partition":   "1\n",
	})}
	s.addDevice(s.kernel.path("virtual/block/dm-1"))
	return s
}

func TestThinPoolIsFullOnlyWithoutDataOrMetadataSpace(t *testing.T) {
	s := thinStack(t)
	for status, want := range map[string]bool{
		"vg-thin-tpool: 0 409600 thin-pool 1 20/1024 100/3200 - rw discard_passdown queue_if_no_space - 256":                 false,
		"vg-thin-tpool: 0 409600 thin-pool 1 20/1024 3200/3200 - out_of_data_space discard_passdown error_if_no_space - 256": true,
		"vg-thin-tpool: 0 409600 thin-pool 1 1020/1024 100/3200 - ro discard_passdown queue_if_no_space needs_check 256":     true,
		"vg-thin-tpool: 0 409600 thin-pool 1 20/1024 100/3200 - ro discard_passdown queue_if_no_space needs_check 256":       false,
		"vg-thin-tpool: 0 409600 thin-pool 1 20/1024 3190/3200 - rw discard_passdown queue_if_no_space - 256":                false,
		"vg-thin-tpool: 0 409600 thin-pool Fail": false,
		"other-tpool: 0 409600 thin-pool 1 20/1024 3200/3200 - out_of_data_space discard_passdown error_if_no_space - 256": false,
	} {
		run := func(context.Context, string, ...string) (string, error) { return status + "\n", nil }
		if got := s.fullThinPool(t.Context(), run); (got != "") != want {
			t.Errorf("%s: got %q", status, got)
		}
	}
}

// The probe's own write succeeds on such a thin pool.
func TestPoolOnAThinPoolWithAMetadataErrorHasFailed(t *testing.T) {
	for status, want := range map[string]Condition{
		"20/1024 100/3200 - rw discard_passdown queue_if_no_space - 256":             Healthy,
		"20/1024 100/3200 - ro discard_passdown queue_if_no_space needs_check 256":   Failed,
		"20/1024 3190/3200 - ro discard_passdown queue_if_no_space needs_check 256":  Failed,
		"1020/1024 100/3200 - ro discard_passdown queue_if_no_space needs_check 256": Exhausted,
		"1020/1024 100/3200 - ro discard_passdown queue_if_no_space - 256":           Healthy,
	} {
		m, _ := newTestManager(t)
		p := createPool(t, m, smallPool("dir"))
		awaitCondition(t, m, p, Healthy)
		m.host.run = func(context.Context, string, ...string) (string, error) {
			return "vg-thin-tpool: 0 409600 thin-pool 1 " + status + "\n", nil
		}
		m.proberOf(p).stack = thinStack(t)
		for range 2 {
			if got := m.ProbePool(t.Context(), p); got.Condition != want {
				t.Errorf("%s: got %+v", status, got)
			}
		}
		if err := m.CheckSpace(t.Context(), p); errors.Is(err, api.DiskFull) != strings.HasPrefix(status, "1020/") {
			t.Errorf("%s: the check of the space: %v", status, err)
		}
	}
}

func TestOldBtrfsErrorsAreKnownAfterARestart(t *testing.T) {
	before := probeTarget{path: filepath.Join(t.TempDir(), probeFile)}
	for _, count := range []uint64{0, 3, 0} { // btrfs device stats --reset lowers the count
		must(t, before.write())
		before.recordBtrfsErrors(btrfsDevices{fsid: "id", errors: count})
		must(t, before.write())
		after := probeTarget{path: before.path}
		if got := after.recordedBtrfsErrors(); got != count {
			t.Errorf("got %d errors, want %d", got, count)
		}
	}
}

func TestDiskFailsWhenItCompletesNothingOrVanishes(t *testing.T) {
	s := thinStack(t)
	var progress diskProgress
	now := time.Unix(1e9, 0)
	for i, c := range []struct{ stat, want string }{
		{"1 0 0 0 1 0 0 0 0 0 0", ""},
		{"1 0 0 0 1 0 0 0 0 0 0", ""}, // idle, as below a frozen file system
		{"1 0 0 0 2 0 0 0 9 0 0", ""}, // slow
		{"2 0 0 0 2 0 0 0 9 0 0", ""},
		{"2 0 0 0 2 0 0 0 9 0 0", "sda"},
		{"2 0 0 0 2 0 0 0 9 0 0 0 0 0 0 1 0", ""},
	} {
		must(t, os.WriteFile(s.kernel.path("pci/block/sda/stat"), []byte(c.stat), 0o600))
		now = now.Add(diskTimeout)
		if got := progress.stalledDisk(s.disks, now); got != c.want {
			t.Errorf("sample %d: got %q, want %q", i, got, c.want)
		}
	}
	before := s.vanishedDisk()
	must(t, os.RemoveAll(s.kernel.path("pci")))
	if after := s.vanishedDisk(); before != "" || after != "sda" {
		t.Errorf("the vanished disk is %q, and then %q", before, after)
	}
}

func TestSuspendedZpoolHasFailedAndRefusesOperations(t *testing.T) {
	m, _ := newTestManager(t)
	useFakes(t, m, t.TempDir())
	p := smallPool("zfs")
	p.Config = map[string]string{"source": "tank/x"}
	m.kernel = fakeKernel(t, map[string]string{"proc/spl/kstat/zfs/tank/state": "SUSPENDED\n"})
	if health := m.ProbePool(t.Context(), p); health.Condition != Failed {
		t.Fatalf("got %+v", health)
	}
	_, err := m.PoolResources(t.Context(), p)
	requireError(t, err, api.Unavailable, "'tank' is SUSPENDED")
}

func TestReadOnlyBtrfsIsExhaustedOnlyWithoutRoomAndNewErrors(t *testing.T) {
	for devices, want := range map[btrfsDevices]bool{
		{allocated: true, errors: 3}: true, {allocated: true, errors: 4}: false, {errors: 3}: false,
	} {
		if got := devices.isExhausted(3); got != want {
			t.Errorf("%+v: got %v", devices, got)
		}
	}
}
