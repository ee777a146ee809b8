package storage

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"unsafe"

	"golang.org/x/sys/unix"

	"incusd/internal/durable"
)

// The database records a change as soon as the Manager returns, so the change must survive a power cut by then.

// syncAfter returns the error of a change or, if there is none, flushes the change to the disk.
func syncAfter(ctx context.Context, d trees, p Pool, err error) error {
	if err != nil {
		return err
	}
	return d.sync(ctx, p)
}

// syncPool flushes the creation or removal of a pool, including its entries in the state directory.
func (m *Manager) syncPool(ctx context.Context, d driver, p Pool) error {
	at := place{m.cfg.Dir}
	return errors.Join(d.sync(ctx, p), syncExisting(filepath.Dir(at.mountpoint(p)), filepath.Dir(at.loopFile(p)), at.dir))
}

func (d *dirDriver) sync(_ context.Context, p Pool) error {
	var paths []string
	for _, name := range poolFolders {
		paths = append(paths, filepath.Join(d.root(p), name))
	}
	return syncExisting(append(paths, d.root(p))...)
}

// sync commits the current transaction. fsync would miss quotas and deleted subvolumes, and syncfs would also wait for
// the dirty data of every container.
func (d *btrfsDriver) sync(_ context.Context, p Pool) error {
	path := d.root(p)
	if !exists(path) {
		path = filepath.Dir(path) // the pool's subvolume was deleted
	}
	var s unix.Statfs_t
	if unix.Statfs(path, &s) != nil || s.Type != unix.BTRFS_SUPER_MAGIC {
		return nil // the pool was unmounted
	}
	dir, err := os.Open(path)
	if err != nil {
		return err
	}
	defer dir.Close()
	const startSync, waitSync = 0x80089418, 0x40089416 // BTRFS_IOC_START_SYNC, BTRFS_IOC_WAIT_SYNC
	var transaction uint64
	for _, request := range []uintptr{startSync, waitSync} {
		if err := ioctl(dir, request, unsafe.Pointer(&transaction)); err != nil {
			return fmt.Errorf("commit the btrfs at %s: %w", path, err)
		}
	}
	return nil
}

// sync flushes the physical volumes. LVM writes its metadata with direct I/O, which can leave it in a disk's write cache
// or, below a loop device, in the page cache.
func (d *lvmDriver) sync(ctx context.Context, p Pool) error {
	if d.isLoop(p) {
		return syncExisting(d.loopFile(p))
	}
	devices, err := d.run(ctx, "vgs", "--noheadings", "-o", "pv_name", d.group(p))
	switch {
	case !saysNotThere(err):
		return errors.Join(err, syncExisting(strings.Fields(devices)...))
	case isBlockDevice(p.asked()): // the volume group was deleted
		return durable.Sync(p.asked())
	}
	return nil
}

// sync has nothing to do: zfs commands return after their transaction group is on the disk.
func (d *zfsDriver) sync(context.Context, Pool) error { return nil }

// syncExisting calls durable.Sync for the paths that exist.
func syncExisting(paths ...string) error {
	for _, path := range paths {
		if err := durable.Sync(path); err != nil && exists(path) {
			return err
		}
	}
	return nil
}

// truncateSynced durably sets the size of a file.
func truncateSynced(path string, size int64) error {
	if err := os.Truncate(path, size); err != nil {
		return err
	}
	return durable.Sync(path)
}
