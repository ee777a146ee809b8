package delta

import (
	"bytes"
	"errors"
	"io"
	"path"

	"golang.org/x/sys/unix"

	"incusd/internal/host/archive"
)

// readAheadSize is how much of a file is requested from the disk before its turn. The kernel's own readahead covers the rest.
const readAheadSize = 256 << 10

// A regularFile is open for reading.
type regularFile struct {
	fd     int
	status unix.Stat_t
	metadata
	// settled says that any later change of the file will alter the stamp of status.
	settled bool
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

// readAhead starts to read the beginning of the file into the page cache.
func (f *regularFile) readAhead() {
	_ = unix.Fadvise(f.fd, 0, readAheadSize, unix.FADV_WILLNEED) // a later read reports any error
}

// A pendingFile is a regular file of the source that is about to be copied.
type pendingFile struct {
	name string
	from *regularFile
	// old is the donor's file if that can differ only in its content, and nil otherwise.
	old *regularFile
}

// prepareFile opens a regular file of the source and its counterpart in the donor, and starts to read both.
func (c *cloner) prepareFile(d dirSet, name string, buffer []byte) (*pendingFile, error) {
	open := openRegularFile
	if c.live != nil {
		open = c.live.openFile
	}
	from, err := open(d.from, name, buffer)
	if err != nil {
		return nil, err
	}
	f := &pendingFile{name: name, from: from}
	if isSparse(&from.status) { // reading its holes could take far longer than a copy
		return f, nil
	}
	from.readAhead()
	f.old = d.openCounterpart(name, from, buffer)
	if f.old != nil {
		f.old.readAhead()
	}
	return f, nil
}

func (f *pendingFile) close() {
	unix.Close(f.from.fd)
	if f.old != nil {
		unix.Close(f.old.fd)
	}
}

// file copies a regular file, or links the donor's.
func (c *cloner) file(d dirSet, f *pendingFile, buffer []byte) error {
	name, from := f.name, f.from
	mayShare := f.old != nil && c.haveEqualContent(from, f.old, buffer) && f.old.isUnchanged(d.donor, name)
	if mayShare && unix.Linkat(d.donor, name, d.to, name, 0) == nil {
		return nil
	}
	to, isDraft, err := c.openTarget(d, name, &from.status)
	if err != nil {
		return err
	}
	if isDraft {
		err = c.revise(from.fd, to, &from.status, buffer)
	} else {
		err = c.content(from.fd, to, &from.status, buffer)
	}
	if err == nil {
		err = node{fd: to}.write(from.metadata, buffer)
	}
	if err := errors.Join(err, unix.Close(to)); err != nil {
		return err
	}
	if from.settled {
		c.live.record(path.Join(d.at, name), &from.status)
	}
	return copyTimes(d.to, name, &from.status)
}

// openTarget opens the draft of a file with the status s, or else creates an empty file.
func (c *cloner) openTarget(d dirSet, name string, s *unix.Stat_t) (fd int, isDraft bool, err error) {
	if fd, ok := c.live.openDraft(d, name, s); ok {
		return fd, true, nil
	}
	if err := c.live.remove(d, name); err != nil {
		return -1, false, err
	}
	fd, err = create(d.to, name)
	return fd, false, err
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
	for charged := at; at < end && c.ctx.Err() == nil; {
		if at == charged {
			charged = min(end, at+copyStep)
			if err := c.charge(max(charged-at, pageSize)); err != nil {
				return err
			}
		}
		in, out := at, at
		n, err := unix.CopyFileRange(from, &in, to, &out, int(charged-at), 0)
		if err != nil || n == 0 { // if the file system only lacks the call, this succeeds
			n, err = copyBuffered(from, to, at, buffer[:min(charged-at, int64(len(buffer)))])
		}
		if err == io.ErrUnexpectedEOF && c.live != nil { // the file has shrunk meanwhile
			return nil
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

// openCounterpart opens the donor's file if it has the metadata of a file of the source, and returns nil otherwise. A file with another
// name or with a writer is never used, because the copy could be modified through them. The file is then read from the disk.
func (d dirSet) openCounterpart(name string, from *regularFile, buffer []byte) *regularFile {
	if d.donor == noDir || len(d.at) > maxSharedPath {
		return nil
	}
	var s unix.Stat_t
	err := unix.Fstatat(d.donor, name, &s, unix.AT_SYMLINK_NOFOLLOW)
	if err != nil || s.Nlink != 1 || s.Mode != from.mode || s.Blocks != from.status.Blocks {
		return nil
	}
	old, err := openRegularFile(d.donor, name, buffer)
	if err != nil {
		return nil
	}
	if !bytes.Equal(old.encode(), from.encode()) || inodeFlags(old.fd) != inodeFlags(from.fd) || mayHaveWriter(old.fd) ||
		old.dropCache() != nil {
		unix.Close(old.fd)
		return nil
	}
	return old
}

// dropCache writes the file back, and makes the next read come from the disk. After a failed writeback, the page cache has content
// that the disk lacks, and the error may have been reported to another process already. Unlike fdatasync, dropCache does not flush
// the disk's own cache for each file; the sync of the finished clone does that once.
func (f *regularFile) dropCache() error {
	if err := unix.SyncFileRange(f.fd, 0, 0, unix.SYNC_FILE_RANGE_WRITE_AND_WAIT); err != nil {
		return err
	}
	return unix.Fadvise(f.fd, 0, 0, unix.FADV_DONTNEED)
}

// haveEqualContent compares every byte of two files of one size, because a container can forge sizes and times.
func (c *cloner) haveEqualContent(from, old *regularFile, buffer []byte) bool {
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

// isUnchanged reports whether an entry of a directory is still this file as it was opened, and has no writer. The earlier files of
// a batch may have taken long, and nothing keeps the processes of the host out of a donor.
func (f *regularFile) isUnchanged(dir int, name string) bool {
	var s unix.Stat_t
	if mayHaveWriter(f.fd) || unix.Fstatat(dir, name, &s, unix.AT_SYMLINK_NOFOLLOW) != nil {
		return false
	}
	return s.Nlink == 1 && stampOf(&s) == stampOf(&f.status)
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
