package compare

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"os"
	"slices"
	"strings"
	"sync"
	"time"
	"unsafe"

	"github.com/cespare/xxhash/v2"
	"golang.org/x/sys/unix"
)

const (
	// readers is the number of files that are read at once, so that a disk is not waited for once per small file.
	readers = 8
	// readSize is the size of a read, and blockSize that of the blocks of zeros that a checksum omits.
	readSize  = 1 << 20
	blockSize = 4 << 10
	// maxAttribute is the kernel's limit on the value of an extended attribute, and on the list of their names.
	maxAttribute = 64 << 10
	// subvolumeAttribute marks a directory that was a btrfs subvolume, with the value "ro" or "rw".
	subvolumeAttribute = "trusted.incusd.subvolume"
)

// A task is an entry to inspect, with the parts of its content to read.
type task struct {
	entry *entry
	parts []span
}

// A finding is the result of a task.
type finding struct {
	// Attributes and Content are checksums. The content of a symbolic link is its target.
	Attributes uint64 `json:"attributes,omitempty"`
	Content    uint64 `json:"content,omitempty"`
	// Failure is why the entry could not be read.
	Failure string `json:"failure,omitempty"`
	err     error
	// changed says that the entry is no longer as it was listed.
	changed bool
}

// An inspector reads the entries of one end.
type inspector struct {
	tree   Tree
	opener opener
	// prepare is called with each file before its content is read.
	prepare func(fd int) error
	// buffers has one buffer for each file that may be read at once. It is nil until it is needed.
	buffers chan []byte
}

func newInspector(tree Tree, prepare func(fd int) error) *inspector {
	count := readers
	if tree.Slow {
		count = 1
	}
	in := &inspector{tree: tree, opener: opener{top: tree.Path}, prepare: prepare, buffers: make(chan []byte, count)}
	for range count {
		in.buffers <- nil
	}
	return in
}

// A writebackError says that the disk has refused data of the copy.
type writebackError struct{ error }

func (e writebackError) Unwrap() error { return e.error }

// evict writes a file to the disk and drops it from the page cache, which would keep data that the disk has failed to store.
func evict(fd int) error {
	if err := unix.SyncFileRange(fd, 0, 0, unix.SYNC_FILE_RANGE_WRITE_AND_WAIT); err != nil {
		return writebackError{err}
	}
	_ = unix.Fadvise(fd, 0, 0, unix.FADV_DONTNEED) // not every file system has a page cache
	return nil
}

// settle ends the writes that would change a file without changing its stamp. A write call in progress has set the change time
// when it began, and holds the lock of the inode. The removal of an attribute waits for that lock on every file system, and then
// fails, because the name is in no namespace. Writeback makes the next store through a shared mapping set the time.
func settle(fd int) error {
	_ = unix.Fremovexattr(fd, "incusd")
	_ = unix.SyncFileRange(fd, 0, 0, unix.SYNC_FILE_RANGE_WRITE_AND_WAIT) // the read decides whether the file is readable
	return nil
}

// inspect returns a finding for each task.
func (in *inspector) inspect(ctx context.Context, tasks []task) ([]finding, error) {
	findings := make([]finding, len(tasks))
	ctx, fail := context.WithCancelCause(ctx)
	defer fail(nil)
	var running sync.WaitGroup
	for n := 0; n < len(tasks) && ctx.Err() == nil; n++ {
		handle, err := in.opener.open(tasks[n].entry)
		if err != nil {
			findings[n] = finding{Failure: err.Error(), err: err, changed: hasDisappeared(err)}
			continue
		}
		buffer := <-in.buffers
		if buffer == nil {
			buffer = make([]byte, readSize)
		}
		running.Go(func() {
			err := in.examine(ctx, handle, tasks[n], buffer, &findings[n])
			if errors.As(err, new(writebackError)) {
				fail(&os.PathError{Op: "write", Path: tasks[n].entry.path(), Err: err})
			} else if err != nil {
				findings[n].Failure = err.Error()
				findings[n].err = err
			}
			unix.Close(handle)
			in.buffers <- buffer
		})
	}
	running.Wait()
	return findings, context.Cause(ctx)
}

func (in *inspector) examine(ctx context.Context, handle int, t task, buffer []byte, f *finding) (err error) {
	var s unix.Stat_t
	if err := unix.Fstat(handle, &s); err != nil {
		return err
	}
	if in.tree.Image {
		f.Content, err = in.readContent(ctx, handle, &s, t.parts, buffer)
		return err
	}
	if s.Mode != t.entry.Mode {
		f.changed = true
		return errors.New("it was changed during the comparison")
	}
	if f.Attributes, err = readAttributes(handle, &s, t.entry.Depth == 0 || in.tree.Flat, buffer); err != nil {
		return err
	}
	switch {
	case t.entry.is(unix.S_IFLNK):
		size, err := unix.Readlinkat(handle, "", buffer)
		if err != nil {
			return err
		}
		f.Content = xxhash.Sum64(buffer[:size])
	case t.entry.is(unix.S_IFREG) && len(t.parts) > 0:
		if f.Content, err = in.readContent(ctx, handle, &s, t.parts, buffer); err != nil {
			return err
		}
	}
	err = unix.Fstat(handle, &s)
	f.changed = stampOf(&s) != t.entry.Stamp
	return err
}

