package storage

import (
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"incusd/api"
	"incusd/internal/base/collect"
)

func TestVolumeIsDeletedWithItsNestedSubvolumes(t *testing.T) {
	m, dir := newTestManager(t)
	requireDriver(t, m, "btrfs")
	disk := onBtrfs(t)
	inDisk := smallPool("btrfs")
	inDisk.Name, inDisk.Config = "below", map[string]string{"source": filepath.Join(disk, "sub")}
	for _, p := range []Pool{smallPool("btrfs"), inDisk} {
		p = createPool(t, m, p)
		v := Volume{Project: "default", Name: "v", ContentType: api.VolumeFilesystem}
		must(t, m.CreateVolume(t.Context(), p, v, nil))
		root := filepath.Join(dir, "storage-pools", p.Name)
		if p.Name == inDisk.Name {
			root = p.Config["source"]
		}
		path := filepath.Join(root, "custom", "default_v")
		mustRun(t, "btrfs", "subvolume", "create", filepath.Join(path, "of docker"))
		mustRun(t, "btrfs", "subvolume", "create", filepath.Join(path, "of docker", "layer"))
		mustRun(t, "btrfs", "subvolume", "snapshot", "-r", filepath.Join(path, "of docker"), filepath.Join(path, "snapshot"))
		must(t, m.DeleteVolume(t.Context(), p, v))
		if _, err := os.Lstat(path); err == nil {
			t.Errorf("%s is left", path)
		}
		must(t, m.DeletePool(t.Context(), p))
	}
}

func TestExistingBtrfsCanBeAPoolAndStays(t *testing.T) {
	m, _ := newTestManager(t)
	requireDriver(t, m, "btrfs")
	disk := onBtrfs(t)
	p := smallPool("btrfs")
	p.Config = map[string]string{"source": disk}
	p = createPool(t, m, p)
	volumes(t, m, p)
	must(t, m.CreateVolume(t.Context(), p, Volume{Project: "default", Name: "v", ContentType: api.VolumeFilesystem}, nil))
	must(t, deleteWithVolumes(m, p))
	if left, err := os.ReadDir(disk); err != nil || len(left) > 0 {
		t.Errorf("left on the disk: %v, %v", left, err)
	}
	must(t, os.WriteFile(filepath.Join(disk, "mine"), nil, 0o600))
	requireError(t, m.CheckPool(t.Context(), p), api.ConfigInvalid, "isn't empty")
	p.Config = map[string]string{"source": t.TempDir()}
	requireError(t, m.CheckPool(t.Context(), p), api.ConfigInvalid, "isn't on a btrfs")
}

func TestStateDirectoryOnABtrfsHasItsFirstPoolAsASubvolume(t *testing.T) {
	m, _ := newTestManager(t)
	requireDriver(t, m, "btrfs")
	dir := filepath.Join(onBtrfs(t), "state")
	must(t, os.Mkdir(dir, 0o711))
	m = New(Config{Dir: dir})
	p := smallPool("btrfs")
	p.Config = map[string]string{"source": filepath.Join(dir, "storage-pools", "pool")}
	must(t, m.CheckPool(t.Context(), p))
	if lexists(filepath.Join(dir, "storage-pools")) {
		t.Error("a check has created a directory")
	}
	p = createPool(t, m, p)
	if !isSubvolumeRoot(p.Config["source"]) {
		t.Error("it is no subvolume")
	}
	must(t, m.DeletePool(t.Context(), p))
}

func TestQuotaBelowUsageIsRefused(t *testing.T) {
	m, dir := newTestManager(t)
	requireDriver(t, m, "btrfs")
	p := createPool(t, m, smallPool("btrfs"))
	v := Volume{Project: "default", Name: "v", ContentType: api.VolumeFilesystem, Config: map[string]string{}}
	must(t, m.CreateVolume(t.Context(), p, v, nil))
	file := filepath.Join(dir, "storage-pools", "pool", "custom", "default_v", "file")
	must(t, os.WriteFile(file, make([]byte, 20<<20), 0o600))
	next := v
	next.Name, next.Config = "w", map[string]string{"size": "10MiB"}
	requireError(t, m.UpdateVolume(t.Context(), p, v, next), api.ConfigInvalid, "in it")
	if !lexists(file) {
		t.Error("the refused change has renamed the volume")
	}
	next.Config["size"] = "40MiB"
	must(t, m.UpdateVolume(t.Context(), p, v, next))
}

