package storage

import (
	"bytes"
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"sync"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"incusd/internal/host/restic"
)

// outwaitMargin shortens the margins of a Manager, and returns when the change times so far are no longer in doubt.
func outwaitMargin(m *Manager) {
	m.faultMargin, m.writebackMargin = 100*time.Millisecond, 100*time.Millisecond
	time.Sleep(m.faultMargin) // change times follow the real clock
}

func noFreeze(context.Context) (func(), error) { return func() {}, nil }

func withCapture(t *testing.T, m *Manager, p Pool, v Volume, use func(Captured)) {
	t.Helper()
	captured, release, err := m.Capture(t.Context(), []CaptureSource{{Pool: p, Volume: v}}, noFreeze)
	must(t, err)
	defer release()
	use(captured[0])
}

// A skippingReader has restic's rule: it takes a file from its previous backup if the status is the same. It maps a status to
// the content.
type skippingReader map[string][]byte

// backUp returns the content of the files in rootfs, by their names.
func (r skippingReader) backUp(t *testing.T, m *Manager, p Pool, v Volume) map[string][]byte {
	files := map[string][]byte{}
	withCapture(t, m, p, v, func(c Captured) {
		paths, _ := filepath.Glob(c.Path + "/rootfs/*")
		for _, path := range paths {
			var s unix.Stat_t
			must(t, unix.Stat(path, &s))
			status := fmt.Sprint(c.History, filepath.Base(path), s.Ino, s.Size, s.Mtim, s.Ctim)
			if _, known := r[status]; !known {
				content, err := os.ReadFile(path)
				must(t, err)
				r[status] = content
			}
			files[filepath.Base(path)] = r[status]
		}
	})
	return files
}

func requireFiles(t *testing.T, got map[string][]byte, dir string) {
	t.Helper()
	paths, _ := filepath.Glob(dir + "/rootfs/*")
	stale := 0
	for _, path := range paths {
		want, err := os.ReadFile(path)
		must(t, err)
		if !bytes.Equal(got[filepath.Base(path)], want) {
			stale++
		}
	}
	if stale > 0 || len(paths) == 0 {
		t.Errorf("%d of %d files are stale", stale, len(paths))
	}
}

// mapFiles creates files of one page in rootfs, and maps them until the test ends.
func mapFiles(t *testing.T, dir string, count int) (pages [][]byte) {
	for n := range count {
		file, err := os.Create(filepath.Join(dir, "rootfs", strconv.Itoa(n)))
		must(t, err)
		_, err = file.Write(make([]byte, 4096))
		must(t, err)
		page, err := unix.Mmap(int(file.Fd()), 0, 4096, unix.PROT_READ|unix.PROT_WRITE, unix.MAP_SHARED)
		must(t, err)
		must(t, file.Close())
		t.Cleanup(func() { must(t, unix.Munmap(page)) })
		pages = append(pages, page)
	}
	return pages
}

// storeDuring stores to each page once, spread over the duration of do.
func storeDuring(pages [][]byte, do func()) {
	done := make(chan struct{})
	var writer sync.WaitGroup
	defer writer.Wait()
	defer close(done)
	writer.Go(func() {
		for _, page := range pages {
			page[0]++
			select {
			case <-done:
			case <-time.After(100 * time.Microsecond):
			}
		}
	})
	do()
}

func TestConformanceNoCaptureHidesAStoreFromTheNext(t *testing.T) {
	withRealPools(t, func(t *testing.T, m *Manager, p Pool) {
		v, reader := ContainerVolume("1"), skippingReader{}
		must(t, m.CreateVolume(t.Context(), p, v, nil))
		dir := mountPath(t, m, p, v)
		pages := mapFiles(t, dir, 300)

		// A page that is dirty before a capture, and is stored to again after it.
		pages[0][0]++
		outwaitMargin(m)
		reader.backUp(t, m, p, v)
		pages[0][0]++
		outwaitMargin(m)
		requireFiles(t, reader.backUp(t, m, p, v), dir)

		m.faultMargin, m.writebackMargin = defaultFaultMargin, defaultWritebackMargin
		storeDuring(pages, func() { reader.backUp(t, m, p, v) })
		outwaitMargin(m)
		requireFiles(t, reader.backUp(t, m, p, v), dir)
	})
}

func TestCaptureWaitsForAWriteThatBeganLongAgo(t *testing.T) {
	const size = 1 << 20
	withPools(t, []string{"btrfs"}, func(t *testing.T, m *Manager, p Pool) {
		v, reader := ContainerVolume("1"), skippingReader{}
		must(t, m.CreateVolume(t.Context(), p, v, nil))
		dir := mountPath(t, m, p, v)
		must(t, os.WriteFile(dir+"/rootfs/file", bytes.Repeat([]byte{1}, size), 0o600))
		finish := stallWrite(t, dir+"/rootfs/file", size)
		must(t, m.CloneVolume(t.Context(), p, v, v.Snapshot("torn")))
		outwaitMargin(m)
		defer time.AfterFunc(300*time.Millisecond, finish).Stop()
		reader.backUp(t, m, p, v)
		finish()
		requireFiles(t, reader.backUp(t, m, p, v), dir)

		// The snapshot has the same status of the file, and half of its data.
		must(t, m.DeleteVolume(t.Context(), p, v))
		must(t, m.CloneVolume(t.Context(), p, v.Snapshot("torn"), v))
		requireFiles(t, reader.backUp(t, m, p, v), dir)
	})
}

