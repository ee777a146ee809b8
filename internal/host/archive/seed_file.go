package archive

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path"

	"golang.org/x/sys/unix"

	"incusd/internal/base/durable"
	"incusd/internal/base/wait"
)

// SeedFile copies the regular file name of a root file system to the relative path target in a volume, with its owner and its
// permissions. It replaces an existing file atomically. No symbolic link leads out of either tree.
func SeedFile(ctx context.Context, rootfs, name, volume, target string) error {
	source, info, err := openRegularInRoot(rootfs, name)
	if err != nil {
		return err
	}
	defer source.Close()
	root, err := os.OpenRoot(volume)
	if err != nil {
		return err
	}
	defer root.Close()
	if err := root.MkdirAll(path.Dir(target), 0o755); err != nil {
		return err
	}
	if err := root.RemoveAll(seedPartial); err != nil {
		return err
	}
	defer root.Remove(seedPartial)
	partial, err := root.OpenFile(seedPartial, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return err
	}
	defer partial.Close()
	if _, err := io.Copy(partial, wait.Reader(ctx, source)); err != nil {
		return err
	}
	err = errors.Join(partial.Chown(int(info.Uid), int(info.Gid)), partial.Chmod(os.FileMode(info.Mode).Perm()), partial.Sync())
	if err != nil {
		return err
	}
	if err := root.Rename(seedPartial, target); err != nil {
		return err
	}
	return durable.SyncFS(volume)
}

// IsRegular reports whether a path leads to a regular file in a root file system.
func IsRegular(rootfs, name string) bool {
	file, _, err := openRegularInRoot(rootfs, name)
	if err != nil {
		return false
	}
	file.Close()
	return true
}

// openRegularInRoot is openInRoot for reading a regular file. It never opens a device or a FIFO.
func openRegularInRoot(rootfs, name string) (file *os.File, info unix.Stat_t, err error) {
	handle, err := openInRoot(rootfs, name, unix.O_PATH)
	if err != nil {
		return nil, info, err
	}
	if handle == nil {
		return nil, info, os.ErrNotExist
	}
	defer handle.Close()
	if err := unix.Fstat(int(handle.Fd()), &info); err != nil {
		return nil, info, err
	}
	if info.Mode&unix.S_IFMT != unix.S_IFREG {
		return nil, info, errors.New("not a regular file")
	}
	file, err = os.Open(fmt.Sprintf("/proc/self/fd/%d", handle.Fd()))
	return file, info, err
}
