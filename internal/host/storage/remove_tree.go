package storage

import (
	"errors"
	"os"
	"path/filepath"
	"sync"

	"golang.org/x/sys/unix"

	"incusd/internal/host/archive"
)

// protectiveFlags are FS_IMMUTABLE_FL and FS_APPEND_FL, which a privileged container can set with chattr. Even root cannot remove a file
// that has one, or the entries of such a directory.
const protectiveFlags = 0x10 | 0x20

const (
	// removalHelpers is the number of additional goroutines of one removal.
	removalHelpers = 15
	// maxParallelDepth bounds the directories that each of them has open.
	maxParallelDepth = 32
	// removalBatch is the number of names that are read from a directory at once.
	removalBatch = 1024
)

// removeAll removes a directory recursively, also its immutable and append-only files. It refuses one with a mount below it, whose
// data are not the pool's.
func removeAll(path string) error {
	if err := checkNoMounts(path); err != nil {
		return err
	}
	if filepath.IsAbs(path) && path == filepath.Clean(path) { // a final "/" or "/." would follow a symbolic link
		removeInParallel(unix.AT_FDCWD, path, 0, make(chan struct{}, removalHelpers))
	}
	err := os.RemoveAll(path)
	if !errors.Is(err, unix.EPERM) {
		return err
	}
	unprotectTree(unix.AT_FDCWD, path)
	return os.RemoveAll(path)
}

// removeInParallel removes a subdirectory recursively, and follows no symbolic link. It leaves whatever it cannot remove to
// os.RemoveAll, which reports the cause. busy has an element for each additional goroutine.
func removeInParallel(dir int, name string, depth int, busy chan struct{}) {
	fd, err := unix.Openat(dir, name, unix.O_DIRECTORY|unix.O_NOFOLLOW|unix.O_CLOEXEC, 0)
	if err != nil {
		return
	}
	file := os.NewFile(uintptr(fd), name)
	var helpers sync.WaitGroup
	for err == nil {
		var entries []string
		entries, err = file.Readdirnames(removalBatch)
		for _, entry := range entries {
			if err := unix.Unlinkat(fd, entry, 0); err != unix.EISDIR || depth == maxParallelDepth {
				continue
			}
			select {
			case busy <- struct{}{}:
				helpers.Go(func() {
					removeInParallel(fd, entry, depth+1, busy)
					<-busy
				})
			default:
				removeInParallel(fd, entry, depth+1, busy)
			}
		}
	}
	helpers.Wait()
	file.Close()
	_ = unix.Unlinkat(dir, name, unix.AT_REMOVEDIR)
}

// unprotectTree clears protectiveFlags of an entry of a directory, and of everything below it. It follows no symbolic link, and opens
// no device. It skips what it cannot change, because the removal then reports that.
func unprotectTree(dir int, name string) {
	fd, err := unix.Openat(dir, name, unix.O_DIRECTORY|unix.O_NOFOLLOW|unix.O_CLOEXEC, 0)
	isDir := err == nil
	if !isDir {
		fd, err = archive.OpenRegular(dir, name, unix.O_RDONLY, &unix.Stat_t{})
	}
	if err != nil {
		return
	}
	file := os.NewFile(uintptr(fd), name)
	defer file.Close()
	if flags, err := unix.IoctlGetUint32(fd, unix.FS_IOC_GETFLAGS); err == nil && flags&protectiveFlags != 0 {
		_ = unix.IoctlSetPointerInt(fd, unix.FS_IOC_SETFLAGS, int(flags&^protectiveFlags))
	}
	if !isDir {
		return
	}
	entries, _ := file.Readdirnames(-1)
	for _, entry := range entries {
		unprotectTree(fd, entry)
	}
}
