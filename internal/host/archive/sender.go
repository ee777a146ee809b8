package archive

import (
	"archive/tar"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path"
	"slices"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"incusd/api"
	"incusd/internal/base/collect"
)

const (
	// pieceLength is how many bytes of a file are copied at once.
	pieceLength = 256 << 10
	// maxNames is how many names of a directory are in memory at once. Each batch is sorted, so that equal directories
	// are read in the same order.
	maxNames = 100_000
)

// A sender reads a directory tree, and passes on its entries with their owners, extended attributes and hard links. It omits
// device nodes and sockets.
type sender struct {
	ctx context.Context
	// put takes an entry without content, and file a regular file.
	put  func(*tar.Header) error
	file func(*os.File, *tar.Header) error
	// links has the first name of each file that has several.
	links map[inode]CompactPath
	// omit has the top-level entries that are skipped.
	omit []string
}

type inode struct{ device, number uint64 }

func (s *sender) all(top string) error {
	root, err := os.OpenFile(top, unix.O_DIRECTORY|unix.O_NOFOLLOW, 0)
	if err != nil {
		return err
	}
	defer root.Close()
	if err := s.top(root); err != nil {
		return err
	}
	if err := s.directory(root, ""); err != nil {
		return err
	}
	// Deletion starts with a rename, and may have removed files before they were read.
	opened, err := root.Stat()
	if err != nil {
		return err
	}
	if now, err := os.Lstat(top); err != nil || !os.SameFile(opened, now) {
		return errors.New("the files were deleted while they were sent")
	}
	return nil
}

// top sends the owner, mode and extended attributes of the top directory.
func (s *sender) top(root *os.File) error {
	var info unix.Stat_t
	if err := unix.Fstat(int(root.Fd()), &info); err != nil {
		return err
	}
	records, err := attributes(int(root.Fd()))
	if err != nil {
		return err
	}
	return s.put(&tar.Header{
		Name: ".", Typeflag: tar.TypeDir, Mode: int64(info.Mode & 0o7777), Uid: int(info.Uid), Gid: int(info.Gid),
		ModTime: time.Unix(info.Mtim.Unix()), PAXRecords: records,
	})
}

// directory sends the entries of an open directory. at is its path within the tree.
func (s *sender) directory(dir *os.File, at string) error {
	if err := checkDepth(at); err != nil {
		return err
	}
	for {
		names, err := dir.Readdirnames(maxNames)
		slices.Sort(names)
		for n, name := range names {
			Prefetch(int(dir.Fd()), names, n)
			if at == "" && (isEmptyLostAndFound(dir, name) || IsZFSControl(int(dir.Fd()), name) || slices.Contains(s.omit, name)) {
				continue
			}
			if err := s.entry(dir, name, path.Join(at, name)); err != nil {
				return err
			}
		}
		if errors.Is(err, io.EOF) {
			return nil
		}
		if err != nil {
			return err
		}
	}
}

// isEmptyLostAndFound recognizes the directory that belongs to the file system of the storage pool. One with files is data.
func isEmptyLostAndFound(dir *os.File, name string) bool {
	if name != "lost+found" {
		return false
	}
	found, err := openChild(dir, name)
	if err != nil {
		return false
	}
	defer found.Close()
	_, err = found.Readdirnames(1)
	return errors.Is(err, io.EOF)
}