// belongsToHost reports whether an extended attribute is a security label of the host, or a detail of one file system.
func belongsToHost(name string) bool {
	prefixes := []string{"security.selinux", "security.SMACK64", "security.ima", "security.evm", "btrfs.", "trusted.SGI_ACL_"}
	return slices.ContainsFunc(prefixes, func(prefix string) bool { return strings.HasPrefix(name, prefix) })
}

// readAttributes returns a checksum of the extended attributes, among which are ACLs and capabilities. Unless flat
// is set, it shows whether a directory is a subvolume.
func readAttributes(handle int, s *unix.Stat_t, flat bool, buffer []byte) (sum uint64, err error) {
	path := pathOf(handle)
	size, err := unix.Listxattr(path, nil)
	if err == nil && size > 0 {
		size, err = unix.Listxattr(path, buffer[:maxAttribute])
	}
	if errors.Is(err, unix.ENOTSUP) {
		size = 0
	} else if err != nil {
		return 0, err
	}
	values := map[string]uint64{}
	for name := range strings.SplitSeq(string(buffer[:size]), "\x00") {
		if name == "" || belongsToHost(name) {
			continue
		}
		size, err := unix.Getxattr(path, name, buffer[:maxAttribute])
		if errors.Is(err, unix.ENODATA) { // removed meanwhile
			continue
		} else if err != nil {
			return 0, err
		}
		values[name] = xxhash.Sum64(buffer[:size])
	}
	if flat {
		delete(values, subvolumeAttribute)
	} else if s.Mode&unix.S_IFMT == unix.S_IFDIR && s.Ino == subvolumeInode && onBtrfs(handle) {
		mark, err := subvolumeMark(handle)
		if err != nil {
			return 0, err
		}
		values[subvolumeAttribute] = xxhash.Sum64String(mark)
	}
	for name, value := range values {
		sum += hashNumbers(xxhash.Sum64String(name), value) // a sum does not depend on the order
	}
	return sum, nil
}

// subvolumeMark returns the value of subvolumeAttribute that stands for a subvolume.
func subvolumeMark(handle int) (string, error) {
	const getFlags, readOnly = 0x80089419, 1 << 1 // BTRFS_IOC_SUBVOL_GETFLAGS, BTRFS_SUBVOL_RDONLY
	fd, err := openForReading(handle)
	if err != nil {
		return "", err
	}
	defer unix.Close(fd)
	var flags uint64
	if _, _, errno := unix.Syscall(unix.SYS_IOCTL, uintptr(fd), getFlags, uintptr(unsafe.Pointer(&flags))); errno != 0 {
		return "", errno
	}
	if flags&readOnly != 0 {
		return "ro", nil
	}
	return "rw", nil
}

// readContent returns a checksum of the parts of a file. Holes and written zeros have the same checksum.
func (in *inspector) readContent(ctx context.Context, handle int, s *unix.Stat_t, parts []span, buffer []byte) (uint64, error) {
	fd, err := openForReading(handle)
	if err != nil {
		return 0, err
	}
	defer unix.Close(fd)
	if err := in.prepare(fd); err != nil {
		return 0, err
	}
	sparse := s.Size > readSize && s.Blocks*512 < s.Size
	sum := xxhash.New()
	for _, part := range parts {
		for at := part.From; at < part.To && ctx.Err() == nil; at += readSize {
			if sparse {
				at = nextData(fd, at, part.To)
			}
			begun := time.Now()
			size, err := readAt(fd, buffer[:min(readSize, part.To-at)], at)
			if err != nil {
				return 0, err
			}
			hashBlocks(sum, buffer[:size], at)
			if in.tree.Slow {
				time.Sleep(min(time.Since(begun), time.Second))
			}
		}
	}
	return sum.Sum64(), ctx.Err()
}

// nextData returns the offset of the first block from at that is not a hole, or end if there is none before that.
func nextData(fd int, at, end int64) int64 {
	data, err := unix.Seek(fd, at, unix.SEEK_DATA)
	switch {
	case errors.Is(err, unix.ENXIO):
		return end
	case err != nil:
		return at
	}
	return min(max(at, data-data%blockSize), end)
}

// readAt fills a buffer, unless the file ends before.
func readAt(fd int, buffer []byte, at int64) (size int, err error) {
	for size < len(buffer) {
		n, err := unix.Pread(fd, buffer[size:], at+int64(size))
		if errors.Is(err, unix.EINTR) {
			continue
		} else if err != nil || n == 0 {
			return size, err
		}
		size += n
	}
	return size, nil
}

var zeros [blockSize]byte

// hashBlocks adds the blocks of data that are not all zeros to a checksum, each with its offset.
func hashBlocks(sum *xxhash.Digest, data []byte, at int64) {
	var offset [8]byte
	for block := range slices.Chunk(data, blockSize) {
		if !bytes.Equal(block, zeros[:len(block)]) {
			binary.LittleEndian.PutUint64(offset[:], uint64(at))
			_, _ = sum.Write(offset[:]) // it never fails
			_, _ = sum.Write(block)
		}
		at += blockSize
	}
}
