package storage

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"golang.org/x/sys/unix"

	"incusd/api"
	"incusd/internal/base/durable"
)

// isFileName reports whether name is a single path element.
func isFileName(name string) bool {
	return filepath.IsLocal(name) && !strings.ContainsRune(name, filepath.Separator)
}

func exists(path string) bool {
	_, err := os.Stat(path)
	return err == nil
}

// isMissing reports whether a path certainly does not exist. Unlike !exists, it is false if the disk cannot be read.
func isMissing(path string) bool {
	_, err := os.Stat(path)
	return errors.Is(err, fs.ErrNotExist) || errors.Is(err, unix.ENOTDIR)
}

// resolve returns the absolute path with the symbolic links of its existing part resolved.
func resolve(path string) string {
	if resolved, err := filepath.EvalSymlinks(path); err == nil {
		return absolute(resolved)
	}
	path = absolute(path)
	parent := filepath.Dir(path)
	if parent == path {
		return path
	}
	return filepath.Join(resolve(parent), filepath.Base(path))
}

func absolute(path string) string {
	if full, err := filepath.Abs(path); err == nil {
		return full
	}
	return path
}

// isWithin reports whether path is dir or lies below it.
func isWithin(dir, path string) bool {
	inside, err := filepath.Rel(dir, path)
	return err == nil && filepath.IsLocal(inside)
}

// checkEmpty refuses a directory that exists and is not empty. The root of a new ext4 file system counts as empty.
func checkEmpty(path string) error {
	entries, err := os.ReadDir(path)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	if len(entries) > 1 || len(entries) == 1 && entries[0].Name() != "lost+found" {
		return api.Errorf(api.ConfigInvalid, "Source path '%s' isn't empty", path).
			WithHint("choose an empty directory; its contents are unchanged")
	}
	return nil
}

// removeFile removes a file if it exists.
func removeFile(name string) error {
	if err := os.Remove(name); err != nil && !errors.Is(err, fs.ErrNotExist) && !errors.Is(err, unix.ENOTDIR) {
		return err
	}
	return nil
}

// removeEmptyDir removes an empty directory. Anything else is not the pool's: it stays, and kept describes it.
func removeEmptyDir(path string) (kept string, err error) {
	switch err := unix.Rmdir(path); {
	case err == nil, errors.Is(err, fs.ErrNotExist):
		return "", nil
	case errors.Is(err, unix.ENOTEMPTY), errors.Is(err, unix.EEXIST):
		return fmt.Sprintf("'%s' contains files that do not belong to the pool", path), nil
	case errors.Is(err, unix.EBUSY), errors.Is(err, unix.ENOTDIR):
		return fmt.Sprintf("'%s' is a mount point or a link", path), nil
	default:
		return "", fmt.Errorf("remove %s: %w", path, err)
	}
}

// filesystemResources returns the size and usage of the file system at path.
func filesystemResources(path string) (*api.ResourcesStoragePool, error) {
	var s unix.Statfs_t
	if err := unix.Statfs(path, &s); err != nil {
		return nil, fmt.Errorf("statfs %s: %w", path, err)
	}
	unit := uint64(s.Bsize)
	return &api.ResourcesStoragePool{
		Space:  api.ResourcesStoragePoolSpace{Used: (s.Blocks - s.Bfree) * unit, Total: s.Blocks * unit},
		Inodes: inodesOf(&s),
	}, nil
}

// inodesOf returns zeros for a file system without a limit. CephFS and vboxsf then report more free inodes than they have in total.
func inodesOf(s *unix.Statfs_t) api.ResourcesStoragePoolInodes {
	if s.Ffree > s.Files {
		return api.ResourcesStoragePoolInodes{}
	}
	return api.ResourcesStoragePoolInodes{Used: s.Files - s.Ffree, Total: s.Files}
}

// freeSpace returns the bytes available at path.
func freeSpace(path string) (uint64, error) {
	var s unix.Statfs_t
	if err := unix.Statfs(path, &s); err != nil {
		return 0, fmt.Errorf("statfs %s: %w", path, err)
	}
	return s.Bavail * uint64(s.Bsize), nil
}

// syncExisting syncs those of the paths that exist.
func syncExisting(paths ...string) error {
	for _, path := range paths {
		if err := durable.Sync(path); err != nil && !isMissing(path) {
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
