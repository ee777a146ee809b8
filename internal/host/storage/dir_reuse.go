package storage

import (
	"context"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"

	"golang.org/x/sys/unix"

	"incusd/internal/base/durable"
)

// ReusesFiles reports whether CloneVolume honors Volume.Supersedes in a pool.
func (m *Manager) ReusesFiles(p Pool) bool {
	features := m.features(p)
	return features.PlainDirectories && lacksReflinks(features.Root) // a reflink costs less than a comparison
}

// lacksReflinks reports whether a directory is on a file system that is known to have no reflinks.
func lacksReflinks(dir string) bool {
	var s unix.Statfs_t
	return unix.Statfs(dir, &s) == nil && (s.Type == unix.EXT4_SUPER_MAGIC || s.Type == unix.TMPFS_MAGIC)
}

// mayHaveReflinks is true for btrfs and XFS.
func mayHaveReflinks(dir string) bool {
	var s unix.Statfs_t
	return unix.Statfs(dir, &s) == nil && (s.Type == unix.XFS_SUPER_MAGIC || uint32(s.Type) == unix.BTRFS_SUPER_MAGIC)
}

// Unshare gives a container volume its own copy of each file that it shares with another volume. That is necessary before both
// volumes of an interrupted restore are used; see Volume.Supersedes. If there are such files, it needs space for a copy of the
// volume. The content is unchanged after a failure or a crash.
func (m *Manager) Unshare(ctx context.Context, p Pool, v Volume) error {
	return m.withVolume(ctx, p, v, func(d driver) error {
		if !d.Features(p).PlainDirectories {
			return nil
		}
		root, staging := d.Features(p).Root, v.staging()
		shared := linkedFromOutside(ctx, v.pathIn(root))
		if len(shared) == 0 {
			return ctx.Err()
		}
		err := m.deleteVolume(ctx, d, p, staging)
		if err == nil {
			err = d.CloneVolume(ctx, p, v, staging)
		}
		if err == nil {
			err = durable.WriteFS(root, func() error { return moveFiles(staging.pathIn(root), v.pathIn(root), shared) })
		}
		return m.rollBack(ctx, d, p, staging, err)
	})
}

// linkedFromOutside returns the relative paths of the regular files in a tree that also have a name outside it. It skips whatever
// cannot be read, because a damaged volume is still worth salvaging.
func linkedFromOutside(ctx context.Context, dir string) (paths []string) {
	incomplete := map[uint64][]string{} // the names so far, by inode number
	_ = filepath.Walk(dir, func(path string, info fs.FileInfo, err error) error {
		if err != nil || !info.Mode().IsRegular() {
			return ctx.Err()
		}
		s := info.Sys().(*syscall.Stat_t)
		incomplete[s.Ino] = append(incomplete[s.Ino], path[len(dir)+1:])
		if uint64(len(incomplete[s.Ino])) >= uint64(s.Nlink) {
			delete(incomplete, s.Ino)
		}
		return ctx.Err()
	})
	for _, names := range incomplete {
		paths = append(paths, names...)
	}
	return paths
}

// moveFiles moves files to the same relative paths in another tree. No symbolic link can lead it out of that tree.
func moveFiles(from, to string, paths []string) error {
	root, err := os.OpenRoot(to)
	if err != nil {
		return err
	}
	defer root.Close()
	for _, path := range paths {
		parent, err := root.OpenFile(filepath.Dir(path), unix.O_DIRECTORY, 0)
		if err != nil {
			return err
		}
		err = unix.Renameat(unix.AT_FDCWD, filepath.Join(from, path), int(parent.Fd()), filepath.Base(path))
		parent.Close()
		if err != nil {
			return &os.PathError{Op: "replace", Path: path, Err: err}
		}
	}
	return nil
}
