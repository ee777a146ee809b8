package storage

import (
	"bytes"
	"context"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"incusd/api"
	"incusd/internal/base/durable"
)

// A capturedGroup is a root volume and a custom volume in the pool of a test, and a custom volume in a dir pool.
type capturedGroup struct {
	t       *testing.T
	sources []CaptureSource
	dirs    []string
}

func newCapturedGroup(t *testing.T, m *Manager, p Pool) *capturedGroup {
	data := Volume{ID: "v1", Project: "default", Name: "data", Config: map[string]string{"size": "32MiB"}}
	g := &capturedGroup{t: t, sources: []CaptureSource{
		{Pool: p, Volume: ContainerVolume("1")}, {Pool: p, Volume: data}, {Pool: otherDirPool(t, m), Volume: data},
	}}
	for _, source := range g.sources {
		must(t, m.CreateVolume(t.Context(), source.Pool, source.Volume, richTree))
		dir, err := m.MountVolume(t.Context(), source.Pool, source.Volume)
		must(t, err)
		g.dirs = append(g.dirs, dir)
	}
	g.write("before")
	return g
}

func (g *capturedGroup) write(text string) {
	for _, dir := range g.dirs {
		must(g.t, os.WriteFile(filepath.Join(dir, "rootfs", "version"), []byte(text), 0o644))
	}
}

// freeze stands for a container that writes until it is frozen, and again as soon as it is thawed.
func (g *capturedGroup) freeze(context.Context) (func(), error) {
	g.write("frozen")
	return func() { g.write("thawed") }, nil
}

func (g *capturedGroup) deleteSources(m *Manager) {
	for _, source := range g.sources {
		must(g.t, m.DeleteVolume(g.t.Context(), source.Pool, source.Volume))
	}
}

func requireVersionIn(t *testing.T, dir, want string) {
	t.Helper()
	if got, err := os.ReadFile(filepath.Join(dir, "rootfs", "version")); string(got) != want {
		t.Errorf("%s has %q, want %q: %v", dir, got, want, err)
	}
}

func TestConformanceCaptureIsOneMomentAndOutlivesItsSources(t *testing.T) {
	withAllPools(t, func(t *testing.T, m *Manager, p Pool) {
		g := newCapturedGroup(t, m, p)
		captured, release, err := m.Capture(t.Context(), g.sources, g.freeze)
		must(t, err)
		defer release()
		requireVersionIn(t, g.dirs[0], "thawed")
		g.deleteSources(m)
		must(t, m.MountPool(t.Context(), p)) // it sweeps
		for _, c := range captured {
			requireVersionIn(t, c.Path, "frozen")
		}
		release()
		requireEmptyPool(t, m, p)
		requireEmptyPool(t, m, g.sources[2].Pool)
	})
}

func TestConformanceNextDaemonDeletesACapture(t *testing.T) {
	withAllPools(t, func(t *testing.T, m *Manager, p Pool) {
		g := newCapturedGroup(t, m, p)
		_, release, err := m.Capture(t.Context(), g.sources[:2], g.freeze)
		must(t, err)
		defer release()
		next := restarted(m, func(run runner) runner { return run })
		must(t, next.MountPool(t.Context(), p))
		g.deleteSources(next)
		requireEmptyPool(t, next, p)
	})
}

func TestConformanceFailedFreezeLeavesNoCapture(t *testing.T) {
	withAllPools(t, func(t *testing.T, m *Manager, p Pool) {
		g := newCapturedGroup(t, m, p)
		_, _, err := m.Capture(t.Context(), g.sources, func(context.Context) (func(), error) { return nil, errInjected })
		if !errors.Is(err, errInjected) {
			t.Errorf("the capture: %v", err)
		}
		g.deleteSources(m)
		requireEmptyPool(t, m, p)
		requireEmptyPool(t, m, g.sources[2].Pool)
	})
}

