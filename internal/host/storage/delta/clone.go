package delta

import (
	"bytes"
	"context"
	"errors"
	"io"
	"os"
	"path"
	"runtime"
	"slices"
	"sync"

	"golang.org/x/sys/unix"

	"incusd/internal/host/archive"
)

const (
	// maxCloneWorkers bounds the goroutines of one Clone.
	maxCloneWorkers = 8
	// cloneBatch is the number of directory entries that are worth another goroutine.
	cloneBatch = 16
	// noDir is the descriptor of a directory that does not exist.
	noDir = -1
	// maxSharedPath is the longest path of a directory, in bytes, in which files of the donor are linked. Tools that work with
	// absolute paths must be able to find every shared file.
	maxSharedPath = 2048
)

var errTooDeep = errors.New("the directories are nested too deeply")

// IsRefused reports whether Clone has failed because of a property of the tree, and not because of the disk: its depth, an extended
// attribute that the kernel finds invalid, or files of other users in a process without privileges.
func IsRefused(err error) bool {
	isInvalid := errors.Is(err, unix.EINVAL) || errors.Is(err, unix.E2BIG) || errors.Is(err, unix.ERANGE) || errors.Is(err, unix.EOVERFLOW)
	return errors.Is(err, errTooDeep) || errors.Is(err, os.ErrPermission) || errors.Is(err, errAttribute) && isInvalid
}

// Clone copies a tree to a new directory, in parallel. It preserves what Patch does, and the access times of the files that it
// copies. The copy is consistent only if nothing modifies the source meanwhile. Clone does not sync.
//
// donor, unless it is "", is a tree on the same file system that nothing modifies either. A file of it that equals the source's
// in content and metadata is linked instead of copied, so only one of donor and target may ever be modified again. The target
// never shares an inode with the source.
func Clone(ctx context.Context, source, target, donor string) error {
	if err := os.Mkdir(target, 0o700); err != nil {
		return err
	}
	ctx, fail := context.WithCancelCause(ctx)
	defer fail(nil)
	d, err := dirSet{from: unix.AT_FDCWD, to: unix.AT_FDCWD, donor: unix.AT_FDCWD}.open(source, target, donor)
	if err != nil {
		return &os.PathError{Op: "copy", Path: source, Err: err}
	}
	defer d.close()
	c := &cloner{ctx: ctx, fail: fail, root: d.to, links: map[inode]string{}}
	c.idle = make(chan []byte, min(2*runtime.GOMAXPROCS(0), maxCloneWorkers)-1)
	for range cap(c.idle) {
		c.idle <- nil
	}
	return c.directory(d, make([]byte, runSize))
}

type cloner struct {
	ctx  context.Context
	fail context.CancelCauseFunc
	root int // of the target
	// idle has the buffer of each goroutine that may be started; nil until its first use.
	idle chan []byte

	mu sync.Mutex
	// links has the path of the copy of each inode with several names.
	links map[inode]string
}

// A dirSet has the open directories at one path of the source, the target and the donor.
type dirSet struct {
	from, to, donor int
	at              string
	depth           int
}

// open opens a subdirectory of each. That of the donor is optional.
func (d dirSet) open(from, to, donor string) (sub dirSet, err error) {
	if sub.from, err = unix.Openat(d.from, from, unix.O_DIRECTORY|unix.O_NOFOLLOW|unix.O_NOATIME|unix.O_CLOEXEC, 0); err != nil {
		return sub, err
	}
	if sub.to, err = openDir(d.to, to); err != nil {
		unix.Close(sub.from)
		return sub, err
	}
	if sub.donor, err = openDir(d.donor, donor); err != nil {
		sub.donor = noDir
	}
	return sub, nil
}

func (d dirSet) close() {
	unix.Close(d.from)
	unix.Close(d.to)
	if d.donor != noDir {
		unix.Close(d.donor)
	}
}

