package storage

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"incusd/api"
)

// smallDirPool returns a dir pool on a file system of 8 MiB without reflinks.
func smallDirPool(t *testing.T, m *Manager) Pool {
	disk := t.TempDir()
	must(t, unix.Mount("tmpfs", disk, "tmpfs", 0, "size=8m"))
	t.Cleanup(func() { _ = unix.Unmount(disk, unix.MNT_DETACH) })
	return createPool(t, m, Pool{ID: "small", Name: "small", Driver: "dir", Config: map[string]string{"source": disk}})
}

func TestConformanceSupersedingCloneTrustsNoForgedFile(t *testing.T) {
	withRealPools(t, func(t *testing.T, m *Manager, p Pool) {
		ctx, old, next := t.Context(), ContainerVolume("old"), ContainerVolume("next")
		next.Supersedes = old.ID
		must(t, m.CreateVolume(ctx, p, old, richTree))
		at := func(name string) string { return filepath.Join(mountPath(t, m, p, old), "rootfs", name) }
		must(t, errors.Join(os.WriteFile(at("same"), []byte("same"), 0o644), os.WriteFile(at("linked"), nil, 0o644)))
		want := describe(t, m, p, old)
		must(t, m.CloneVolume(ctx, p, old, old.Snapshot("one")))

		before, err := os.Stat(at("version"))
		must(t, err)
		setVersion(t, m, p, old, "VERSION")
		must(t, errors.Join(
			os.Chtimes(at("version"), before.ModTime(), before.ModTime()), os.Chown(at("acl"), 3, 4),
			unix.Setxattr(at("xattr"), "user.note", []byte("HELLO"), 0), unix.Removexattr(at("cap"), "security.capability"),
			os.Link(at("linked"), at("another")),
		))
		must(t, m.CloneVolume(ctx, p, old.Snapshot("one"), next))
		must(t, os.WriteFile(at("another"), []byte("changed"), 0o644))
		must(t, m.DeleteVolume(ctx, p, old))
		requireContent(t, m, p, next, want)

		must(t, os.WriteFile(filepath.Join(mountPath(t, m, p, next), "rootfs/same"), []byte("SAME"), 0o644))
		requireContent(t, m, p, old.Snapshot("one"), want)
		must(t, deleteAll(m, p))
	})
}

func TestConformanceSupersedingCloneNeedsSpaceOnlyForChangedFiles(t *testing.T) {
	withPools(t, []string{"dir"}, func(t *testing.T, m *Manager, _ Pool) {
		ctx, p, old, next := t.Context(), smallDirPool(t, m), ContainerVolume("old"), ContainerVolume("next")
		m.reserve = nil // the copy itself must meet the full disk
		next.Supersedes = old.ID
		must(t, m.CreateVolume(ctx, p, old, nil))
		big := filepath.Join(mountPath(t, m, p, old), "rootfs/big")
		must(t, writeRandom(big, 3))
		setVersion(t, m, p, old, "one")
		want := describe(t, m, p, old)
		must(t, m.CloneVolume(ctx, p, old, old.Snapshot("one")))

		must(t, os.Chown(big, 1, 1))
		changed := describe(t, m, p, old)
		requireError(t, m.CloneVolume(ctx, p, old.Snapshot("one"), next), api.DiskFull, "")
		requireContent(t, m, p, old, changed) // also its link counts

		must(t, os.Chown(big, 0, 0))
		must(t, m.CloneVolume(ctx, p, old.Snapshot("one"), next))
		must(t, m.DeleteVolume(ctx, p, old))
		requireContent(t, m, p, next, want)
		must(t, deleteAll(m, p))
		requireEmptyPool(t, m, p)
	})
}

func TestConformanceUnshareSeparatesTheVolumesOfAnInterruptedRestore(t *testing.T) {
	withPools(t, []string{"dir"}, func(t *testing.T, m *Manager, _ Pool) {
		ctx, p, old, next := t.Context(), smallDirPool(t, m), ContainerVolume("old"), ContainerVolume("next")
		m.reserve = nil // the pool is too small for one
		next.Supersedes = old.ID
		must(t, m.CreateVolume(ctx, p, old, richTree))
		want := describe(t, m, p, old)
		must(t, m.CloneVolume(ctx, p, old, old.Snapshot("one")))
		must(t, m.CloneVolume(ctx, p, old.Snapshot("one"), next))
		if describe(t, m, p, old) == want {
			t.Fatal("no file has gained a link")
		}
		must(t, m.Unshare(ctx, p, ContainerVolume(next.ID)))
		requireContent(t, m, p, next, want)
		setVersion(t, m, p, next, "changed")
		requireContent(t, m, p, old, want)
		must(t, deleteAll(m, p))
		requireEmptyPool(t, m, p)
	})
}

func TestDirClonesATreeThatIsTooDeepForTheParallelCopy(t *testing.T) {
	if os.Geteuid() != 0 {
		t.Skip("changing the owners of files needs root")
	}
	m, _ := newTestManager(t)
	ctx, p, v := t.Context(), smallDirPool(t, m), ContainerVolume("1")
	must(t, m.CreateVolume(ctx, p, v, emptyRootfs))
	deep := filepath.Join("rootfs", strings.Repeat("a/", 1100), "file")
	must(t, os.MkdirAll(filepath.Dir(filepath.Join(mountPath(t, m, p, v), deep)), 0o755))
	must(t, os.WriteFile(filepath.Join(mountPath(t, m, p, v), deep), []byte("deep"), 0o644))
	must(t, m.CloneVolume(ctx, p, v, ContainerVolume("2")))
	if got, err := os.ReadFile(filepath.Join(mountPath(t, m, p, ContainerVolume("2")), deep)); string(got) != "deep" {
		t.Errorf("the clone has %q: %.200v", got, err)
	}
}

func TestConformanceVolumeWithImmutableFilesIsDeleted(t *testing.T) {
	withPools(t, []string{"dir", "btrfs"}, func(t *testing.T, m *Manager, p Pool) {
		v, outside := ContainerVolume("1"), filepath.Join(t.TempDir(), "outside")
		must(t, m.CreateVolume(t.Context(), p, v, emptyRootfs))
		root := filepath.Join(mountPath(t, m, p, v), "rootfs")
		must(t, os.Mkdir(filepath.Join(root, "dir"), 0o755))
		for _, file := range []string{filepath.Join(root, "dir", "file"), filepath.Join(root, "log"), outside} {
			must(t, os.WriteFile(file, nil, 0o644))
		}
		must(t, os.Symlink(outside, filepath.Join(root, "dir", "link")))
		must(t, os.Symlink(filepath.Dir(outside), filepath.Join(root, "dir", "parent")))
		mustRun(t, "chattr", "+a", filepath.Join(root, "log"))
		mustRun(t, "chattr", "+i", filepath.Join(root, "dir", "file"), filepath.Join(root, "dir"), outside)
		defer mustRun(t, "chattr", "-i", outside)
		must(t, m.DeleteVolume(t.Context(), p, v))
		requireEmptyPool(t, m, p)
		if os.Remove(outside) == nil {
			t.Error("a file outside the volume has lost its flag")
		}
	})
}
