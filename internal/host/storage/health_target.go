package storage

import (
	"context"
	"crypto/rand"
	"encoding/binary"
	"errors"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"
	"time"

	"incusd/api"
)

const (
	// probeFile is among the records, because every release removes those with the pool, and none takes it for a volume.
	probeFile = "probe"
	// probeBlock is the size of a probe's write in bytes.
	probeBlock = 4096
	// stackAge is how long the devices below a pool are cached. An administrator may replace the disks of a mounted pool.
	stackAge = 10 * time.Minute
)

// A probeTarget is the file or logical volume that the probes of a pool overwrite.
type probeTarget struct {
	// path is "" until locate has succeeded.
	path string
	// device is the open logical volume. It stays open, because udev examines a device whenever a writer closes it.
	device *os.File
	// setupErr is why the target could not be created at setupAt.
	setupErr error
	setupAt  time.Time
	// stackOf identifies the device whose stack was found at stackAt.
	stackOf uint64
	stackAt time.Time
}

func (t *probeTarget) reset() {
	t.closeDevice()
	*t = probeTarget{}
}

func (t *probeTarget) closeDevice() {
	if t.device != nil {
		_ = t.device.Close() // each write has been synced, or has failed
		t.device = nil
	}
}

// locate finds or creates the target. It fails with api.Unavailable if the pool is not mounted. It runs no tools while the pool
// stays mounted.
func (t *probeTarget) locate(ctx context.Context, m *Manager, p Pool) error {
	d, err := m.driver(ctx, p)
	if err != nil {
		return err
	}
	if found, err := t.find(ctx, m, d, p); found || err != nil {
		return err
	}
	if t.setupErr != nil && time.Since(t.setupAt) < setupRetry {
		return t.setupErr
	}
	if err := d.CheckPresent(ctx, p); err != nil {
		return err
	}
	err = t.create(ctx, m, d, p)
	t.setupErr, t.setupAt = nil, time.Now()
	if !errors.Is(err, api.Unavailable) && !isDiskError(err) {
		t.setupErr = err
	}
	return err
}

// find reports whether the target is ready for a write.
func (t *probeTarget) find(ctx context.Context, m *Manager, d driver, p Pool) (found bool, err error) {
	dir := ""
	switch _, isDevice := d.(deviceProber); {
	case isDevice:
		if t.device != nil || t.path == "" {
			return t.device != nil, nil
		}
		t.device, err = os.OpenFile(t.path, os.O_WRONLY, 0)
		if errors.Is(err, fs.ErrNotExist) {
			return false, nil
		}
		return err == nil, err
	case d.Features(p).Records != nil:
		dir = d.Features(p).Records.pathIn(m.host.mountpoint(p))
		_, found, err = mountedAt(dir)
	default:
		if err := d.CheckPresent(ctx, p); err != nil {
			return false, err
		}
		dir, err = d.RecordDir(ctx, p, false)
		found = dir != ""
	}
	if found {
		t.path = filepath.Join(dir, probeFile)
	}
	return found, err
}

// create creates the target in a pool that is present, unless it exists.
func (t *probeTarget) create(ctx context.Context, m *Manager, d driver, p Pool) error {
	prober, isDevice := d.(deviceProber)
	if !isDevice {
		defer m.records.Lock(p.Name)()
		dir, err := d.RecordDir(ctx, p, true)
		if err == nil {
			t.path = filepath.Join(dir, probeFile)
		}
		return err
	}
	path, err := prober.CreateProbeDevice(ctx, p)
	if err != nil {
		return err
	}
	t.path = path
	t.device, err = os.OpenFile(t.path, os.O_WRONLY, 0)
	if errors.Is(err, fs.ErrNotExist) {
		return api.Errorf(api.Unavailable, "The volume group '%s' is not active", p.backingName(d.Features(p).NameKey))
	}
	return err
}

