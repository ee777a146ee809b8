package delta

import (
	"bytes"
	"errors"
	"io"

	"golang.org/x/sys/unix"

	"incusd/internal/host/archive"
)

// A regularFile is open for reading.
type regularFile struct {
	fd     int
	status unix.Stat_t
	metadata
}

// openRegularFile opens an entry that has just been found to be a regular file. If it has been replaced all the same, the call fails
// and does not block. archive.OpenRegular would not even open a replacement, but its lookup in /proc is slow.
func openRegularFile(dir int, name string, buffer []byte) (f *regularFile, err error) {
	const flags = unix.O_RDONLY | unix.O_NOATIME
	f = &regularFile{}
	f.fd, err = unix.Openat(dir, name, flags|unix.O_NOFOLLOW|unix.O_NONBLOCK|unix.O_NOCTTY|unix.O_CLOEXEC, 0)
	if err == unix.EWOULDBLOCK { // another process has a lease, which the kernel breaks after a while
		f.fd, err = archive.OpenRegular(dir, name, flags, &f.status)
	}
	if err != nil {
		return nil, err
	}
	err = unix.Fstat(f.fd, &f.status)
	if err == nil && !isType(f.status.Mode, unix.S_IFREG) {
		err = unix.ENOENT
	}
	if err == nil {
		f.metadata, err = node{fd: f.fd}.read(&f.status, buffer)
	}
	if err != nil {
		unix.Close(f.fd)
		return nil, err
	}
	return f, nil
}

// file copies a regular file, or links the donor's.
func (c *cloner) file(d dirSet, name string, buffer []byte) error {
	from, err := openRegularFile(d.from, name, buffer)
	if err != nil {
		return err
	}
	defer unix.Close(from.fd)
	mayShare := d.donor != noDir && len(d.at) <= maxSharedPath
	if mayShare && c.donorEquals(d.donor, name, from, buffer) && unix.Linkat(d.donor, name, d.to, name, 0) == nil {
		return nil
	}
	to, err := create(d.to, name)
	if err != nil {
		return err
	}
	err = c.content(from.fd, to, &from.status, buffer)
	if err == nil {
		err = node{fd: to}.write(from.metadata, buffer)
	}
	if err := errors.Join(err, unix.Close(to)); err != nil {
		return err
	}
	return copyTimes(d.to, name, &from.status)
}

func isSparse(s *unix.Stat_t) bool { return s.Blocks*512 < s.Size }

// content copies the data of a file with the status s, and keeps its holes.
func (c *cloner) content(from, to int, s *unix.Stat_t, buffer []byte) (err error) {
	if !isSparse(s) {
		return c.copyRange(from, to, 0, s.Size, buffer)
	}
	err = unix.Fdatasync(from) // ext4 of older kernels may report a hole where writeback is just allocating blocks
	for start, end := int64(0), int64(0); err == nil && end < s.Size; {
		if start, end, err = nextExtent(from, end, s.Size); err == nil {
			err = c.copyRange(from, to, start, end, buffer)
		}
	}
	if err != nil {
		return err
	}
	return unix.Ftruncate(to, s.Size)
}

// copyRange copies bytes to the same offset of another file.
func (c *cloner) copyRange(from, to int, at, end int64, buffer []byte) error {
	for at < end && c.ctx.Err() == nil {
		in, out := at, at
		n, err := unix.CopyFileRange(from, &in, to, &out, int(min(end-at, copyStep)), 0)
		if err != nil || n == 0 { // if the file system only lacks the call, this succeeds
			n, err = copyBuffered(from, to, at, buffer[:min(end-at, int64(len(buffer)))])
		}
		if err != nil {
			return err
		}
		at += int64(n)
	}
	return c.ctx.Err()
}

func copyBuffered(from, to int, at int64, buffer []byte) (int, error) {
	n, err := unix.Pread(from, buffer, at)
	switch {
	case err != nil:
		return 0, err
	case n == 0:
		return 0, io.ErrUnexpectedEOF
	}
	return unix.Pwrite(to, buffer[:n], at)
}

// donorEquals reports whether a file of the donor can stand for a file of the source. It compares every byte, because a container
// can forge sizes and times. A file with another name or with a writer is never used, because the copy could be modified through them.
func (c *cloner) donorEquals(dir int, name string, from *regularFile, buffer []byte) bool {
	if isSparse(&from.status) { // reading its holes could take far longer than a copy
		return false
	}
	var s unix.Stat_t
	err := unix.Fstatat(dir, name, &s, unix.AT_SYMLINK_NOFOLLOW)
	if err != nil || s.Nlink != 1 || s.Mode != from.mode || s.Blocks != from.status.Blocks {
		return false
	}
	old, err := openRegularFile(dir, name, buffer)
	if err != nil {
		return false
	}
	defer unix.Close(old.fd)
	if !bytes.Equal(old.encode(), from.encode()) || inodeFlags(old.fd) != inodeFlags(from.fd) || mayHaveWriter(old.fd) {
		return false
	}
	half := int64(len(buffer) / 2)
	for at := int64(0); at < from.size; at += half {
		n := min(half, from.size-at)
		want, got := buffer[:n], buffer[half:half+n]
		if c.ctx.Err() != nil || !readsFully(from.fd, want, at) || !readsFully(old.fd, got, at) || !bytes.Equal(want, got) {
			return false
		}
	}
	return true
}

// mayHaveWriter reports whether a process may have a file open or mapped for writing. The kernel then refuses a read lease.
func mayHaveWriter(fd int) bool {
	if _, err := unix.FcntlInt(uintptr(fd), unix.F_SETLEASE, unix.F_RDLCK); err != nil {
		return true
	}
	_, err := unix.FcntlInt(uintptr(fd), unix.F_SETLEASE, unix.F_UNLCK)
	return err != nil
}

// inodeFlags returns the flags of chattr; 0 if the file system has none.
func inodeFlags(fd int) uint32 {
	flags, _ := unix.IoctlGetUint32(fd, unix.FS_IOC_GETFLAGS)
	return flags
}

func readsFully(fd int, b []byte, at int64) bool {
	n, err := unix.Pread(fd, b, at)
	return err == nil && n == len(b)
}