func TestConformanceCaptureFreezesOnlyWithoutOneAtomicSnapshot(t *testing.T) {
	withAllPools(t, func(t *testing.T, m *Manager, p Pool) {
		g := newCapturedGroup(t, m, p)
		copies := p.Driver == "dir" || p.Driver == "lvm" && m.drivers["lvm"].(*lvmDriver).thinPool(p) == ""
		for count, want := range map[int]bool{1: copies, 2: p.Driver != "zfs"} {
			frozen := false
			_, release, err := m.Capture(t.Context(), g.sources[:count], func(context.Context) (func(), error) {
				frozen = true
				return func() {}, nil
			})
			must(t, err)
			release()
			if frozen != want {
				t.Errorf("%d volumes: frozen is %t", count, frozen)
			}
		}
	})
}

// A capture that is a copy keeps only the modification times.
func TestConformanceCapturesKeepInodesAndChangeTimes(t *testing.T) {
	withRealPools(t, func(t *testing.T, m *Manager, p Pool) {
		isCopy := p.Driver == "dir" || p.Driver == "lvm" && m.drivers["lvm"].(*lvmDriver).thinPool(p) == ""
		g := newCapturedGroup(t, m, p)
		must(t, os.WriteFile(filepath.Join(g.dirs[0], "unchanged"), []byte("x"), 0o644))
		outwaitMargin(m)
		var seen [2]unix.Stat_t
		var histories [2]string
		for n := range seen {
			captured, release, err := m.Capture(t.Context(), g.sources[:2], g.freeze)
			must(t, err)
			err = unix.Stat(filepath.Join(captured[0].Path, "unchanged"), &seen[n])
			histories[n] = captured[0].History
			release()
			must(t, err)
		}
		isSameInode := seen[0].Ino == seen[1].Ino && seen[0].Ctim == seen[1].Ctim
		if seen[0].Mtim != seen[1].Mtim || !isCopy && !isSameInode || histories[0] != histories[1] {
			t.Errorf("first %+v, then %+v, with the histories %q", seen[0], seen[1], histories)
		}
	})
}

func TestConformanceCaptureOfABlockVolume(t *testing.T) {
	withRealPools(t, func(t *testing.T, m *Manager, p Pool) {
		v := Volume{ID: "b", Project: "default", Name: "b", ContentType: api.VolumeBlock}
		image := slices.Repeat([]byte("image..."), 1<<19)
		must(t, m.CreateBlockVolume(t.Context(), p, v, int64(len(image)), bytes.NewReader(image)))
		captured, release, err := m.Capture(t.Context(), []CaptureSource{{Pool: p, Volume: v}}, func(context.Context) (func(), error) { return func() {}, nil })
		must(t, err)
		defer release()
		must(t, m.DeleteVolume(t.Context(), p, v))
		if got, err := os.ReadFile(captured[0].Path); !bytes.Equal(got, image) {
			t.Errorf("the capture has %d other bytes: %v", len(got), err)
		}
	})
}

func TestConformanceSnapshotsOfAGroupAreOneMoment(t *testing.T) {
	withAllPools(t, func(t *testing.T, m *Manager, p Pool) {
		g, ids := newCapturedGroup(t, m, p), []string{"s0", "s1", "s2"}
		must(t, m.CreateSnapshots(t.Context(), g.sources, ids, g.freeze))
		for n, source := range g.sources {
			clone := source.Volume
			clone.ID, clone.Name = "clone", "clone"
			must(t, m.CloneVolume(t.Context(), source.Pool, source.Volume.Snapshot(ids[n]), clone))
			dir, err := m.MountVolume(t.Context(), source.Pool, clone)
			must(t, err)
			requireVersionIn(t, dir, "frozen")
		}
		must(t, errors.Join(deleteAll(m, p), deleteAll(m, g.sources[2].Pool)))
		requireEmptyPool(t, m, p)
	})
}