// directory copies the entries of a directory, and then its metadata. It hands batches of entries to idle goroutines.
func (c *cloner) directory(d dirSet, buffer []byte) error {
	if d.depth > maxDepth {
		return errTooDeep
	}
	var s unix.Stat_t
	if err := unix.Fstat(d.from, &s); err != nil {
		return err
	}
	m, err := node{fd: d.from}.read(&s, buffer)
	if err != nil {
		return err
	}
	names, err := readNames(d.from, buffer)
	if err != nil {
		return err
	}
	var helpers sync.WaitGroup
	for ; len(names) > cloneBatch; names = names[cloneBatch:] {
		batch := names[:cloneBatch]
		select {
		case own := <-c.idle:
			own = slices.Grow(own[:0], runSize)[:runSize]
			helpers.Go(func() {
				c.entries(d, batch, own)
				c.idle <- own
			})
		default:
			c.entries(d, batch, buffer)
		}
	}
	c.entries(d, names, buffer)
	helpers.Wait()
	if err := context.Cause(c.ctx); err != nil {
		return err
	}
	if err := (node{fd: d.to}).write(m, buffer); err != nil {
		return err
	}
	return copyTimes(d.to, ".", &s)
}

// copyTimes gives an entry of a directory the access and modification time in s.
func copyTimes(dir int, name string, s *unix.Stat_t) error {
	return unix.UtimesNanoAt(dir, name, []unix.Timespec{s.Atim, s.Mtim}, unix.AT_SYMLINK_NOFOLLOW)
}

func readNames(dir int, buffer []byte) (names []string, err error) {
	for {
		n, err := unix.Getdents(dir, buffer)
		if err != nil || n == 0 {
			return names, err
		}
		_, _, names = unix.ParseDirent(buffer[:n], -1, names)
	}
}

// entries copies some entries of a directory. A failure ends c.ctx.
func (c *cloner) entries(d dirSet, names []string, buffer []byte) {
	for _, name := range names {
		if c.ctx.Err() != nil {
			return
		}
		if err := c.entry(d, name, buffer); err != nil {
			c.fail(&os.PathError{Op: "copy", Path: path.Join(d.at, name), Err: err})
		}
	}
}

func (c *cloner) entry(d dirSet, name string, buffer []byte) error {
	var s unix.Stat_t
	if err := unix.Fstatat(d.from, name, &s, unix.AT_SYMLINK_NOFOLLOW); err != nil {
		return err
	}
	if isType(s.Mode, unix.S_IFDIR) {
		return c.subdirectory(d, name, buffer)
	}
	if s.Nlink <= 1 {
		return c.inode(d, name, &s, buffer)
	}
	c.mu.Lock() // until the first name exists
	defer c.mu.Unlock()
	key := inode{uint64(s.Dev), s.Ino}
	if first, ok := c.links[key]; ok {
		return (&patcher{root: c.root}).link(d.to, name, first)
	}
	if err := c.inode(d, name, &s, buffer); err != nil {
		return err
	}
	c.links[key] = path.Join(d.at, name)
	return nil
}

// inode copies an entry with the status s that is no directory.
func (c *cloner) inode(d dirSet, name string, s *unix.Stat_t, buffer []byte) error {
	if isType(s.Mode, unix.S_IFREG) {
		return c.file(d, name, buffer)
	}
	m, err := node{d.from, name}.read(s, buffer)
	if err != nil {
		return err
	}
	if err := (&patcher{Limits: Limits{Devices: true}, buffer: buffer}).special(d.to, name, m); err != nil {
		return err
	}
	return copyTimes(d.to, name, s)
}

func (c *cloner) subdirectory(d dirSet, name string, buffer []byte) error {
	if err := unix.Mkdirat(d.to, name, 0o700); err != nil {
		return err
	}
	sub, err := d.open(name, name, name)
	if err != nil {
		return err
	}
	defer sub.close()
	sub.at, sub.depth = path.Join(d.at, name), d.depth+1
	return c.directory(sub, buffer)
}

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
