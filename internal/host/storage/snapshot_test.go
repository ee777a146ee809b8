package storage

import (
	"context"
	"crypto/rand"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"golang.org/x/sys/unix"

	"incusd/api"
)

// otherPool returns a dir pool beside the pool under test.
func otherPool(t *testing.T, m *Manager) Pool {
	return createPool(t, m, Pool{ID: "other", Name: "other", Driver: "dir"})
}

func TestConformanceSnapshotsOutliveTheirSource(t *testing.T) {
	withAllPools(t, func(t *testing.T, m *Manager, p Pool) {
		ctx, source, restored := t.Context(), ContainerVolume("1"), sized(ContainerVolume("2"), "80MiB")
		one, two, copied := SnapshotVolume("one"), SnapshotVolume("two"), SnapshotVolume("copied")
		requireError(t, m.CloneVolume(ctx, p, source, source.Snapshot(one.ID)), api.NotFound, "its ID is 1")
		must(t, m.CreateVolume(ctx, p, source, richTree))
		first := describe(t, m, p, source)
		must(t, m.CloneVolume(ctx, p, source, source.Snapshot(one.ID)))
		setVersion(t, m, p, source, "two")
		second := describe(t, m, p, source)
		must(t, m.CloneVolume(ctx, p, source, source.Snapshot(one.ID))) // a retry
		must(t, m.CloneVolume(ctx, p, source, source.Snapshot(two.ID)))
		if used, total, err := m.VolumeUsage(ctx, p, one); err != nil || used > 1<<20 || total != 0 {
			t.Errorf("usage: %d of %d, %v", used, total, err)
		}

		must(t, m.CloneVolume(ctx, p, one, restored))
		must(t, m.DeleteVolume(ctx, p, source))
		must(t, m.CloneVolume(ctx, p, two, copied))
		must(t, m.DeleteVolume(ctx, p, two))
		requireContent(t, m, p, restored, first)
		if p.Driver != "dir" {
			usage(t, m, p, restored, 0, 80<<20, 80<<20)
		}
		setVersion(t, m, p, restored, "three")
		must(t, m.DeleteVolume(ctx, p, restored))

		m = restarted(m, func(run runner) runner { return run })
		must(t, m.MountPool(ctx, p))
		requireError(t, m.DeletePool(ctx, p), api.InUse, "2 snapshots")
		if ids, err := m.Snapshots(ctx, p); err != nil || !slices.Equal(ids, []string{"copied", "one"}) {
			t.Errorf("snapshots: %v, %v", ids, err)
		}
		requireContent(t, m, p, copied, second)
		must(t, m.ReadVolume(ctx, p, one, nil, func(dir string) error {
			requireContent(t, m, p, one, first) // a second reader must not unmount it
			requireError(t, m.DeleteVolume(ctx, p, one), api.InUse, "being exported")
			err := os.WriteFile(filepath.Join(dir, "rootfs", "version"), nil, 0o644)
			if p.Driver != "dir" && !errors.Is(err, unix.EROFS) {
				t.Errorf("writing to a snapshot: %v", err)
			}
			return nil
		}))
		if _, mounted, err := mountedAt(one.pathIn(m.host.mountpoint(p))); err != nil || mounted {
			t.Errorf("the snapshot is still mounted: %v", err)
		}
		for _, v := range []Volume{one, copied, two} {
			must(t, m.DeleteVolume(ctx, p, v))
		}
		requireError(t, m.ReadVolume(ctx, p, one, nil, nil), api.NotFound, "snapshot's data are missing")
		requireEmptyPool(t, m, p)
	})
}

func TestConformanceCopyBetweenPoolsPreservesMetadata(t *testing.T) {
	withAllPools(t, func(t *testing.T, m *Manager, p Pool) {
		ctx, other, custom := t.Context(), otherPool(t, m), kinds()["custom"]
		source, clone := custom("source"), custom("clone")
		requireError(t, copyVolume(ctx, m, other, source, p, clone), api.NotFound, "source")
		must(t, m.CreateVolume(ctx, other, source, richTree))
		want := describe(t, m, other, source)
		must(t, copyVolume(ctx, m, other, source, p, source.Snapshot("imported")))
		must(t, copyVolume(ctx, m, p, SnapshotVolume("imported"), p, source))
		must(t, copyVolume(ctx, m, p, source, p, clone))
		must(t, copyVolume(ctx, m, p, clone, other, clone))
		must(t, copyVolume(ctx, m, p, SnapshotVolume("imported"), other, SnapshotVolume("back")))
		requireContent(t, m, other, clone, want)
		requireContent(t, m, other, SnapshotVolume("back"), want)
		requireError(t, copyVolume(ctx, m, p, clone, other, source), api.Conflict, "already exists")
		must(t, deleteAll(m, p))
		requireEmptyPool(t, m, p)
	})
}

// On ZFS, each restore leaves a deleted dataset that the snapshots and the new volume depend on.
func TestDeletingInAnyOrderFreesEverything(t *testing.T) {
	withPools(t, []string{"zfs"}, func(t *testing.T, m *Manager, p Pool) {
		ctx, v := t.Context(), kinds()["custom"]("v")
		for _, order := range []string{"abv", "avb", "bav", "bva", "vab", "vba"} {
			must(t, m.CreateVolume(ctx, p, v, nil))
			for _, id := range []string{"a", "b"} {
				must(t, m.CloneVolume(ctx, p, v, v.Snapshot(id)))
				must(t, m.RestoreVolume(ctx, p, v, "a"))
			}
			for _, id := range order {
				if id == 'v' {
					must(t, m.DeleteVolume(ctx, p, v))
				} else {
					must(t, m.DeleteVolume(ctx, p, SnapshotVolume(string(id))))
				}
			}
			requireEmptyPool(t, m, p)
		}
	})
}