// On thin LVM, the restored volume has the file system ID of the one that it replaces.
func TestConformanceCaptureOfARestoredVolumeHasTheFilesOfTheSnapshot(t *testing.T) {
	withAllPools(t, func(t *testing.T, m *Manager, p Pool) {
		v, reader := Volume{ID: "v", Project: "default", Name: "v"}.withSize(64<<20), skippingReader{}
		must(t, m.CreateVolume(t.Context(), p, v, emptyRootfs))
		dir, err := m.MountVolume(t.Context(), p, v)
		must(t, err)
		t.Run("store", func(t *testing.T) { // its end unmaps the page
			page := mapFiles(t, dir, 1)[0]
			page[0] = 1
			outwaitMargin(m)
			must(t, m.CreateSnapshots(t.Context(), []CaptureSource{{Pool: p, Volume: v}}, []string{"s"}, noFreeze))
			page[0] = 2
		})
		outwaitMargin(m)
		reader.backUp(t, m, p, v)
		must(t, m.DeleteVolume(t.Context(), p, v))
		must(t, m.CloneVolume(t.Context(), p, v.Snapshot("s"), v))
		if got := reader.backUp(t, m, p, v)["0"]; len(got) == 0 || got[0] != 1 {
			t.Errorf("the backup of the restored file begins with %.1x", got)
		}
	})
}

// A bufferingDriver is btrfs with the mappings of ZFS, whose fake does not keep change times.
type bufferingDriver struct{ *btrfsDriver }

func (d bufferingDriver) Features(p Pool) Features {
	features := d.btrfsDriver.Features(p)
	features.BuffersMappings = true
	return features
}

func TestFileStaysInDoubtUntilTheWritebackOfBufferedMappings(t *testing.T) {
	withPools(t, []string{"btrfs"}, func(t *testing.T, m *Manager, p Pool) {
		v, reader, btrfs := ContainerVolume("1"), skippingReader{}, m.drivers["btrfs"].(*btrfsDriver)
		must(t, m.CreateVolume(t.Context(), p, v, nil))
		must(t, os.WriteFile(mountPath(t, m, p, v)+"/rootfs/file", nil, 0o600))
		m.drivers["btrfs"] = bufferingDriver{btrfs}
		defer func() { m.drivers["btrfs"] = btrfs }()
		outwaitMargin(m)
		m.writebackMargin = defaultWritebackMargin
		reader.backUp(t, m, p, v)
		outwaitMargin(m)
		reader.backUp(t, m, p, v)
		reader.backUp(t, m, p, v)
		if len(reader) != 2 {
			t.Errorf("%d of three backups have read the file, want the first two", len(reader))
		}
	})
}

func TestCaptureThatCannotMarkAFileHasAHistoryOfItsOwn(t *testing.T) {
	withPools(t, []string{"btrfs"}, func(t *testing.T, m *Manager, p Pool) {
		v := ContainerVolume("1")
		must(t, m.CreateVolume(t.Context(), p, v, func(_ context.Context, dir string) error { return CreateSubvolumes(dir, []string{"nested"}) }))
		nested := mountPath(t, m, p, v) + "/nested"
		must(t, os.WriteFile(nested+"/file", nil, 0o600))
		must(t, setReadOnly(nested))
		histories := map[string]bool{}
		for range 2 {
			withCapture(t, m, p, v, func(c Captured) { histories[c.History] = true })
		}
		if len(histories) != 2 {
			t.Errorf("the histories: %v", histories)
		}
	})
}

func TestResticInheritsNoStaleFileFromACaptureOfBtrfs(t *testing.T) {
	client := restic.New(restic.Config{Dir: t.TempDir()})
	if _, err := client.Version(t.Context()); err != nil {
		t.Skip(err)
	}
	withPools(t, []string{"btrfs"}, func(t *testing.T, m *Manager, p Pool) {
		ctx, v, repository := t.Context(), ContainerVolume("1"), restic.Repository{URL: t.TempDir(), Password: "secret"}
		_, err := client.Init(ctx, repository)
		must(t, err)
		must(t, m.CreateVolume(ctx, p, v, nil))
		dir, latest := mountPath(t, m, p, v), ""
		backUp := func(c Captured) {
			snapshot, err := client.Backup(ctx, repository, restic.Backup{Host: "1", Parent: latest, Trees: map[string]string{"root": c.Path}})
			must(t, err)
			latest = snapshot.ID
		}
		storeDuring(mapFiles(t, dir, 2000), func() { withCapture(t, m, p, v, backUp) })
		outwaitMargin(m)
		withCapture(t, m, p, v, backUp)

		restored, files := t.TempDir(), map[string][]byte{}
		must(t, client.Restore(ctx, repository, restic.Restore{ID: latest, Path: "root/rootfs", Dir: restored}))
		paths, _ := filepath.Glob(restored + "/*")
		for _, path := range paths {
			files[filepath.Base(path)], _ = os.ReadFile(path)
		}
		requireFiles(t, files, dir)
	})
}
