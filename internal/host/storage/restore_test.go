package storage

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"testing"

	"golang.org/x/sys/unix"

	"incusd/api"
)

func TestConformanceRestoreKeepsNewerSnapshotsAndTheSize(t *testing.T) {
	withAllPools(t, func(t *testing.T, m *Manager, p Pool) {
		ctx, v := t.Context(), kinds()["custom"]("my-data")
		must(t, m.CreateVolume(ctx, p, v, richTree))
		first := describe(t, m, p, v)
		must(t, m.CloneVolume(ctx, p, v, v.Snapshot("one")))
		setVersion(t, m, p, v, "two")
		second := describe(t, m, p, v)
		must(t, m.CloneVolume(ctx, p, v, v.Snapshot("two")))
		renamed := sized(v, "80MiB")
		renamed.Name = "renamed"
		must(t, m.UpdateVolume(ctx, p, v, renamed))

		requireError(t, m.RestoreVolume(ctx, p, v, "one"), api.NotFound, "data' is missing")
		requireError(t, m.RestoreVolume(ctx, p, renamed, "none"), api.NotFound, "snapshot's data are missing")
		must(t, m.RestoreVolume(ctx, p, renamed, "one"))
		requireContent(t, m, p, renamed, first)
		if p.Driver != "dir" {
			usage(t, m, p, renamed, 0, 80<<20, 80<<20)
		}
		setVersion(t, m, p, renamed, "three")
		must(t, m.RestoreVolume(ctx, p, renamed, "two"))
		requireContent(t, m, p, renamed, second)
		must(t, m.DeleteVolume(ctx, p, renamed))
		requireContent(t, m, p, SnapshotVolume("one"), first)
		must(t, deleteAll(m, p))
		requireEmptyPool(t, m, p)
	})
}

func TestConformanceEmptyReplacementKeepsTheSizeAndSurvivesACrash(t *testing.T) {
	withAllPools(t, func(t *testing.T, m *Manager, p Pool) {
		ctx, v := t.Context(), sized(kinds()["custom"]("my-data"), "80MiB")
		must(t, m.CreateVolume(ctx, p, v, richTree))
		full, emptied := describe(t, m, p, v), v
		emptied.Replace = true
		for renames := range 2 {
			if err := dyingAfter(m, p, renames).CreateVolume(ctx, p, emptied, nil); !errors.Is(err, errKilled) {
				t.Fatal(err)
			}
			requireContent(t, m, p, v, full)
		}
		must(t, m.CreateVolume(ctx, p, emptied, nil))
		path, err := m.MountVolume(ctx, p, v)
		must(t, err)
		entries, err := os.ReadDir(path)
		must(t, err)
		for _, entry := range entries {
			if entry.Name() != "lost+found" {
				t.Errorf("%s is left", entry.Name())
			}
		}
		if p.Driver != "dir" {
			usage(t, m, p, v, 0, 80<<20, 80<<20)
		}
		must(t, deleteAll(m, p))
		requireEmptyPool(t, m, p)
	})
}

// A dyingDriver imitates a crash: after some changes, no further one takes place.
type dyingDriver struct {
	driver
	left int
}

var errKilled = errors.New("killed")

func (d *dyingDriver) step(change func() error) error {
	if d.left--; d.left < 0 {
		return errKilled
	}
	return change()
}

func (d *dyingDriver) CloneVolume(ctx context.Context, p Pool, from, to Volume) error {
	return d.step(func() error { return d.driver.CloneVolume(ctx, p, from, to) })
}

func (d *dyingDriver) RenameVolume(ctx context.Context, p Pool, from, to Volume) error {
	return d.step(func() error { return d.driver.RenameVolume(ctx, p, from, to) })
}

func (d *dyingDriver) DeleteVolume(ctx context.Context, p Pool, v Volume) (string, error) {
	if d.left <= 0 {
		return "", errKilled
	}
	return d.driver.DeleteVolume(ctx, p, v)
}

// dyingAfter returns a Manager that is killed after some clones and renames.
func dyingAfter(m *Manager, p Pool, steps int) *Manager {
	dying := restarted(m, func(run runner) runner { return run })
	dying.drivers[p.Driver] = &dyingDriver{m.drivers[p.Driver], steps}
	return dying
}