// entry sends one entry of a directory. It opens it with O_PATH first, so that it reads the inode that it has examined even
// if the name is replaced.
func (s *sender) entry(dir *os.File, name, at string) error {
	if err := s.ctx.Err(); err != nil {
		return err
	}
	fd, err := unix.Openat(int(dir.Fd()), name, unix.O_PATH|unix.O_NOFOLLOW|unix.O_CLOEXEC, 0)
	if errors.Is(err, unix.ENOENT) {
		return nil // it was deleted a moment ago
	}
	if err != nil {
		return &os.PathError{Op: "open", Path: at, Err: err}
	}
	found := os.NewFile(uintptr(fd), at)
	defer found.Close()
	var info unix.Stat_t
	if err := unix.Fstat(fd, &info); err != nil {
		return &os.PathError{Op: "stat", Path: at, Err: err}
	}
	head := &tar.Header{
		Name: at, Mode: int64(info.Mode & 0o7777), Uid: int(info.Uid), Gid: int(info.Gid), ModTime: time.Unix(info.Mtim.Unix()),
	}
	switch info.Mode & unix.S_IFMT {
	case unix.S_IFDIR:
		head.Typeflag = tar.TypeDir
	case unix.S_IFREG:
		head.Typeflag, head.Size = tar.TypeReg, info.Size
	case unix.S_IFLNK:
		head.Typeflag = tar.TypeSymlink
		if head.Linkname, err = readLink(fd); err != nil {
			return &os.PathError{Op: "read", Path: at, Err: err}
		}
	case unix.S_IFIFO:
		head.Typeflag = tar.TypeFifo
	case unix.S_IFCHR:
		head.Typeflag = tar.TypeChar
		if info.Rdev != 0 {
			return nil // 0:0 is an overlayfs whiteout
		}
	default:
		return nil
	}
	if head.Typeflag != tar.TypeDir && info.Nlink > 1 {
		id := inode{info.Dev, info.Ino}
		if first, ok := s.links[id]; ok {
			head.Typeflag, head.Linkname, head.Size = tar.TypeLink, first.String(), 0
		} else {
			s.links[id] = Compact(at)
		}
	}
	if head.Typeflag != tar.TypeLink {
		if head.PAXRecords, err = attributes(fd); err != nil {
			return &os.PathError{Op: "read attributes of", Path: at, Err: err}
		}
	}
	if head.Typeflag != tar.TypeDir && head.Typeflag != tar.TypeReg {
		return s.put(head)
	}
	return s.opened(fd, info.Ino, head)
}

// opened sends the directory or file of which fd is an O_PATH descriptor.
func (s *sender) opened(fd int, inode uint64, head *tar.Header) error {
	at := head.Name
	opened, err := os.OpenFile(fmt.Sprintf("/proc/self/fd/%d", fd), unix.O_NOATIME, 0)
	if err != nil {
		return err
	}
	defer opened.Close()
	if head.Typeflag == tar.TypeDir {
		if mark := SubvolumeMark(int(opened.Fd()), inode); mark != "" {
			collect.Put(&head.PAXRecords, attribute+SubvolumeAttribute, mark)
		}
		if err := s.put(head); err != nil {
			return err
		}
		return s.directory(opened, at)
	}
	if err = s.file(opened, head); err != nil && !errors.Is(err, api.TooLarge) { // that one names the file
		return fmt.Errorf("read %s: %w", at, err)
	}
	return err
}

func readLink(fd int) (string, error) {
	buffer := make([]byte, unix.PathMax)
	n, err := unix.Readlinkat(fd, "", buffer)
	return string(buffer[:max(n, 0)]), err
}

// attributes returns the extended attributes of a file as a tar has them. It omits the host's SELinux label. fd may be an
// O_PATH descriptor, also of a symbolic link.
func attributes(fd int) (map[string]string, error) {
	file := fmt.Sprintf("/proc/self/fd/%d", fd)
	names, err := sized(func(to []byte) (int, error) { return unix.Listxattr(file, to) })
	if errors.Is(err, unix.ENOTSUP) || err == nil && len(names) == 0 {
		return nil, nil
	}
	all := map[string]string{}
	for name := range strings.SplitSeq(strings.TrimSuffix(string(names), "\x00"), "\x00") {
		if name == "security.selinux" {
			continue
		}
		value, err := sized(func(to []byte) (int, error) { return unix.Getxattr(file, name, to) })
		if errors.Is(err, unix.ENODATA) {
			continue // it was removed a moment ago
		}
		if err != nil {
			return nil, err
		}
		all[attribute+name] = string(value)
	}
	return all, err
}

// sized calls get with enough room. Without any, get says how much it needs.
func sized(get func([]byte) (int, error)) ([]byte, error) {
	for {
		n, err := get(nil)
		if err != nil || n == 0 {
			return nil, err
		}
		buffer := make([]byte, n)
		if n, err = get(buffer); !errors.Is(err, unix.ERANGE) {
			return buffer[:max(n, 0)], err
		}
	}
}
