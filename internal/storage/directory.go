package storage

import (
	"context"
	"errors"
	"io/fs"
	"os"
	"path/filepath"

	"golang.org/x/sys/unix"

	"incusd/api"
	"incusd/internal/durable"
)

// The trees of the drivers dir and btrfs are folders. Only root can look into them: programs in them may run with the
// rights of their owner, and nobody else on this machine may call these.

// in returns the place of a tree in a pool's folder.
func (t tree) in(root string) string { return filepath.Join(root, t.folder, t.name) }

// begun returns the place of a tree that is not finished, or that is being removed.
func (t tree) begun(root string) string { return filepath.Join(root, t.folder, t.name+unfinished) }

// makeFolderTree calls make for the unfinished place, and then gives the tree its own. When make returns, the files have to
// be on the disk: else a power cut could leave the name, and files without their data.
func makeFolderTree(root string, t tree, make func(begun string) error) error {
	if err := os.MkdirAll(filepath.Join(root, t.folder), 0o700); err != nil {
		return err
	}
	if err := make(t.begun(root)); err != nil {
		return err
	}
	return os.Rename(t.begun(root), t.in(root))
}

// dropFolderTree removes a tree. It first takes its name away, so that no half of it is ever taken for the whole.
func dropFolderTree(root string, t tree, remove func(path string) error) error {
	if err := remove(t.begun(root)); err != nil {
		return err
	}
	if err := checkNoMounts(t.in(root)); err != nil {
		return err
	}
	switch err := os.Rename(t.in(root), t.begun(root)); {
	case errors.Is(err, fs.ErrNotExist):
		return nil
	case t.folder == instancesFolder && (errors.Is(err, unix.ENOSPC) || errors.Is(err, unix.EDQUOT)):
		return remove(t.in(root)) // unlike an image, a deleted instance is never used again
	case err != nil:
		return err
	}
	if err := durable.Sync(filepath.Join(root, t.folder)); err != nil {
		return err
	}
	return remove(t.begun(root))
}

func hasFolderTree(root string, t tree) (bool, error) {
	_, err := os.Lstat(t.in(root))
	if errors.Is(err, fs.ErrNotExist) {
		return false, nil
	}
	return err == nil, err
}

func folderNames(path string) ([]string, error) {
	entries, err := os.ReadDir(path)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}
	var found []string
	for _, e := range entries {
		found = append(found, e.Name())
	}
	return found, nil
}

// emptyRoot is the filler of an instance that is made from nothing.
func emptyRoot(_ context.Context, into string) error {
	return os.Mkdir(filepath.Join(into, "rootfs"), 0o755)
}

func (d *dirDriver) clones(Pool) bool { return true }

func (d *dirDriver) instant(Pool) bool { return false }

func (d *dirDriver) rootSize(p Pool, r Root) (uint64, error) {
	if r.Size != "" && r.EnforceSize {
		return 0, api.Errorf(api.ConfigInvalid, "The project's limits.disk depends on the root disk's size, but the dir pool %q cannot limit it", p.Name).
			WithHint("use a btrfs, lvm or zfs pool, or unset the project's limits.disk and limits.disk.pool.%s", p.Name)
	}
	return 0, nil
}

func (d *dirDriver) hasTree(_ context.Context, p Pool, t tree) (bool, error) {
	return hasFolderTree(d.root(p), t)
}

func (d *dirDriver) names(_ context.Context, p Pool, folder string) ([]string, error) {
	return folderNames(filepath.Join(d.root(p), folder))
}

func (d *dirDriver) makeTree(ctx context.Context, p Pool, t tree, _ uint64, fill filler) error {
	return makeFolderTree(d.root(p), t, func(begun string) error {
		if err := os.Mkdir(begun, 0o700); err != nil {
			return err
		}
		if err := fill(ctx, begun); err != nil {
			return err
		}
		return durable.SyncFS(begun)
	})
}

// cloneTree copies the files. Where the file system can do it, the copies share their blocks with the originals.
func (d *dirDriver) cloneTree(ctx context.Context, p Pool, from, to tree, _ uint64) error {
	return makeFolderTree(d.root(p), to, func(begun string) error {
		if _, err := d.run(ctx, "cp", "--archive", "--reflink=auto", from.in(d.root(p)), begun); err != nil {
			return err
		}
		return durable.SyncFS(begun)
	})
}

func (d *dirDriver) openTree(_ context.Context, p Pool, t tree) (string, error) {
	return t.in(d.root(p)), nil
}

func (d *dirDriver) limitTree(context.Context, Pool, tree, uint64) error { return nil }

func (d *dirDriver) treeUsage(context.Context, Pool, tree) (used, total int64, err error) {
	return -1, 0, nil
}

func (d *dirDriver) dropTree(_ context.Context, p Pool, t tree) error {
	return dropFolderTree(d.root(p), t, removeTree)
}
