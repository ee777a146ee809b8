package compare

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/cespare/xxhash/v2"
	"golang.org/x/sys/unix"

	"incusd/internal/base/fsmagic"
)

// maxDepth bounds the levels of directories, each of which takes a file descriptor.
const maxDepth = 20000

// Inode numbers that btrfs reserves.
const (
	subvolumeInode   = 256
	placeholderInode = 2
)

// A status is what a listing says about an entry besides its name.
type status struct {
	// Depth is 0 for the top.
	Depth          uint32
	Mode, UID, GID uint32
	// Size is that of a regular file or an image, and Device the number of a device node.
	Size     int64
	Device   uint64
	Modified timestamp
	// FirstName is the key of an earlier name of the same inode, or 0.
	FirstName uint64
	// Stamp is a hash of the inode number, the change time and the size. Settled says that any later change will alter it.
	Stamp   uint64
	Settled bool
	// JustWritten says that the latest change of the inode was a write.
	JustWritten bool
	// Placeholder marks the empty directory that stands for a nested subvolume in a btrfs snapshot. No stream transfers it.
	Placeholder bool
}

// A timestamp has the same size on every architecture.
type timestamp struct{ Seconds, Nanoseconds int64 }

func timestampOf(t time.Time) timestamp { return timestamp{t.Unix(), int64(t.Nanosecond())} }

func (t timestamp) isBefore(other timestamp) bool {
	return t.Seconds < other.Seconds || t.Seconds == other.Seconds && t.Nanoseconds < other.Nanoseconds
}

func (s status) is(fileType uint32) bool { return s.Mode&unix.S_IFMT == fileType }

// An entry is a file of any type. Its parent is nil for the top, and for an entry of the other end.
type entry struct {
	status
	name   string
	parent *entry
	// key is a hash of the path.
	key uint64
	// changed is the latest time at which the entry is known to have changed.
	changed time.Time
	// recorded is the finding for all of its content, if Record has inspected the entry.
	recorded *finding
}

// path returns the path of an entry from the top, which is "/".
func (e *entry) path() string {
	var names []string
	for ; e.parent != nil; e = e.parent {
		names = append(names, e.name)
	}
	slices.Reverse(names)
	return "/" + strings.Join(names, "/")
}

func hashNumbers(numbers ...uint64) uint64 {
	encoded := make([]byte, 0, 32)
	for _, n := range numbers {
		encoded = binary.LittleEndian.AppendUint64(encoded, n)
	}
	return xxhash.Sum64(encoded)
}

func stampOf(s *unix.Stat_t) uint64 {
	return hashNumbers(s.Ino, uint64(s.Ctim.Nano()), uint64(s.Size))
}

// isSettled reports whether the clock of a file system has advanced since a change time. It advances with the kernel's tick, or
// once a second if the file system stores no fractions.
func isSettled(changed unix.Timespec) bool {
	margin := 20 * time.Millisecond
	if changed.Nsec == 0 {
		margin = 2 * time.Second
	}
	return Now().Sub(time.Unix(changed.Unix())) > margin
}

// Now reads the clock that sets change times.
func Now() time.Time {
	var now unix.Timespec
	_ = unix.ClockGettime(unix.CLOCK_REALTIME_COARSE, &now) // it fails only for an unknown clock
	return time.Unix(now.Unix())
}

// NextTick waits a few milliseconds, and returns a time that separates the change times of earlier and later changes.
func NextTick() time.Time {
	var exact unix.Timespec
	_ = unix.ClockGettime(unix.CLOCK_REALTIME, &exact)
	for range 100 { // the clock may be set back
		if Now().After(time.Unix(exact.Unix())) {
			break
		}
		_ = unix.Nanosleep(&unix.Timespec{Nsec: int64(time.Millisecond)}, nil)
	}
	return Now()
}

// A walker lists a tree: each directory before its entries, and those by name.
type walker struct {
	tree  Tree
	begun bool
	open  []*openDirectory
	// firstNames has the key of the first name of each inode that has several.
	firstNames map[[2]uint64]uint64
}

type openDirectory struct {
	entry *entry
	file  *os.File
	// names has the entries that are not listed yet.
	names []string
}

func newWalker(tree Tree) *walker {
	return &walker{tree: tree, firstNames: map[[2]uint64]uint64{}}
}

func (w *walker) close() {
	for _, dir := range w.open {
		dir.file.Close()
	}
}

