package storage

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"golang.org/x/sys/unix"

	"incusd/api"
)

const fingerprint = "0123456789abcdef"

// A testImage writes the files of a small image, and counts its calls.
type testImage struct{ unpacked atomic.Int32 }

func (i *testImage) unpack(_ context.Context, into string) error {
	i.unpacked.Add(1)
	bin := filepath.Join(into, "rootfs", "bin")
	return errors.Join(os.MkdirAll(bin, 0o755), os.WriteFile(filepath.Join(into, "metadata.yaml"), []byte("architecture: x86_64\n"), 0o600),
		os.WriteFile(filepath.Join(bin, "su"), make([]byte, 1<<20), 0o755), os.Chown(filepath.Join(bin, "su"), 7, 8), unix.Chmod(filepath.Join(bin, "su"), 0o4755),
		os.Symlink("su", filepath.Join(bin, "sh")), unix.Setxattr(filepath.Join(bin, "su"), "user.x", []byte("y"), 0))
}

// container returns a container volume that is created from the test image.
func container(id string) Volume { return Volume{Kind: KindContainer, ID: id, Image: fingerprint} }

func sized(v Volume, size string) Volume {
	v.Config = map[string]string{"size": size}
	return v
}

// cachesImages is false for thick LVM, which unpacks the image for each instance.
func cachesImages(m *Manager, p Pool) bool { return m.drivers[p.Driver].Features(p).CachesImages }

// remainingVolumes lists the pool's volumes and mount points, complete or not.
func remainingVolumes(t *testing.T, m *Manager, p Pool) []string {
	t.Helper()
	found, err := filepath.Glob(filepath.Join(m.cfg.Dir, "storage-pools", p.Name, "*", "*"))
	must(t, err)
	switch d := m.drivers[p.Driver].(type) {
	case *lvmDriver:
		more, err := d.ownedLogical(t.Context(), p, volumeDirs...)
		must(t, err)
		found = append(found, more...)
	case *zfsDriver:
		for _, dir := range append([]string{legacyDeletedDir}, volumeDirs...) {
			more, err := d.children(t.Context(), d.dataset(p)+"/"+dir)
			must(t, err)
			found = append(found, more...)
		}
	}
	return found
}

// listed is names without lost+found.
func listed(t *testing.T, dir string) string {
	t.Helper()
	return strings.TrimPrefix(names(t, dir), "lost+found ")
}

// mountPath mounts a volume and returns its directory.
func mountPath(t *testing.T, m *Manager, p Pool, r Volume) string {
	t.Helper()
	path, err := m.MountVolume(t.Context(), p, r)
	must(t, err)
	return path
}

