package durable

import (
	"errors"
	"math"
	"os"

	"golang.org/x/sys/unix"

	"incusd/internal/base/fsmagic"
)

// Space describes a file system at one moment.
type Space struct {
	// Total and Free are in bytes. Free excludes the blocks that only root may use.
	Total, Free int64
	// NoInodes is true if no file can be created.
	NoInodes bool
	// FreeInodes is math.MaxInt64 if the file system has no limit.
	FreeInodes int64
	// CopyOnWrite is true if overwriting a file needs free blocks, so that Allocate guarantees nothing.
	CopyOnWrite bool
}

// Headroom returns how many bytes images and backups leave free, since the database is usually on the same file system
// and must be able to grow: a twentieth, and at most 256 MiB.
func (s Space) Headroom() int64 { return min(256<<20, s.Total/20) }

// SpaceOf describes the file system that contains path.
func SpaceOf(path string) (Space, error) {
	var s unix.Statfs_t
	if err := unix.Statfs(path, &s); err != nil {
		return Space{}, &os.PathError{Op: "statfs", Path: path, Err: err}
	}
	kind, inodes := uint32(s.Type), int64(math.MaxInt64)
	if s.Files > 0 {
		inodes = int64(min(s.Ffree, math.MaxInt64))
	}
	return Space{
		Total: int64(s.Blocks) * int64(s.Bsize), Free: int64(s.Bavail) * int64(s.Bsize), NoInodes: inodes == 0, FreeInodes: inodes,
		CopyOnWrite: kind == unix.BTRFS_SUPER_MAGIC || kind == unix.BCACHEFS_SUPER_MAGIC || kind == fsmagic.ZFS,
	}, nil
}

// SameFileSystem reports whether two paths take their space from one file system. Each btrfs subvolume has a device number of
// its own, so two btrfs of exactly the same size count as one.
func SameFileSystem(a, b string) bool {
	var statA, statB unix.Stat_t
	var fsA, fsB unix.Statfs_t
	if errors.Join(unix.Stat(a, &statA), unix.Stat(b, &statB), unix.Statfs(a, &fsA), unix.Statfs(b, &fsB)) != nil {
		return false
	}
	return statA.Dev == statB.Dev || uint32(fsA.Type) == unix.BTRFS_SUPER_MAGIC && fsA.Type == fsB.Type && fsA.Blocks == fsB.Blocks
}

// IsFull reports whether err means that a file system or quota has no blocks or inodes left.
func IsFull(err error) bool { return errors.Is(err, unix.ENOSPC) || errors.Is(err, unix.EDQUOT) }

// Allocate allocates blocks for the first size bytes of a file, so that writing them cannot fail for lack of space. The
// file's length does not change, so a copy of the file does not include the blocks. Shortening the file frees them.
//
// Allocate returns the bytes that the file occupies, also after an error. It fails with errors.ErrUnsupported if the
// file system cannot preallocate. It does not sync.
func Allocate(path string, size int64) (allocated int64, err error) {
	if allocated, err = occupied(path); err != nil || allocated >= size {
		return allocated, err
	}
	file, err := os.OpenFile(path, os.O_WRONLY, 0)
	if err != nil {
		return allocated, err
	}
	defer file.Close()
	for err = unix.EINTR; err == unix.EINTR; {
		err = unix.Fallocate(int(file.Fd()), unix.FALLOC_FL_KEEP_SIZE, 0, size)
	}
	allocated, statErr := occupied(path)
	if err != nil {
		return allocated, &os.PathError{Op: "allocate", Path: path, Err: err}
	}
	return allocated, statErr
}

func occupied(path string) (int64, error) {
	var s unix.Stat_t
	if err := unix.Stat(path, &s); err != nil {
		return 0, &os.PathError{Op: "stat", Path: path, Err: err}
	}
	return s.Blocks * 512, nil
}