func TestCaptureIsRefusedWithoutRoomForItsCopy(t *testing.T) {
	withPools(t, []string{"dir"}, func(t *testing.T, m *Manager, _ Pool) {
		disk := t.TempDir()
		must(t, unix.Mount("tmpfs", disk, "tmpfs", 0, "size=32m"))
		t.Cleanup(func() { _ = unix.Unmount(disk, unix.MNT_DETACH) })
		p, v := createPool(t, m, Pool{ID: "small", Name: "small", Driver: "dir", Config: map[string]string{"source": disk}}), ContainerVolume("1")
		must(t, m.CreateVolume(t.Context(), p, v, nil))
		must(t, writeRandom(filepath.Join(mountPath(t, m, p, v), "big"), 20))
		_, _, err := m.Capture(t.Context(), []CaptureSource{{Pool: p, Volume: v}}, nil)
		requireError(t, err, api.DiskFull, "needs 21 MiB")
	})
}

func TestCapturedSubvolumesCanBeCreatedAgain(t *testing.T) {
	withPools(t, []string{"btrfs"}, func(t *testing.T, m *Manager, p Pool) {
		ctx, v, nested := t.Context(), ContainerVolume("1"), []string{"rootfs/a", "rootfs/a/b/c", "rootfs/z"}
		create := func(paths ...string) error {
			return m.CreateVolume(ctx, p, v, func(_ context.Context, dir string) error { return CreateSubvolumes(dir, paths) })
		}
		for _, hostile := range []string{"../out", "/out", "", ".", "a/../b"} {
			requireError(t, create(hostile), api.BadRequest, "Invalid path")
		}
		must(t, create(nested[2], nested[1], nested[0]))
		frozen := false
		captured, release, err := m.Capture(ctx, []CaptureSource{{Pool: p, Volume: v}}, func(context.Context) (func(), error) {
			frozen = true
			return func() {}, nil
		})
		must(t, err)
		defer release()
		if !frozen || !slices.Equal(captured[0].Subvolumes, nested) {
			t.Errorf("frozen: %t, subvolumes: %q", frozen, captured[0].Subvolumes)
		}
	})
}

func TestConformanceCopiesOfAGroupAreOfOneMoment(t *testing.T) {
	withAllPools(t, func(t *testing.T, m *Manager, p Pool) {
		g := newCapturedGroup(t, m, p)
		var copies []Volume
		for _, source := range g.sources {
			to := source.Volume
			to.ID, to.Name = "copy-"+to.ID, "copy"
			copies = append(copies, to)
		}
		err := m.CopyVolumes(t.Context(), g.sources, copies, func(context.Context) (func(), error) { return nil, errInjected })
		if !errors.Is(err, errInjected) {
			t.Errorf("after a failed freeze: %v", err)
		}
		must(t, m.CopyVolumes(t.Context(), g.sources, copies, g.freeze))
		for n, source := range g.sources {
			dir, err := m.MountVolume(t.Context(), source.Pool, copies[n])
			must(t, err)
			requireVersionIn(t, dir, "frozen")
			must(t, m.DeleteVolume(t.Context(), source.Pool, copies[n]))
		}
		g.deleteSources(m)
		requireEmptyPool(t, m, p)
		requireEmptyPool(t, m, g.sources[2].Pool)
	})
}