func TestNewVolumeHasTheInitialOwnerAndMode(t *testing.T) {
	m, dir := newTestManager(t)
	if os.Geteuid() != 0 {
		t.Skip("only root gives folders away")
	}
	for _, driver := range []string{"dir", "btrfs"} {
		if m.CheckDriver(t.Context(), driver) != nil {
			continue
		}
		p := createPool(t, m, smallPool(driver))
		v := Volume{Project: "default", Name: "v", ContentType: api.VolumeFilesystem, Config: map[string]string{"initial.uid": "1000", "initial.gid": "1001", "initial.mode": "2750"}}
		must(t, m.CreateVolume(t.Context(), p, v, nil))
		requireOwner(t, filepath.Join(dir, "storage-pools", "pool", "custom", "default_v"), 1000, 1001, 0o2750)
		must(t, deleteWithVolumes(m, p))
	}
}

func requireOwner(t *testing.T, path string, uid, gid, mode uint32) {
	t.Helper()
	var s unix.Stat_t
	must(t, unix.Stat(path, &s))
	if s.Uid != uid || s.Gid != gid || s.Mode&0o7777 != mode {
		t.Errorf("%s is of %d:%d and has mode %o", path, s.Uid, s.Gid, s.Mode&0o7777)
	}
}

// The test uses an ext4 in a file, as lvm and zfs use their block devices.
func TestVolumeOnABlockDeviceHasTheInitialOwner(t *testing.T) {
	dir := t.TempDir()
	image, at := filepath.Join(dir, "image"), filepath.Join(dir, "at")
	must(t, os.WriteFile(image, nil, 0o600))
	must(t, os.Truncate(image, 16<<20))
	must(t, os.Mkdir(at, 0o755))
	if exec.Command("mkfs.ext4", "-q", image).Run() != nil || exec.Command("mount", "-o", "loop", image, at).Run() != nil {
		t.Skip("no ext4 can be mounted")
	}
	must(t, exec.Command("umount", at).Run())
	v := Volume{Config: map[string]string{"initial.uid": "1000", "initial.mode": "0700"}}
	must(t, host{dir, execute}.setInitialOn(t.Context(), v, "ext4", image))
	if _, mounted, _ := mountedAt(dir); mounted {
		t.Error("the mount has stayed")
	}
	mustRun(t, "mount", "-o", "loop", image, at)
	t.Cleanup(func() { _ = exec.Command("umount", "-l", at).Run() })
	requireOwner(t, at, 1000, 0, 0o700)
}

func TestRemovedMountOptionsAreNegated(t *testing.T) {
	m, dir := newTestManager(t)
	requireDriver(t, m, "btrfs")
	p := createPool(t, m, smallPool("btrfs"))
	options := func() string {
		t.Helper()
		text, err := os.ReadFile("/proc/mounts")
		must(t, err)
		for line := range strings.Lines(string(text)) {
			if fields := strings.Fields(line); fields[1] == filepath.Join(dir, "storage-pools", "pool") {
				return fields[3]
			}
		}
		return ""
	}
	before, next := options(), p
	for _, text := range []string{"compress=zstd:5,noatime,autodefrag", "ro", "sync,commit=5", "nosuid,strictatime"} {
		next.Config = collect.Merge(p.Config, map[string]string{"btrfs.mount_options": text})
		_, err := m.UpdatePool(t.Context(), p, next)
		must(t, err)
		for option := range strings.SplitSeq(text, ",") {
			if now := options(); option != "strictatime" && !slices.Contains(strings.Split(now, ","), option) { // the kernel does not list strictatime
				t.Errorf("%s: mounted with %s", text, now)
			}
		}
		_, err = m.UpdatePool(t.Context(), next, p)
		must(t, err)
		if now := options(); now != before {
			t.Errorf("after %s: mounted with %s, before with %s", text, now, before)
		}
	}
}