// write overwrites the first block of the target with data that cannot be compressed, and syncs it.
//
// A child process tries first: a thread that waits for a frozen file system or a dead disk cannot be killed, and would keep the
// daemon's locks and sockets open after its exit. If the child fails, the disk does answer, and this process repeats the write to
// learn the error. That also covers a dd that is missing or on the failed disk.
func (t *probeTarget) write() error {
	child := command(context.Background(), "dd", "if=/dev/urandom", "bs="+decimal(probeBlock), "count=1", "conv=notrunc,fsync")
	child.Dir = "/"
	if t.device == nil {
		child.Args = append(child.Args, "of="+absolute(t.path))
	} else if _, err := t.device.Seek(0, io.SeekStart); err != nil {
		return err
	} else {
		child.Stdout = t.device
	}
	if child.Run() == nil {
		return nil
	}
	if t.device != nil {
		defer t.closeDevice() // an administrator may have to deactivate the volume group
		return writeBlock(t.device)
	}
	file, err := os.OpenFile(t.path, os.O_WRONLY|os.O_CREATE, 0o600)
	if err != nil {
		return err
	}
	defer file.Close()
	return writeBlock(file)
}

func writeBlock(file *os.File) error {
	block := make([]byte, probeBlock)
	_, _ = rand.Read(block) // never fails
	if _, err := file.WriteAt(block, 0); err != nil {
		return err
	}
	return file.Sync()
}

// recordBtrfsErrors stores how many device errors a btrfs had counted before a successful write. btrfs keeps that count for
// good, so only a higher one indicates a new fault. The number follows the probe's block in the file, where the next daemon can
// read it even after the file system has turned read-only.
func (t *probeTarget) recordBtrfsErrors(btrfs btrfsDevices) {
	if btrfs.fsid == "" || btrfs.errors == t.recordedBtrfsErrors() {
		return
	}
	file, err := os.OpenFile(t.path, os.O_WRONLY|os.O_SYNC, 0)
	if err != nil {
		return // the next probe tries again
	}
	defer file.Close()
	_, _ = file.WriteAt(binary.BigEndian.AppendUint64(nil, btrfs.errors), probeBlock)
}

// recordedBtrfsErrors returns the number that recordBtrfsErrors has stored, or 0 if it cannot be read.
func (t *probeTarget) recordedBtrfsErrors() uint64 {
	file, err := os.Open(t.path)
	if err != nil {
		return 0
	}
	defer file.Close()
	var number [8]byte
	if _, err := file.ReadAt(number[:], probeBlock); err != nil {
		return 0
	}
	return binary.BigEndian.Uint64(number[:])
}

// stack finds the devices below a mounted pool, unless the last result is still valid.
func (t *probeTarget) stack(ctx context.Context, m *Manager, p Pool) (stack diskStack, changed bool) {
	path := t.path
	if root := m.features(p).Root; root != "" {
		path = filepath.Join(root, markerFile) // which the mount point of a missing disk lacks
	}
	disks, hidesDisks := m.drivers[p.Driver].(diskManager)
	var device uint64
	if hidesDisks {
		if active, _ := disks.DiskState(m.kernel, p); !active {
			return stack, false
		}
	} else if info, err := os.Stat(path); err != nil {
		return stack, false
	} else {
		device = deviceOf(info)
	}
	if !t.stackAt.IsZero() && device == t.stackOf && time.Since(t.stackAt) < stackAge {
		return stack, false
	}
	t.stackOf, t.stackAt = device, time.Now()
	stack.kernel = m.kernel
	switch {
	case !hidesDisks:
		stack.addPath(path)
	case m.host.isLoop(p):
		stack.addLoopFile(m.host.loopFile(p))
	default:
		disks.AddDisks(ctx, p, &stack)
	}
	return stack, true
}

// deviceOf returns the number of a block device, or that of the file system of any other file.
func deviceOf(info fs.FileInfo) uint64 {
	stat := info.Sys().(*syscall.Stat_t)
	if info.Mode()&fs.ModeDevice != 0 {
		return uint64(stat.Rdev)
	}
	return uint64(stat.Dev)
}