func TestConformanceContainersOfOneImageAreIndependent(t *testing.T) {
	withAllPools(t, func(t *testing.T, m *Manager, p Pool) {
		image := &testImage{}
		one, two := container("1"), container("2")
		_, err := m.MountVolume(t.Context(), p, one)
		requireError(t, err, api.NotFound, "aren't in the storage pool")
		must(t, m.CreateVolume(t.Context(), p, one, image.unpack))
		su := filepath.Join(mountPath(t, m, p, one), "rootfs", "bin", "su")
		requireOwner(t, su, 7, 8, 0o4755)
		value := make([]byte, 9)
		if n, err := unix.Getxattr(su, "user.x", value); err != nil || string(value[:n]) != "y" {
			t.Errorf("its attribute is %q, %v", value[:max(n, 0)], err)
		}
		must(t, os.WriteFile(filepath.Join(mountPath(t, m, p, one), "rootfs", "mine"), nil, 0o600))
		must(t, m.CreateVolume(t.Context(), p, one, image.unpack)) // a retry
		must(t, m.CreateVolume(t.Context(), p, two, image.unpack))
		if got := names(t, filepath.Join(mountPath(t, m, p, one), "rootfs")); got != "bin mine" {
			t.Errorf("the first has %s", got)
		}
		if got := listed(t, mountPath(t, m, p, two)) + " " + names(t, filepath.Join(mountPath(t, m, p, two), "rootfs")); got != "metadata.yaml rootfs bin" {
			t.Errorf("the second has %s", got)
		}
		parent := filepath.Dir(mountPath(t, m, p, one))
		requireOwner(t, parent, 0, 0, 0o700) // it contains setuid programs

		requireError(t, m.DeletePool(t.Context(), p), api.InUse, "2 volumes")
		must(t, m.MountPool(t.Context(), p))
		if !cachesImages(m, p) {
			return
		}
		if n := image.unpacked.Load(); n != 1 {
			t.Errorf("the image was unpacked %d times", n)
		}
		if unpacked, err := m.Images(t.Context(), p); err != nil || fmt.Sprint(unpacked) != "["+fingerprint+"]" {
			t.Errorf("the pool has the images %v, %v", unpacked, err)
		}
		must(t, m.DeleteVolume(t.Context(), p, ImageVolume(fingerprint)))
		must(t, m.DeleteVolume(t.Context(), p, ImageVolume(fingerprint)))
		if unpacked, err := m.Images(t.Context(), p); err != nil || len(unpacked) > 0 {
			t.Errorf("the pool has the images %v, %v", unpacked, err)
		}
		if !lexists(filepath.Join(mountPath(t, m, p, two), "rootfs", "bin", "sh")) {
			t.Error("the instance has lost its files with the image")
		}
		must(t, m.CreateVolume(t.Context(), p, container("3"), image.unpack))
		if n := image.unpacked.Load(); n != 2 {
			t.Errorf("the image was unpacked %d times after it was deleted", n)
		}
		for _, id := range []string{"1", "2", "3", "3"} {
			must(t, m.DeleteVolume(t.Context(), p, container(id)))
		}
		if lexists(filepath.Dir(filepath.Dir(su))) {
			t.Error("a deleted instance has left files")
		}
		if left := remainingVolumes(t, m, p); len(left) != 1 {
			t.Errorf("besides the image there is something left: %v", left)
		}
		must(t, m.DeletePool(t.Context(), p)) // with the image
		if left := leftovers(t, m.cfg.Dir); len(left) > 0 {
			t.Errorf("left behind: %v", left)
		}
	})
}

func TestConformanceCloneOutlivesItsSource(t *testing.T) {
	withAllPools(t, func(t *testing.T, m *Manager, p Pool) {
		image := &testImage{}
		one, two := container("1"), ContainerVolume("2")
		requireError(t, m.CloneVolume(t.Context(), p, one, two), api.NotFound, "aren't in the storage pool")
		requireError(t, m.CloneVolume(t.Context(), p, one, one), api.NotFound, "aren't in the storage pool")
		must(t, m.CreateVolume(t.Context(), p, one, image.unpack))
		write(t, filepath.Join(mountPath(t, m, p, one), "rootfs", "mine"))
		must(t, m.CloneVolume(t.Context(), p, one, two))
		must(t, m.DeleteVolume(t.Context(), p, one))
		must(t, m.CloneVolume(t.Context(), p, one, two)) // a retry
		if got := names(t, filepath.Join(mountPath(t, m, p, two), "rootfs")); got != "bin mine" {
			t.Errorf("the copy has %s", got)
		}
		requireOwner(t, filepath.Join(mountPath(t, m, p, two), "rootfs", "bin", "su"), 7, 8, 0o4755)
	})
}

func TestCloneIncludesNestedSubvolumes(t *testing.T) {
	withAllPools(t, func(t *testing.T, m *Manager, p Pool) {
		if p.Driver != "btrfs" {
			return
		}
		must(t, m.CreateVolume(t.Context(), p, ContainerVolume("1"), nil))
		rootfs := filepath.Join(mountPath(t, m, p, ContainerVolume("1")), "rootfs")
		must(t, os.Mkdir(filepath.Join(rootfs, "var"), 0o755))
		for _, path := range []string{"var/of docker", "var/of docker/layer", "var/other"} {
			mustRun(t, "btrfs", "subvolume", "create", filepath.Join(rootfs, path))
			write(t, filepath.Join(rootfs, path, "x"))
		}
		must(t, m.CloneVolume(t.Context(), p, ContainerVolume("1"), ContainerVolume("2")))
		must(t, m.DeleteVolume(t.Context(), p, ContainerVolume("1")))
		copied := filepath.Join(mountPath(t, m, p, ContainerVolume("2")), "rootfs", "var")
		for _, path := range []string{"of docker", "of docker/layer", "other"} {
			if !isSubvolumeRoot(filepath.Join(copied, path)) || !lexists(filepath.Join(copied, path, "x")) {
				t.Errorf("%s is missing in the copy", path)
			}
		}
		must(t, m.DeleteVolume(t.Context(), p, ContainerVolume("2")))
	})
}

