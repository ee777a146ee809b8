package storage

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"

	"incusd/internal/durable"
)

// The trees of the driver btrfs are subvolumes, and clones are snapshots.

func (d *btrfsDriver) clones(Pool) bool { return true }

func (d *btrfsDriver) instant(Pool) bool { return true }

func (d *btrfsDriver) rootSize(p Pool, r Root) (uint64, error) { return limitOf(p, r) }

func (d *btrfsDriver) hasTree(_ context.Context, p Pool, t tree) (bool, error) {
	return hasFolderTree(d.root(p), t)
}

func (d *btrfsDriver) names(_ context.Context, p Pool, folder string) ([]string, error) {
	return folderNames(filepath.Join(d.root(p), folder))
}

func (d *btrfsDriver) makeTree(ctx context.Context, p Pool, t tree, size uint64, fill filler) error {
	return makeFolderTree(d.root(p), t, func(begun string) error {
		if _, err := d.run(ctx, "btrfs", "subvolume", "create", begun); err != nil {
			return err
		}
		if err := os.Chmod(begun, 0o700); err != nil {
			return err
		}
		if err := fill(ctx, begun); err != nil {
			return err
		}
		if err := durable.SyncFS(begun); err != nil {
			return err
		}
		return d.limitRoot(ctx, p, begun, size)
	})
}

// cloneTree need not wait for the disk. The kernel has written a snapshot when the tool returns, and what other instances
// write at that moment can be a lot.
func (d *btrfsDriver) cloneTree(ctx context.Context, p Pool, from, to tree, size uint64) error {
	return makeFolderTree(d.root(p), to, func(begun string) error {
		if _, err := d.run(ctx, "btrfs", "subvolume", "snapshot", from.in(d.root(p)), begun); err != nil {
			return err
		}
		if from.folder == instancesFolder {
			if err := d.cloneNested(ctx, from.in(d.root(p)), begun); err != nil {
				return err
			}
		}
		return d.limitRoot(ctx, p, begun, size)
	})
}

// cloneNested makes snapshots of the subvolumes that programs have made in an instance. The snapshot of the instance has
// an empty folder in the place of each.
//
// The instance may run and change its folders meanwhile. So every path is opened below the folder of its instance, and
// the tool gets the open folders.
func (d *btrfsDriver) cloneNested(ctx context.Context, from, to string) error {
	nested, err := d.nested(ctx, from)
	if err != nil || len(nested) == 0 {
		return err
	}
	source, err := os.OpenRoot(from)
	if err != nil {
		return err
	}
	defer source.Close()
	target, err := os.OpenRoot(to)
	if err != nil {
		return err
	}
	defer target.Close()
	for len(nested) > 0 {
		path, err := filepath.Rel(from, nested[0])
		if err != nil {
			return err
		}
		inner, err := d.nested(ctx, nested[0])
		if err != nil {
			return err
		}
		if err := d.cloneInner(ctx, source, target, path); err != nil {
			return fmt.Errorf("copy the subvolume %s: %w", path, err)
		}
		nested = append(nested[1:], inner...)
	}
	return nil
}

// cloneInner makes a snapshot of one subvolume in an instance. It leaves out a subvolume that was made after the snapshot
// of the instance.
func (d *btrfsDriver) cloneInner(ctx context.Context, source, target *os.Root, path string) error {
	const emptyInode = 2 // BTRFS_EMPTY_SUBVOL_DIR_OBJECTID
	info, err := target.Lstat(path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	if s, ok := info.Sys().(*syscall.Stat_t); !ok || s.Ino != emptyInode {
		return nil
	}
	what, err := source.Open(path)
	if err != nil {
		return err
	}
	defer what.Close()
	where, err := target.Open(filepath.Dir(path))
	if err != nil {
		return err
	}
	defer where.Close()
	if err := target.Remove(path); err != nil {
		return err
	}
	opened := func(folder *os.File) string { return fmt.Sprintf("/proc/%d/fd/%d", os.Getpid(), folder.Fd()) }
	_, err = d.run(ctx, "btrfs", "subvolume", "snapshot", opened(what), filepath.Join(opened(where), filepath.Base(path)))
	return err
}

func (d *btrfsDriver) openTree(_ context.Context, p Pool, t tree) (string, error) {
	return t.in(d.root(p)), nil
}

func (d *btrfsDriver) limitTree(ctx context.Context, p Pool, t tree, size uint64) error {
	if _, total, err := d.treeUsage(ctx, p, t); err != nil || uint64(total) == size {
		return err
	}
	if size == 0 {
		return syncAfter(ctx, d, p, d.limit(ctx, t.in(d.root(p)), "none"))
	}
	return syncAfter(ctx, d, p, d.limitRoot(ctx, p, t.in(d.root(p)), size))
}

// limitRoot sets the quota of a subvolume, if size is not 0. It refuses a size that is too small for what is in the
// subvolume.
func (d *btrfsDriver) limitRoot(ctx context.Context, p Pool, path string, size uint64) error {
	if size == 0 {
		return nil
	}
	if err := d.checkRoom(ctx, p, path, "the instance", size); err != nil {
		return err
	}
	return d.limit(ctx, path, decimal(size))
}

// treeUsage can only tell if the file system counts the space, which it does from the first size on.
func (d *btrfsDriver) treeUsage(_ context.Context, p Pool, t tree) (used, total int64, err error) {
	referenced, limit, err := counted(t.in(d.root(p)))
	if errors.Is(err, errNoQuotas) {
		return -1, 0, nil
	}
	return int64(referenced), int64(limit), err
}

func (d *btrfsDriver) dropTree(ctx context.Context, p Pool, t tree) error {
	return dropFolderTree(d.root(p), t, func(path string) error { return d.removeSubvolume(ctx, path) })
}