func TestConformanceCopyHasTheContentOfTheFreeze(t *testing.T) {
	withAllPools(t, func(t *testing.T, m *Manager, p Pool) {
		g := newCapturedGroup(t, m, p)
		for _, source := range g.sources[:2] {
			g.write("before")
			want, to := "before", source.Volume
			if m.NeedsFreeze(p, source.Volume) {
				want = "frozen"
			}
			to.ID, to.Name = "copy", "copy"
			err := m.CopyVolume(t.Context(), source, to, func(context.Context) (func(), error) { return nil, errInjected })
			if want == "frozen" && !errors.Is(err, errInjected) {
				t.Errorf("after a failed freeze: %v", err)
			}
			must(t, m.DeleteVolume(t.Context(), p, to))
			for _, freeze := range []Freezer{g.freeze, nil} {
				must(t, m.CopyVolume(t.Context(), source, to, freeze))
				dir, err := m.MountVolume(t.Context(), p, to)
				must(t, err)
				requireVersionIn(t, dir, want)
				must(t, m.DeleteVolume(t.Context(), p, to))
				want = "idle"
				g.write(want)
			}
		}
		g.deleteSources(m)
		requireEmptyPool(t, m, p)
	})
}

func TestConformanceSnapshotEqualsItsVolumeWhetherIdleOrInUse(t *testing.T) {
	withRealPools(t, func(t *testing.T, m *Manager, p Pool) {
		v := ContainerVolume("1")
		must(t, m.CreateVolume(t.Context(), p, v, richTree))
		busy := func(context.Context) (func(), error) { return nil, errInjected }
		for id, c := range map[string]struct{ freeze, exclude Freezer }{"idle": {}, "running": {freeze: noFreeze}, "session": {exclude: busy}} {
			must(t, m.CreateSnapshots(t.Context(), []CaptureSource{{Pool: p, Volume: v, Exclude: c.exclude}}, []string{id}, c.freeze))
			requireContent(t, m, p, v.Snapshot(id), describe(t, m, p, v))
			must(t, m.DeleteVolume(t.Context(), p, v.Snapshot(id)))
		}
	})
}

// The file is too young for the first pass.
func TestSnapshotOnDirCopiesNewFilesBeforeTheFreeze(t *testing.T) {
	withPools(t, []string{"dir"}, func(t *testing.T, m *Manager, p Pool) {
		v := ContainerVolume("1")
		must(t, m.CreateVolume(t.Context(), p, v, nil))
		must(t, writeRandom(mountPath(t, m, p, v)+"/big", 2*fewChanges/mebibyte))
		var atFreeze, atEnd unix.Stat_t
		root := m.features(p).Root
		must(t, m.CreateSnapshots(t.Context(), []CaptureSource{{Pool: p, Volume: v}}, []string{"s"}, func(context.Context) (func(), error) {
			return func() {}, unix.Stat(v.Snapshot("s").staging().pathIn(root)+"/big", &atFreeze)
		}))
		must(t, unix.Stat(v.Snapshot("s").pathIn(root)+"/big", &atEnd))
		if atEnd.Ctim != atFreeze.Ctim {
			t.Error("the file was copied again during the freeze")
		}
	})
}

//test:norace
func TestTreeThatIsTooDeepForPassesIsClonedIfNothingCanRedirectThat(t *testing.T) {
	withPools(t, []string{"dir"}, func(t *testing.T, m *Manager, p Pool) {
		source, deep := CaptureSource{Pool: p, Volume: ContainerVolume("1")}, strings.Repeat("/d", 1100)
		must(t, m.CreateVolume(t.Context(), p, source.Volume, nil))
		must(t, os.MkdirAll(mountPath(t, m, p, source.Volume)+deep, 0o700))
		must(t, m.CreateSnapshots(t.Context(), []CaptureSource{source}, []string{"s"}, noFreeze))
		_, err := os.Stat(SnapshotVolume("s").pathIn(m.features(p).Root) + deep)
		must(t, err)

		source.Exclude = func(context.Context) (func(), error) { return nil, errInjected }
		if err := m.CreateSnapshots(t.Context(), []CaptureSource{source}, []string{"t"}, noFreeze); !errorContains(err, "too deeply") {
			t.Errorf("beside a file session: %v", err)
		}
		must(t, m.DeleteVolume(t.Context(), p, SnapshotVolume("s")))
		must(t, m.DeleteVolume(t.Context(), p, source.Volume))
		requireEmptyPool(t, m, p)
	})
}