// A process in the container replaces a directory with a symbolic link after the nested subvolumes have been listed.
func TestCloneCannotBeRedirectedOutOfTheVolume(t *testing.T) {
	withPools(t, []string{"btrfs"}, func(t *testing.T, m *Manager, p Pool) {
		open := func(id string) *os.File {
			dir, err := openDir(mountPath(t, m, p, ContainerVolume(id)))
			must(t, err)
			t.Cleanup(func() { dir.Close() })
			return dir
		}
		for _, id := range []string{"1", "other"} {
			must(t, m.CreateVolume(t.Context(), p, ContainerVolume(id), nil))
			mustRun(t, "btrfs", "subvolume", "create", filepath.Join(open(id).Name(), "rootfs", "data"))
		}
		source := open("1")
		mustRun(t, "btrfs", "subvolume", "snapshot", source.Name(), filepath.Join(filepath.Dir(source.Name()), "2"))
		must(t, os.Rename(filepath.Join(source.Name(), "rootfs"), filepath.Join(source.Name(), "moved")))
		must(t, os.Symlink("../other/rootfs", filepath.Join(source.Name(), "rootfs")))
		if err := snapshotNested(source, open("2"), "rootfs/data"); !errors.Is(err, unix.ELOOP) {
			t.Errorf("the link was followed: %v", err)
		}
	})
}

func TestConformanceInstanceWithoutAnImageHasAnEmptyRoot(t *testing.T) {
	withAllPools(t, func(t *testing.T, m *Manager, p Pool) {
		must(t, m.CreateVolume(t.Context(), p, ContainerVolume("1"), nil))
		if got := listed(t, mountPath(t, m, p, ContainerVolume("1"))); got != "rootfs" {
			t.Errorf("it has %s", got)
		}
	})
}

func TestConformanceConcurrentCreationsUnpackTheImageOnce(t *testing.T) {
	withAllPools(t, func(t *testing.T, m *Manager, p Pool) {
		image := &testImage{}
		var wg sync.WaitGroup
		for i := range 6 {
			wg.Go(func() {
				if err := m.CreateVolume(t.Context(), p, container(fmt.Sprint(i)), image.unpack); err != nil {
					t.Error(err)
				}
			})
		}
		wg.Wait()
		if n := image.unpacked.Load(); n != 1 && cachesImages(m, p) {
			t.Errorf("it was unpacked %d times", n)
		}
	})
}

func TestConformanceIncompleteImageIsNeverCloned(t *testing.T) {
	withAllPools(t, func(t *testing.T, m *Manager, p Pool) {
		image := &testImage{}
		boom := errors.New("the disk of the image is gone")
		half := func(ctx context.Context, into string) error { return errors.Join(image.unpack(ctx, into), boom) }
		if err := m.CreateVolume(t.Context(), p, container("1"), half); !errors.Is(err, boom) {
			t.Fatal(err)
		}
		if left := remainingVolumes(t, m, p); len(left) > 0 {
			t.Errorf("a failure has left %v", left)
		}
		died := func(ctx context.Context, into string) error {
			defer func() { panic("the daemon has died") }()
			return image.unpack(ctx, into)
		}
		func() {
			defer func() { _ = recover() }()
			_ = m.CreateVolume(t.Context(), p, container("1"), died)
		}()
		if left, err := m.Images(t.Context(), p); err != nil || cachesImages(m, p) && fmt.Sprint(left) != "["+fingerprint+"]" {
			t.Errorf("the crash has left %v, %v", left, err)
		}
		m = restarted(m, func(run runner) runner { return run })
		must(t, m.CreateVolume(t.Context(), p, container("1"), image.unpack))
		if n := image.unpacked.Load(); n != 3 {
			t.Errorf("it was unpacked %d times", n)
		}
	})
}