// next returns the next entry, or nil after the last one. It skips an entry that disappears meanwhile.
func (w *walker) next() (*entry, error) {
	if !w.begun {
		w.begun = true
		return w.top()
	}
	for len(w.open) > 0 {
		dir := w.open[len(w.open)-1]
		if len(dir.names) == 0 {
			dir.file.Close()
			w.open = w.open[:len(w.open)-1]
			continue
		}
		e := &entry{name: dir.names[0], parent: dir.entry}
		e.Depth = dir.entry.Depth + 1
		e.key = hashNumbers(dir.entry.key, xxhash.Sum64String(e.name))
		dir.names = dir.names[1:]
		if e.Depth == 1 && e.name == ".zfs" && isOn(int(dir.file.Fd()), fsmagic.ZFS) { // the snapshots, with snapdir=visible
			continue
		}
		switch err := w.describe(int(dir.file.Fd()), e.name, e); {
		case hasDisappeared(err):
			dir.entry.changed = Now()
		case err != nil:
			return nil, &os.PathError{Op: "list", Path: fmt.Sprintf("%.200q", e.path()), Err: err}
		case !w.isEmptyLostAndFound(e):
			return e, nil
		}
	}
	return nil, nil
}

func hasDisappeared(err error) bool {
	return errors.Is(err, unix.ENOENT) || errors.Is(err, unix.ENOTDIR) || errors.Is(err, unix.ELOOP)
}

// isEmptyLostAndFound reports whether the latest entry is the directory that mkfs creates on some file systems.
func (w *walker) isEmptyLostAndFound(e *entry) bool {
	return e.Depth == 1 && e.name == "lost+found" && e.is(unix.S_IFDIR) && len(w.open[len(w.open)-1].names) == 0
}

func (w *walker) top() (*entry, error) {
	e := &entry{key: 1}
	if !w.tree.Image {
		if err := w.describe(unix.AT_FDCWD, w.tree.Path, e); err != nil {
			return nil, &os.PathError{Op: "list", Path: e.path(), Err: err}
		}
		return e, nil
	}
	image, err := os.Open(w.tree.Path)
	if err != nil {
		return nil, err
	}
	defer image.Close()
	e.Mode = unix.S_IFREG
	e.Size, err = image.Seek(0, io.SeekEnd)
	return e, err
}

// describe fills in the status of an entry. If that is a directory, its entries are listed next.
func (w *walker) describe(parent int, name string, e *entry) error {
	var s unix.Stat_t
	if err := unix.Fstatat(parent, name, &s, unix.AT_SYMLINK_NOFOLLOW); err != nil {
		return err
	}
	if s.Mode&unix.S_IFMT == unix.S_IFDIR {
		if err := w.enter(parent, name, e, &s); err != nil {
			return err
		}
	}
	e.Mode, e.UID, e.GID = s.Mode, s.Uid, s.Gid
	e.Modified.Seconds, e.Modified.Nanoseconds = s.Mtim.Unix()
	e.Stamp = stampOf(&s)
	e.Settled = isSettled(s.Ctim)
	switch s.Mode & unix.S_IFMT {
	case unix.S_IFREG:
		e.Size = s.Size
	case unix.S_IFCHR, unix.S_IFBLK:
		e.Device = uint64(s.Rdev)
	case unix.S_IFDIR:
		e.Settled = e.Settled && s.Ino != subvolumeInode // its read-only flag has no change time
		e.Placeholder = s.Ino == placeholderInode && e.Depth > 0 && onBtrfs(parent)
	}
	if s.Nlink > 1 && !e.is(unix.S_IFDIR) {
		inode := [2]uint64{uint64(s.Dev), s.Ino}
		e.FirstName = w.firstNames[inode]
		if e.FirstName == 0 {
			w.firstNames[inode] = e.key
		}
	}
	e.changed = time.Unix(s.Ctim.Unix())
	e.JustWritten = s.Mtim == s.Ctim
	return nil
}

// enter reads the names in a directory, and then its status, which therefore shows any change of the names.
func (w *walker) enter(parent int, name string, e *entry, s *unix.Stat_t) error {
	if e.Depth > maxDepth {
		return fmt.Errorf("directories are nested more than %d levels deep", maxDepth)
	}
	fd, err := unix.Openat(parent, name, unix.O_DIRECTORY|unix.O_NOFOLLOW|unix.O_NOATIME|unix.O_CLOEXEC, 0)
	if err != nil {
		return err
	}
	file := os.NewFile(uintptr(fd), name)
	names, err := file.Readdirnames(0)
	if err == nil {
		err = unix.Fstat(fd, s)
	}
	if err != nil {
		file.Close()
		return err
	}
	slices.Sort(names)
	w.open = append(w.open, &openDirectory{entry: e, file: file, names: names})
	return nil
}

func onBtrfs(fd int) bool { return isOn(fd, unix.BTRFS_SUPER_MAGIC) }

func isOn(fd int, fileSystem uint32) bool {
	var s unix.Statfs_t
	return unix.Fstatfs(fd, &s) == nil && uint32(s.Type) == fileSystem
}
