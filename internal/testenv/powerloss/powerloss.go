// Package powerloss gives tests a file system that can lose power: data that was not synced is really lost.
//
// The file system is ext4 on a loop device. A power cut is ext4's shutdown ioctl without a journal flush, as in
// xfstests. This detects a missing sync. It does not tear or reorder writes that have reached the block device.
package powerloss

import (
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"incusd/internal/testenv/memory"
	"incusd/internal/testenv/poll"
)

const (
	imageSize = 64 << 20
	// busyTimeout is how long the last users of a file system may take to close their files.
	busyTimeout = time.Minute

	// From linux/ext4.h.
	ext4Shutdown   = 0x8004587d // EXT4_IOC_SHUTDOWN
	ext4NoLogFlush = 2          // EXT4_GOING_FLAGS_NOLOGFLUSH
)

// A Disk is a mounted file system that belongs to one test.
type Disk struct {
	// Dir is the mount point.
	Dir string

	t       testing.TB
	image   string
	mounted bool
}

// Need skips the test without root privileges, loop devices or mkfs.ext4.
func Need(t testing.TB) {
	t.Helper()
	if err := unix.Access("/dev/loop-control", unix.W_OK); err != nil || os.Geteuid() != 0 {
		t.Skip("power-loss tests need root and loop devices")
	}
	if _, err := exec.LookPath("mkfs.ext4"); err != nil {
		t.Skip("power-loss tests need mkfs.ext4")
	}
}

// New creates and mounts a small file system, which is removed when the test ends. It skips the test as Need does.
func New(t testing.TB) *Disk {
	t.Helper()
	return NewAt(t, t.TempDir(), imageSize)
}

// NewAt is New with a mount point and a size in bytes.
func NewAt(t testing.TB, dir string, size int64) *Disk {
	t.Helper()
	Need(t)
	d := &Disk{Dir: dir, t: t, image: filepath.Join(memory.TempDir(t), "disk.img")}
	d.check(os.MkdirAll(dir, 0o711))
	d.check(os.WriteFile(d.image, nil, 0o600))
	d.check(os.Truncate(d.image, size))
	d.run("mkfs.ext4", "-q", "-b", "4096", d.image)
	d.Mount()
	t.Cleanup(func() {
		if d.mounted {
			d.check(unix.Unmount(d.Dir, unix.MNT_DETACH))
		}
	})
	return d
}

// Cut simulates a power cut. Nothing more reaches the device, and writes and syncs fail until Restore.
func (d *Disk) Cut() {
	d.t.Helper()
	root, err := os.Open(d.Dir)
	d.check(err)
	defer root.Close()
	var own, parent unix.Stat_t
	d.check(unix.Fstat(int(root.Fd()), &own))
	d.check(unix.Stat(filepath.Dir(d.Dir), &parent))
	if own.Dev == parent.Dev { // the ioctl would shut down the host's file system
		d.t.Fatalf("%s is not mounted", d.Dir)
	}
	d.check(unix.IoctlSetPointerInt(int(root.Fd()), ext4Shutdown, ext4NoLogFlush))
}

// Restore mounts the file system again, which discards its page cache. All files on it must be closed.
func (d *Disk) Restore() {
	d.t.Helper()
	d.Unmount()
	d.Mount()
}

// Unmount is the first half of Restore. Without a Cut before it, it loses nothing.
func (d *Disk) Unmount() {
	d.t.Helper()
	err := poll.Until(busyTimeout, func() error {
		err := unix.Unmount(d.Dir, 0)
		if err != nil {
			runtime.GC() // after a write error, Raft's snapshot sink leaves its file to the finalizer
		}
		return err
	})
	if err != nil {
		processes, _ := exec.Command("sh", "-c", "ps -eo pid,stat,mntns,netns,wchan,args; losetup -a; grep loop /proc/mounts").Output()
		d.t.Fatalf("unmount %s: %v\n%s", d.Dir, err, processes)
	}
	d.mounted = false
	// Another test may have copied the mount into its namespace, which would keep the file system alive. Removing the mount point
	// detaches those copies.
	info, err := os.Stat(d.Dir)
	d.check(err)
	if os.Remove(d.Dir) == nil {
		d.check(os.Mkdir(d.Dir, 0o700))
		d.check(os.Chmod(d.Dir, info.Mode().Perm()))
	}
}

// Mount is the second half of Restore. It disables the periodic journal commit and the implicit flush on rename, which
// would hide a missing sync.
func (d *Disk) Mount() {
	d.t.Helper()
	d.run("mount", "-t", "ext4", "-o", "loop,commit=600,noauto_da_alloc", d.image, d.Dir)
	d.mounted = true
}

func (d *Disk) run(name string, args ...string) {
	d.t.Helper()
	if out, err := exec.Command(name, args...).CombinedOutput(); err != nil {
		d.t.Fatalf("%s: %v: %s", name, err, out)
	}
}

func (d *Disk) check(err error) {
	d.t.Helper()
	if err != nil {
		d.t.Fatal(err)
	}
}