// moveDuringTheFreeze returns a Freezer that moves the file "big" to the other one of the directories a and b.
func moveDuringTheFreeze(dir string) Freezer {
	return func(context.Context) (func(), error) {
		err := os.Rename(dir+"/a/big", dir+"/b/big")
		if errors.Is(err, os.ErrNotExist) {
			err = os.Rename(dir+"/b/big", dir+"/a/big")
		}
		return func() {}, err
	}
}

func TestConformanceCopyNeedsRoomForAMovedFileOnlyOnce(t *testing.T) {
	pools := []string{"dir"}
	if *realDrivers {
		pools = append(pools, "lvm-thick")
	}
	withPools(t, pools, func(t *testing.T, m *Manager, p Pool) {
		if p.Driver == "dir" { // with room for the file and one copy
			disk := mountExt4(t, filepath.Join(t.TempDir(), "disk"), 96*mebibyte)
			p = createPool(t, m, Pool{ID: "small", Name: "small", Driver: "dir", Config: map[string]string{"source": disk}})
		}
		busy := func(context.Context) (func(), error) { return nil, errInjected }
		source := CaptureSource{Pool: p, Volume: ContainerVolume("1"), Exclude: busy}
		must(t, m.CreateVolume(t.Context(), p, source.Volume, nil))
		dir := mountPath(t, m, p, source.Volume)
		must(t, errors.Join(os.Mkdir(dir+"/a", 0o755), os.Mkdir(dir+"/b", 0o755), writeRandom(dir+"/a/big", 33)))
		for range 2 { // in one of the directions, the new name comes first
			must(t, m.CreateSnapshots(t.Context(), []CaptureSource{source}, []string{"s"}, moveDuringTheFreeze(dir)))
			requireContent(t, m, p, SnapshotVolume("s"), describe(t, m, p, source.Volume))
			must(t, m.DeleteVolume(t.Context(), p, SnapshotVolume("s")))
		}
		if p.Driver != "dir" {
			return
		}

		err := m.CreateSnapshots(t.Context(), []CaptureSource{source}, []string{"s"}, func(context.Context) (func(), error) {
			space, err := durable.SpaceOf(dir)
			return func() {}, errors.Join(err, writeRandom(dir+"/more", space.Free/mebibyte-1))
		})
		requireError(t, err, api.DiskFull, "a copy of")
		must(t, m.DeleteVolume(t.Context(), p, source.Volume))
		requireEmptyPool(t, m, p)
	})
}

// A tightLVM is thin LVM that copies its volumes as thick LVM does, but with less room to spare.
type tightLVM struct{ *lvmDriver }

func (tightLVM) CanCapture(context.Context, *capture) (bool, error) { return false, nil }

func (tightLVM) PlanCopy(ctx context.Context, c *capture, source string) (uint64, error) {
	used, err := diskUsage(ctx, source)
	c.to = c.to.withSize(used/mebibyte*mebibyte + 16*mebibyte)
	return used, err
}

func TestVolumeMayOutgrowTheSizeThatItsCopyWasGiven(t *testing.T) {
	withPools(t, []string{"lvm"}, func(t *testing.T, m *Manager, p Pool) {
		v, lvm := ContainerVolume("1"), m.drivers["lvm"].(*lvmDriver)
		must(t, m.CreateVolume(t.Context(), p, v, nil))
		dir := mountPath(t, m, p, v)
		m.drivers["lvm"] = tightLVM{lvm}
		defer func() { m.drivers["lvm"] = lvm }()
		grow := func(context.Context) (func(), error) { return func() {}, writeRandom(dir+"/big", 20) }
		must(t, m.CreateSnapshots(t.Context(), []CaptureSource{{Pool: p, Volume: v}}, []string{"s"}, grow))
		requireContent(t, m, p, v.Snapshot("s"), describe(t, m, p, v))
	})
}