// Each tool fails from some call on, so that the rollback fails too.
func TestConformanceInterruptedCreationIsAtomic(t *testing.T) {
	withAllPools(t, func(t *testing.T, m *Manager, p Pool) {
		image := &testImage{}
		r := container("1")
		if p.Driver != "dir" {
			r = sized(r, "80MiB")
		}
		changes := regexp.MustCompile("^(cp|btrfs (sub|qu|qg)|(u|)mount|lv[cre]|zfs (create|clone|snapshot|rename|set|destroy))")
		for n, finished := 1, false; !finished; n++ {
			calls := 0
			cut := restarted(m, func(run runner) runner {
				return func(ctx context.Context, name string, args ...string) (string, error) {
					if changes.MatchString(name + " " + strings.Join(args, " ")) {
						if calls++; calls >= n {
							return "", errors.New("interrupted")
						}
					}
					return run(ctx, name, args...)
				}
			})
			finished = cut.CreateVolume(t.Context(), p, r, image.unpack) == nil
			if _, err := m.MountVolume(t.Context(), p, r); (err == nil) != finished {
				t.Fatalf("interrupted at step %d: %v", n, err)
			}
			if n%2 == 0 {
				must(t, m.CreateVolume(t.Context(), p, r, image.unpack))
				if !lexists(filepath.Join(mountPath(t, m, p, r), "rootfs", "bin", "sh")) {
					t.Errorf("interrupted at step %d: files are missing", n)
				}
			}
			must(t, m.DeleteVolume(t.Context(), p, r))
			must(t, m.DeleteVolume(t.Context(), p, ImageVolume(fingerprint)))
			if left := remainingVolumes(t, m, p); len(left) > 0 {
				t.Fatalf("interrupted at step %d: left behind: %v", n, left)
			}
		}
	})
}

func TestConformanceSizeIsEnforcedOrRefused(t *testing.T) {
	withAllPools(t, func(t *testing.T, m *Manager, p Pool) {
		image := &testImage{}
		r := container("1")
		r = sized(r, "20MiB")
		fill := func(mib int64) error { return writeRandom(filepath.Join(mountPath(t, m, p, r), "rootfs", "big"), mib) }
		switch p.Driver {
		case "dir":
			ignored := r
			r.EnforceSize = true
			requireError(t, m.CreateVolume(t.Context(), p, r, image.unpack), api.ConfigInvalid, "cannot limit")
			must(t, m.CreateVolume(t.Context(), p, ignored, image.unpack))
			must(t, m.ResizeVolume(t.Context(), p, ignored))
			requireError(t, m.ResizeVolume(t.Context(), p, r), api.ConfigInvalid, "cannot limit")
			usage(t, m, p, container("1"), -1, -1, 0)
			return
		case "zfs":
			if *realDrivers {
				break
			}
			must(t, m.CreateVolume(t.Context(), p, r, image.unpack))
			usage(t, m, p, r, 4096, 4096, 20<<20)
			r = sized(r, "30MiB")
			must(t, m.ResizeVolume(t.Context(), p, r))
			must(t, m.ResizeVolume(t.Context(), p, container("1")))
			usage(t, m, p, r, 4096, 4096, 30<<20)
			return // the fake has no quotas
		case "btrfs":
			must(t, m.CreateVolume(t.Context(), p, container("2"), image.unpack)) // without a size
			must(t, m.ResizeVolume(t.Context(), p, container("2")))
			usage(t, m, p, container("2"), -1, -1, 0) // nothing is counted yet
		}
		must(t, m.CreateVolume(t.Context(), p, r, image.unpack))
		mountPath(t, m, p, r)
		if p.Driver == "zfs" { // a clone's shared data do not count
			usage(t, m, p, r, 0, 1<<20, 20<<20)
		} else {
			usage(t, m, p, r, 1<<20, 5<<20, 20<<20)
		}
		if err := fill(30); !errors.Is(err, unix.EDQUOT) && !errors.Is(err, unix.ENOSPC) {
			t.Errorf("30 MiB in 20: %v", err)
		}
		must(t, m.ResizeVolume(t.Context(), p, r)) // a full instance can have the size that it has
		r = sized(r, "80MiB")
		must(t, m.ResizeVolume(t.Context(), p, r))
		must(t, fill(30))
		r = sized(r, "20MiB")
		if err := m.ResizeVolume(t.Context(), p, r); !errors.Is(err, api.ConfigInvalid) {
			t.Errorf("20 MiB for 30: %v", err)
		}
		must(t, m.ResizeVolume(t.Context(), p, container("1")))
		usage(t, m, p, r, 30<<20, 40<<20, 80<<20)
		if p.Driver == "btrfs" {
			r = sized(r, "0")
			must(t, m.ResizeVolume(t.Context(), p, r))
			usage(t, m, p, r, 30<<20, 40<<20, 0)
			r = sized(container("3"), "512KiB")
			requireError(t, m.CreateVolume(t.Context(), p, r, image.unpack), api.ConfigInvalid, "in it")
		}
	})
}

