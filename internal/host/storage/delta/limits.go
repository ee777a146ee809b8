package delta

import (
	"context"

	"golang.org/x/sys/unix"
)

// Limits restrict what a delta may create.
type Limits struct {
	// Spend is called before n bytes are written, and its error ends the call. It may be nil.
	Spend func(n int64) error
	// Devices allows device nodes. Otherwise they become character device 0:0, which cannot be opened.
	Devices bool
	// Flat makes a subvolume a marked directory even on btrfs.
	Flat bool
	// Opened is called with each regular file of a tree that has been opened for writing. It may be nil.
	Opened func(fd int)
}

// Announce calls Opened, if it is set.
func (l Limits) Announce(fd int) {
	if l.Opened != nil {
		l.Opened(fd)
	}
}

// Charge calls Spend, if it is set.
func (l Limits) Charge(n int64) error {
	if l.Spend == nil {
		return nil
	}
	return l.Spend(n)
}

// Mknod creates a special file in an open directory, within the limits.
func (l Limits) Mknod(dir int, name string, mode uint32, device uint64) error {
	mode &= unix.S_IFMT
	switch mode {
	case unix.S_IFCHR, unix.S_IFBLK:
		if !l.Devices {
			mode, device = unix.S_IFCHR, 0
		}
	case unix.S_IFIFO, unix.S_IFSOCK:
	default:
		return errCorrupt
	}
	return unix.Mknodat(dir, name, mode|0o600, int(device))
}

// copyStep is the most that CopyRange charges at once. Shared data take no space, so a whole range need not fit.
const copyStep = 16 << 20

// CopyRange copies bytes between open files, within the limits and up to the end of the source. It shares them where the file
// system can.
func (l Limits) CopyRange(ctx context.Context, from int, fromOffset int64, to int, toOffset, length int64) error {
	for length > 0 && ctx.Err() == nil {
		step := min(length, copyStep)
		if err := l.Charge(step); err != nil {
			return err
		}
		n, err := unix.CopyFileRange(from, &fromOffset, to, &toOffset, int(step), 0)
		if err != nil || n == 0 {
			return err
		}
		length -= int64(n)
	}
	return ctx.Err()
}

// writeBehind is the amount of data after which their write-out starts, so that the final sync has little left to do.
const writeBehind = 8 << 20

// WriteAt writes data to an open file, within the limits. unwritten counts the bytes whose write-out has not started.
func (l Limits) WriteAt(fd int, data []byte, at int64, unwritten *int) error {
	cost := len(data)
	if at > 0 { // it cannot be stored with the inode
		cost = max(cost, pageSize)
	}
	if err := l.Charge(int64(cost)); err != nil {
		return err
	}
	for *unwritten += len(data); len(data) > 0; {
		n, err := unix.Pwrite(fd, data, at)
		if err != nil {
			return err
		}
		data, at = data[n:], at+int64(n)
	}
	if *unwritten >= writeBehind {
		*unwritten = 0
		_ = unix.SyncFileRange(fd, 0, 0, unix.SYNC_FILE_RANGE_WRITE) // the final sync reports errors
	}
	return nil
}
