package storage

import (
	"context"
	"os"
	"path/filepath"
	"slices"
	"unsafe"

	"incusd/api"
)

// DeleteSnapshots is DeleteVolume for many snapshots. It syncs the pool once, so after a failure or a power cut any of them
// may be left.
func (m *Manager) DeleteSnapshots(ctx context.Context, p Pool, ids []string) error {
	return m.usePool(ctx, p, func(d driver) error {
		if len(ids) > 1 { // a repetition must not spend its time on those that are gone; one call still sweeps their remains
			names, err := d.ListVolumes(ctx, p, snapshotsDir)
			if err != nil {
				return err
			}
			last, present := ids[len(ids)-1], slices.Sorted(slices.Values(withoutStaging(names)))
			ids = slices.DeleteFunc(slices.Clone(ids), func(id string) bool {
				_, found := slices.BinarySearch(present, SnapshotVolume(id).diskName())
				return !found && id != last
			})
		}
		for _, id := range ids {
			if err := m.deleteSnapshot(ctx, d, p, SnapshotVolume(id)); err != nil {
				return err
			}
		}
		return d.Sync(ctx, p)
	})
}

func (m *Manager) deleteSnapshot(ctx context.Context, d driver, p Pool, v Volume) error {
	if err := v.validate(); err != nil {
		return err
	}
	defer m.volumes.Lock(volumeLockKey(p, v))()
	if err := m.checkUnread(p, v); err != nil {
		return err
	}
	if err := ctx.Err(); err != nil {
		return err
	}
	return m.deleteVolume(ctx, d, p, v)
}

func (m *Manager) checkUnread(p Pool, v Volume) error {
	if m.readers.has(volumeLockKey(p, v)) {
		return api.Errorf(api.InUse, "The snapshot is being exported, published or copied").WithHint("retry when that has finished")
	}
	return nil
}

// destroySubvolume deletes a btrfs subvolume atomically, without a commit. It fails if that has nested subvolumes.
func destroySubvolume(path string) error {
	const snapDestroy = 0x5000940f // BTRFS_IOC_SNAP_DESTROY
	parent, err := openDir(filepath.Dir(path))
	if err != nil {
		return err
	}
	defer parent.Close()
	var args struct {
		_    int64
		name [4088]byte
	}
	copy(args.name[:len(args.name)-1], filepath.Base(path))
	return os.NewSyscallError("delete btrfs subvolume", ioctl(parent, snapDestroy, unsafe.Pointer(&args)))
}