// usage checks that a volume uses between least and most bytes, and has the limit total.
func usage(t *testing.T, m *Manager, p Pool, r Volume, least, most, total int64) {
	t.Helper()
	used, of, err := m.VolumeUsage(t.Context(), p, r)
	if err != nil || used < least || used > most || of != total {
		t.Errorf("it takes %d of %d, %v", used, of, err)
	}
}

// The file systems of clones have the same UUID, which xfs and btrfs reject.
func TestInstancesOfOneImageAreMountedTogetherOnEveryFileSystem(t *testing.T) {
	if os.Geteuid() != 0 {
		t.Skip("only root mounts file systems")
	}
	for _, kind := range []string{"ext4", "xfs", "btrfs"} {
		t.Run(kind, func(t *testing.T) {
			if requireTools("mkfs."+kind) != nil || loadFilesystem(t.Context(), execute, kind) != nil {
				t.Skip("this machine cannot make it")
			}
			m, _ := newTestManager(t)
			useFakes(t, m, t.TempDir())
			p := Pool{ID: "id1", Owner: "me", Name: "pool", Driver: "lvm", Config: map[string]string{"source": "vg0", "volume.size": "320MiB", "volume.block.filesystem": kind}}
			p = createPool(t, m, p)
			image := &testImage{}
			for _, id := range []string{"1", "2"} {
				must(t, m.CreateVolume(t.Context(), p, container(id), image.unpack))
				t.Cleanup(func() { _ = m.DeleteVolume(context.Background(), p, container(id)) })
				write(t, filepath.Join(mountPath(t, m, p, container(id)), "rootfs", "mine of "+id))
			}
			for _, id := range []string{"1", "2"} {
				if got := names(t, filepath.Join(mountPath(t, m, p, container(id)), "rootfs")); got != "bin mine of "+id {
					t.Errorf("%s has %s", id, got)
				}
			}
			if n := image.unpacked.Load(); n != 1 {
				t.Errorf("the image was unpacked %d times", n)
			}
		})
	}
}

func TestInvalidIDsAndFingerprintsAreRefused(t *testing.T) {
	t.Parallel()
	m, _ := newTestManager(t)
	p := createPool(t, m, smallPool("dir"))
	for _, name := range []string{"", ".", "..", "../x", "a/b", ".a", "-a", "a b", "a@b"} {
		requireError(t, m.CreateVolume(t.Context(), p, ContainerVolume(name), nil), api.NameInvalid, "Invalid ID")
		requireError(t, m.DeleteVolume(t.Context(), p, ContainerVolume(name)), api.NameInvalid, "Invalid ID")
		requireError(t, m.DeleteVolume(t.Context(), p, ImageVolume(name)), api.NameInvalid, "Invalid ID")
		if name != "" {
			requireError(t, m.CreateVolume(t.Context(), p, Volume{Kind: KindContainer, ID: "1", Image: name}, nil), api.NameInvalid, "Invalid ID")
		}
	}
}