func TestConformanceInterruptedCopyOfACustomVolumeLeavesNoZFSSnapshot(t *testing.T) {
	withPools(t, []string{"zfs"}, func(t *testing.T, m *Manager, p Pool) {
		ctx, v, copied := t.Context(), Volume{Project: "default", Name: "v"}, Volume{Project: "default", Name: "w"}
		must(t, m.CreateVolume(ctx, p, v, nil))
		d := m.drivers["zfs"].(*zfsDriver)
		snapshot := d.volume(p, v) + copySnapshot(copied.staging()) + "RANDOM"
		_, err := d.run(ctx, "zfs", "snapshot", snapshot)
		must(t, errors.Join(err, m.DeleteVolume(ctx, p, copied)))
		if left, err := d.exists(ctx, snapshot); err != nil || left {
			t.Errorf("the snapshot is left: %t, %v", left, err)
		}
	})
}

func TestConformancePromotedVolumeMayExceedItsSizeByItsOrigin(t *testing.T) {
	withPools(t, []string{"zfs"}, func(t *testing.T, m *Manager, p Pool) {
		ctx, v, promoted := t.Context(), ContainerVolume("1"), ContainerVolume("2")
		must(t, m.CreateVolume(ctx, p, v, func(_ context.Context, dir string) error {
			data := make([]byte, 3<<20)
			rand.Read(data)
			return os.WriteFile(filepath.Join(dir, "data"), data, 0o600)
		}))
		if !*realDrivers { // the fake does not count data
			d := m.drivers["zfs"].(*zfsDriver)
			_, err := d.run(ctx, "zfs", "set", "referenced=3145728", d.volume(p, v))
			must(t, err)
		}
		promoted.Config = map[string]string{"size": "2MiB"}
		requireError(t, m.CloneVolume(ctx, p, v, promoted), api.ConfigInvalid, "bytes in it")
		promoted.Promoted = true
		must(t, errors.Join(m.CloneVolume(ctx, p, v, promoted), m.ResizeVolume(ctx, p, promoted)))
	})
}

func TestConformanceRepeatedRestoresLeaveNoDatasets(t *testing.T) {
	withPools(t, []string{"zfs"}, func(t *testing.T, m *Manager, p Pool) {
		ctx, v := t.Context(), Volume{Project: "default", Name: "v"}
		must(t, m.CreateVolume(ctx, p, v, richTree))
		want := describe(t, m, p, v)
		for _, id := range []string{"a", "b"} {
			must(t, m.CloneVolume(ctx, p, v, v.Snapshot(id)))
			must(t, m.RestoreVolume(ctx, p, v, id))
		}
		must(t, errors.Join(m.DeleteVolume(ctx, p, SnapshotVolume("a")), m.DeleteVolume(ctx, p, SnapshotVolume("b"))))
		if left := remainingVolumes(t, m, p); !slices.Equal(left, []string{"default_v"}) {
			t.Errorf("datasets: %v", left)
		}
		requireContent(t, m, p, v, want)
	})
}

func TestSnapshotsIncludeNestedSubvolumes(t *testing.T) {
	withPools(t, []string{"btrfs"}, func(t *testing.T, m *Manager, p Pool) {
		ctx, v := t.Context(), kinds()["custom"]("v")
		must(t, m.CreateVolume(ctx, p, v, richTree))
		addNested(t, mountPath(t, m, p, v))
		want := describe(t, m, p, v)
		must(t, m.CloneVolume(ctx, p, v, v.Snapshot("one")))
		write(t, filepath.Join(mountPath(t, m, p, v), "rootfs/home/of-docker/later"))
		must(t, m.RestoreVolume(ctx, p, v, "one"))
		must(t, m.DeleteVolume(ctx, p, SnapshotVolume("one")))
		requireContent(t, m, p, v, want)
		requireNested(t, mountPath(t, m, p, v))
	})
}

// addNested adds a subvolume to a richTree, and a read-only one to that.
func addNested(t *testing.T, dir string) {
	t.Helper()
	for _, path := range []string{"rootfs/home/of-docker", "rootfs/home/of-docker/layer"} {
		mustRun(t, "btrfs", "subvolume", "create", filepath.Join(dir, path))
		write(t, filepath.Join(dir, path, "x"))
	}
	must(t, setReadOnly(filepath.Join(dir, "rootfs/home/of-docker/layer")))
}

func requireNested(t *testing.T, dir string) {
	t.Helper()
	for path, want := range map[string]bool{"rootfs/home/of-docker": false, "rootfs/home/of-docker/layer": true} {
		subvolume, err := openDir(filepath.Join(dir, path))
		must(t, err)
		if readOnly, err := isReadOnly(subvolume); err != nil || readOnly != want { // fails for a plain directory
			t.Errorf("%s: read-only %v, %v", path, readOnly, err)
		}
		subvolume.Close()
	}
}
