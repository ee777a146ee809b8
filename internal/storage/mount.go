package storage

import (
	"context"
	"errors"
	"io/fs"
	"os"
	"path/filepath"

	"incusd/internal/durable"
)

// The trees of the drivers lvm and zfs are file systems of their own. They are mounted below the pool's folder in the
// state directory, where the other drivers have them, too.

// mountTree mounts a tree's file system at path, unless something is mounted there. source is a device or a dataset.
func (at place) mountTree(ctx context.Context, run runner, p Pool, path, kind, options, source string) error {
	if _, mounted, err := mountedAt(path); err != nil || mounted {
		return err
	}
	if err := os.MkdirAll(at.mountpoint(p), 0o711); err != nil {
		return err
	}
	if err := os.MkdirAll(path, 0o700); err != nil {
		return err
	}
	args := []string{"-t", kind}
	if options != "" {
		args = append(args, "-o", options)
	}
	_, err := run(ctx, "mount", append(args, source, path)...)
	if _, mounted, _ := mountedAt(path); mounted {
		return nil // possibly by a concurrent copy of the same tree
	}
	return err
}

// fillTree mounts the file system of a new tree while its files are written.
func (at place) fillTree(ctx context.Context, run runner, p Pool, t tree, kind, options, source string, fill filler) error {
	path := t.begun(at.mountpoint(p))
	if err := at.mountTree(ctx, run, p, path, kind, options, source); err != nil {
		return err
	}
	why := fill(ctx, path)
	if why == nil {
		why = durable.SyncFS(path) // umount reports no write errors, and does not flush while another namespace has the mount
	}
	_, err := run(context.WithoutCancel(ctx), "umount", path)
	return errors.Join(why, err, removeEmpty(path))
}

// removeEmpty removes the folder of a mount that has ended. If there is something in it, that stays.
func removeEmpty(path string) error {
	_, err := removeFolder(path)
	return err
}

// unmountTree ends the mounts of a tree.
func (at place) unmountTree(ctx context.Context, run runner, p Pool, t tree) error {
	for _, path := range []string{t.begun(at.mountpoint(p)), t.in(at.mountpoint(p))} {
		if err := unmount(ctx, run, path); err != nil {
			return err
		}
	}
	return nil
}

func unmount(ctx context.Context, run runner, path string) error {
	for {
		_, mounted, err := mountedAt(path)
		if err != nil {
			return err
		}
		if !mounted {
			return removeEmpty(path)
		}
		if _, err := run(ctx, "umount", path); err != nil {
			return err
		}
	}
}

// unmountTrees ends the mounts of all trees and volumes of a pool, and removes their folders. The pool has to be present: else the
// mounts may be those of another pool of that name.
func (at place) unmountTrees(ctx context.Context, run runner, p Pool) error {
	for _, folder := range poolFolders {
		path := filepath.Join(at.mountpoint(p), folder)
		entries, err := os.ReadDir(path)
		if errors.Is(err, fs.ErrNotExist) {
			continue
		}
		if err != nil {
			return err
		}
		for _, e := range entries {
			if err := unmount(ctx, run, filepath.Join(path, e.Name())); err != nil {
				return err
			}
		}
		if err := removeEmpty(path); err != nil {
			return err
		}
	}
	return removeEmpty(at.mountpoint(p))
}