func TestConformanceInterruptedRestoreLeavesTheOldOrTheNewContent(t *testing.T) {
	withAllPools(t, func(t *testing.T, m *Manager, p Pool) {
		ctx, v := t.Context(), kinds()["custom"]("my-data")
		must(t, m.CreateVolume(ctx, p, v, richTree))
		restored := describe(t, m, p, v)
		if err := dyingAfter(m, p, 1).CloneVolume(ctx, p, v, v.Snapshot("one")); !errors.Is(err, errKilled) {
			t.Fatal(err)
		}
		if ids, err := m.Snapshots(ctx, p); err != nil || len(ids) > 0 {
			t.Errorf("snapshots after a crash: %v, %v", ids, err)
		}
		must(t, m.CloneVolume(ctx, p, v, v.Snapshot("one")))
		setVersion(t, m, p, v, "two")
		old := describe(t, m, p, v)
		for _, c := range []struct {
			steps   int
			restart bool
			want    string
		}{{1, true, old}, {2, false, old}, {2, true, old}, {3, true, restored}} {
			if err := dyingAfter(m, p, c.steps).RestoreVolume(ctx, p, v, "one"); (err == nil) != (c.want == restored) {
				t.Fatalf("after %d steps: %v", c.steps, err)
			}
			if volumes, err := m.Volumes(ctx, p); err != nil || len(volumes) != 2 || volumes[0].Key() != v.Key() || volumes[1].ID != "one" {
				t.Errorf("after %d steps, recovery finds %v, %v", c.steps, volumes, err)
			}
			if c.restart {
				must(t, m.MountPool(ctx, p))
				if names, err := m.drivers[p.Driver].ListVolumes(ctx, p, customDir); err != nil || len(names) != 1 {
					t.Errorf("after %d steps and a restart: %v, %v", c.steps, names, err)
				}
			}
			requireContent(t, m, p, v, c.want)
		}
		_ = dyingAfter(m, p, 2).RestoreVolume(ctx, p, v, "one")
		must(t, deleteAll(m, p))
		requireEmptyPool(t, m, p)
	})
}

func TestConformanceRestoreOnAFullPoolLeavesTheOldOrTheNewContent(t *testing.T) {
	withRealPools(t, func(t *testing.T, m *Manager, p Pool) {
		if p.Driver == "dir" {
			disk := t.TempDir()
			must(t, unix.Mount("tmpfs", disk, "tmpfs", 0, "size=8m"))
			t.Cleanup(func() { _ = unix.Unmount(disk, unix.MNT_DETACH) })
			p = createPool(t, m, Pool{ID: "small", Name: "small", Driver: "dir", Config: map[string]string{"source": disk}})
		}
		ctx, v, ballast := t.Context(), kinds()["custom"]("v"), Volume{Project: "default", Name: "ballast"}
		must(t, m.CreateVolume(ctx, p, v, emptyRootfs))
		setVersion(t, m, p, v, "one")
		restored := describe(t, m, p, v)
		must(t, m.CloneVolume(ctx, p, v, v.Snapshot("one")))
		setVersion(t, m, p, v, "two")
		old := describe(t, m, p, v)
		fillPool(t, m, p, ballast)

		if err := m.RestoreVolume(ctx, p, v, "one"); err == nil {
			requireContent(t, m, p, v, restored)
		} else {
			requireError(t, err, api.DiskFull, "")
			requireContent(t, m, p, v, old)
		}
		must(t, m.DeleteVolume(ctx, p, ballast))
		must(t, m.RestoreVolume(ctx, p, v, "one"))
		requireContent(t, m, p, v, restored)
		must(t, deleteAll(m, p))
		requireEmptyPool(t, m, p)
	})
}

// fillPool creates a volume that takes the rest of a pool. It does not fill a thin pool, which would stall all writes.
func fillPool(t *testing.T, m *Manager, p Pool, ballast Volume) {
	t.Helper()
	if p.Driver == "lvm" {
		space, err := m.PoolResources(t.Context(), p)
		must(t, err)
		ballast.ContentType = api.VolumeBlock
		must(t, m.CreateVolume(t.Context(), p, ballast.withSize(space.Space.Total-space.Space.Used), nil))
		return
	}
	must(t, m.CreateVolume(t.Context(), p, ballast, nil))
	path := filepath.Join(mountPath(t, m, p, ballast), "ballast")
	if p.Driver == "btrfs" {
		file, err := os.Create(path)
		must(t, err)
		defer file.Close()
		for at := int64(0); err == nil; at += 1 << 20 {
			err = unix.Fallocate(int(file.Fd()), 0, at, 1<<20)
		}
	} else if err := writeRandom(path, 300); !errors.Is(err, unix.ENOSPC) {
		t.Fatalf("filling the pool: %v", err)
	}
}
