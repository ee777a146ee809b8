package storage

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"incusd/api"
	"incusd/internal/host/archive"
)

// expectRootfs returns a function for ReadVolume that checks the names and an owner in a root volume.
func expectRootfs(t *testing.T, want string) func(dir string) error {
	return func(dir string) error {
		if got := names(t, filepath.Join(dir, "rootfs")); got != want {
			t.Errorf("the volume has %q, want %q", got, want)
		}
		requireOwner(t, filepath.Join(dir, "rootfs", "bin", "su"), 7, 8, 0o4755)
		return nil
	}
}

func TestConformanceReadExcludesChangesAfterRelease(t *testing.T) {
	withAllPools(t, func(t *testing.T, m *Manager, p Pool) {
		one := container("1")
		requireError(t, m.ReadVolume(t.Context(), p, one, nil, nil), api.NotFound, "aren't in the storage pool")
		must(t, m.CreateVolume(t.Context(), p, one, (&testImage{}).unpack))
		rootfs := filepath.Join(mountPath(t, m, p, one), "rootfs")
		write(t, filepath.Join(rootfs, "mine"))
		before := remainingVolumes(t, m, p)
		free := false
		must(t, m.ReadVolume(t.Context(), p, one, func() {
			free = true
			write(t, filepath.Join(rootfs, "later"))
			if images, err := m.Images(t.Context(), p); err != nil || strings.Join(images, " ") != fingerprint {
				t.Errorf("while it is read, the pool has the images %v, %v", images, err)
			}
		}, expectRootfs(t, "bin mine")))
		if free != m.AtomicSnapshots(p) {
			t.Errorf("released: %v", free)
		}
		if after := remainingVolumes(t, m, p); len(after) != len(before) {
			t.Errorf("there were %v, and are %v", before, after)
		}
	})
}

func TestPackingFailsIfTheVolumeIsDeletedMeanwhile(t *testing.T) {
	withAllPools(t, func(t *testing.T, m *Manager, p Pool) {
		if p.Driver != "dir" {
			return
		}
		must(t, m.CreateVolume(t.Context(), p, container("1"), (&testImage{}).unpack))
		at := mountPath(t, m, p, container("1"))
		once := deleting(func() { must(t, os.Rename(at, at+stagingSuffix)) })
		pack := func(dir string) error { return archive.PackAs(t.Context(), dir, "", nil, &once) }
		if err := m.ReadVolume(t.Context(), p, container("1"), nil, pack); err == nil {
			t.Error("the files are packed as if nothing was missing")
		}
	})
}

// deleting is a writer that calls itself before the first write.
type deleting func()

func (d *deleting) Write(p []byte) (int, error) {
	if *d != nil {
		(*d)()
		*d = nil
	}
	return len(p), nil
}

func TestConformanceMountingAPoolDeletesOnlyAbandonedSnapshots(t *testing.T) {
	withPools(t, []string{"btrfs", "zfs"}, func(t *testing.T, m *Manager, p Pool) {
		ctx, v, d := t.Context(), container("1"), m.drivers[p.Driver]
		must(t, m.CreateVolume(ctx, p, v, (&testImage{}).unpack))
		mountPath(t, m, p, v)
		before := remainingVolumes(t, m, p)
		// Every release has used these names.
		for _, abandoned := range []Volume{{Kind: kindTemporary, ID: "copy-WHOLE"}, {Kind: kindTemporary, ID: "copy-HALF", suffix: stagingSuffix}} {
			must(t, d.(Snapshotter).Snapshot(ctx, p, v, abandoned))
			_, err := d.MountVolume(ctx, p, abandoned)
			must(t, err)
		}
		if images, err := m.Images(ctx, p); err != nil || !slices.Equal(images, []string{fingerprint}) {
			t.Errorf("images: %v, %v", images, err)
		}
		must(t, m.ReadVolume(ctx, p, v, func() { must(t, m.MountPool(ctx, p)) }, expectRootfs(t, "bin")))
		if after := remainingVolumes(t, m, p); !slices.Equal(after, before) {
			t.Errorf("volumes: %v, want %v", after, before)
		}
	})
}
