package delta

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"os"
	"path"
	"strings"

	"golang.org/x/sys/unix"

	"incusd/internal/host/archive"
)

type patcher struct {
	Limits
	ctx    context.Context
	in     *decoder
	root   int
	buffer []byte
}

// Patch applies a delta of Diff to a directory that is in the state of its base, and that nothing else modifies meanwhile.
// It never modifies an inode that has several names, so the directory may share files with another one through hard links.
// It does not sync. After an error the directory is in an undefined state.
func Patch(ctx context.Context, dir string, delta io.Reader, limits Limits) error {
	root, err := os.OpenFile(dir, unix.O_DIRECTORY|unix.O_NOFOLLOW, 0)
	if err != nil {
		return err
	}
	defer root.Close()
	p := &patcher{limits, ctx, newDecoder(delta), int(root.Fd()), make([]byte, runSize)}
	if p.in.atEnd() {
		return nil
	}
	if p.in.tag() != tagDir || p.in.text(0) != "" {
		p.in.fail(errCorrupt)
	}
	p.in.tag() // the top directory always exists
	m, _ := p.in.metadata()
	if err := p.children(p.root, "", false, 0); err != nil {
		return err
	}
	return p.finishDirectory(p.root, m)
}

// PatchImage is Patch for a delta of DiffImage. The image or device keeps its size, and is synced.
func PatchImage(ctx context.Context, path string, delta io.Reader, limits Limits) error {
	file, err := os.OpenFile(path, os.O_WRONLY, 0)
	if err != nil {
		return err
	}
	defer file.Close()
	size, err := file.Seek(0, io.SeekEnd)
	if err != nil {
		return err
	}
	p := &patcher{Limits: limits, ctx: ctx, in: newDecoder(delta), buffer: make([]byte, runSize)}
	if _, err := p.content(int(file.Fd()), size); err != nil {
		return err
	}
	return file.Sync()
}

// children applies the records of an open directory. empty is set if it is new.
func (p *patcher) children(dir int, at string, empty bool, depth int) error {
	if depth > maxDepth {
		return errCorrupt
	}
	for tag := p.in.tag(); tag != tagEnd; tag = p.in.tag() {
		name := p.in.name()
		if err := cmp.Or(p.in.err, p.ctx.Err()); err != nil {
			return err
		}
		err := p.child(tag, dir, name, path.Join(at, name), empty, depth)
		if errors.As(err, new(unix.Errno)) && !errors.As(err, new(*os.PathError)) {
			err = &os.PathError{Op: "write", Path: path.Join(at, name), Err: err}
		}
		if err != nil {
			return err
		}
	}
	return p.in.err
}

func (p *patcher) child(tag byte, dir int, name, at string, empty bool, depth int) error {
	fresh, m, cost, first := true, metadata{}, int64(archive.EntryCost), ""
	switch tag {
	case tagDir, tagSubvolume, tagFile:
		fresh = p.in.tag() != 0
		m, cost = p.in.metadata()
	case tagSpecial:
		m, cost = p.in.metadata()
	case tagLink:
		first = p.in.text(maxPath)
	case tagRemove:
		return removeAll(dir, name)
	default:
		return errCorrupt
	}
	if err := cmp.Or(p.in.err, p.Charge(cost+int64(len(name)))); err != nil {
		return err
	}
	if fresh && !empty {
		if err := removeAll(dir, name); err != nil {
			return err
		}
	}
	switch tag {
	case tagFile:
		return p.file(dir, name, fresh, m)
	case tagSpecial:
		return p.special(dir, name, m)
	case tagLink:
		return p.link(dir, name, first)
	}
	return p.directory(dir, name, at, fresh, tag == tagSubvolume && !p.Flat && archive.OnBtrfs(dir), m, depth)
}

func openDir(dir int, name string) (int, error) {
	return unix.Openat(dir, name, unix.O_DIRECTORY|unix.O_NOFOLLOW|unix.O_CLOEXEC, 0)
}

func (p *patcher) directory(dir int, name, at string, fresh, subvolume bool, m metadata, depth int) (err error) {
	if fresh && subvolume {
		if err = p.Charge(archive.SubvolumeCost); err == nil {
			err = archive.CreateSubvolume(dir, name)
		}
	} else if fresh {
		err = unix.Mkdirat(dir, name, 0o700)
	}
	if err != nil {
		return err
	}
	fd, err := openDir(dir, name)
	if err != nil {
		return err
	}
	defer unix.Close(fd)
	readOnly := m.attributes[archive.SubvolumeAttribute] == archive.SubvolumeReadOnly
	if subvolume {
		if subvolume, err = unlockSubvolume(fd); err != nil {
			return err
		}
	}
	if subvolume {
		delete(m.attributes, archive.SubvolumeAttribute)
	}
	if err := p.children(fd, at, fresh, depth+1); err != nil {
		return err
	}
	if err := p.finishDirectory(fd, m); err != nil || !subvolume || !readOnly {
		return err
	}
	return archive.SetSubvolumeReadOnly(fd, true)
}

// finishDirectory comes after the children, which would change the time and inherit the default ACL.
func (p *patcher) finishDirectory(fd int, m metadata) error {
	if err := (node{fd: fd}).write(m, p.buffer); err != nil {
		return err
	}
	return setTimes(fd, ".", m)
}

// unlockSubvolume makes an open directory writable if it is a subvolume, and reports whether it is one.
func unlockSubvolume(fd int) (bool, error) {
	var s unix.Stat_t
	if err := unix.Fstat(fd, &s); err != nil {
		return false, err
	}
	mark := archive.SubvolumeMark(fd, s.Ino)
	if mark == archive.SubvolumeReadOnly {
		return true, archive.SetSubvolumeReadOnly(fd, false)
	}
	return mark != "", nil
}

// removeAll removes an entry recursively, including subvolumes.
func removeAll(dir int, name string) error {
	if err := unix.Unlinkat(dir, name, 0); err == nil || err == unix.ENOENT {
		return nil
	} else if err != unix.EISDIR {
		return err
	}
	fd, err := openDir(dir, name)
	if err != nil {
		return err
	}
	opened := os.NewFile(uintptr(fd), name)
	defer opened.Close()
	if _, err := unlockSubvolume(fd); err != nil {
		return err
	}
	names, err := opened.Readdirnames(0)
	for i := 0; i < len(names) && err == nil; i++ {
		err = removeAll(fd, names[i])
	}
	if err != nil {
		return err
	}
	return unix.Unlinkat(dir, name, unix.AT_REMOVEDIR)
}

func (p *patcher) special(dir int, name string, m metadata) (err error) {
	if isType(m.mode, unix.S_IFLNK) {
		err = unix.Symlinkat(m.target, dir, name)
	} else {
		err = p.Mknod(dir, name, m.mode, m.device)
	}
	if err != nil {
		return err
	}
	if err := (node{dir, name}).write(m, p.buffer); err != nil {
		return err
	}
	return setTimes(dir, name, m)
}

// link gives the inode at the path first another name.
func (p *patcher) link(dir int, name, first string) error {
	parent, err := openDir(p.root, ".")
	for err == nil {
		element, rest, more := strings.Cut(first, "/")
		from := parent
		switch {
		case !isName(element):
			err = errCorrupt
		case more:
			parent, err = openDir(from, element)
		default:
			err = unix.Linkat(from, element, dir, name, 0)
		}
		unix.Close(from)
		if !more {
			break
		}
		first = rest
	}
	if err == unix.EXDEV {
		return fmt.Errorf("it is a hard link into another btrfs subvolume; replace it with a copy: %w", err)
	}
	return err
}

func create(dir int, name string) (int, error) {
	return unix.Openat(dir, name, unix.O_WRONLY|unix.O_CREAT|unix.O_EXCL|unix.O_CLOEXEC, 0o600)
}

func (p *patcher) file(dir int, name string, fresh bool, m metadata) error {
	open := p.openUnshared
	if fresh {
		open = create
	}
	fd, err := open(dir, name)
	if err != nil {
		return err
	}
	defer unix.Close(fd)
	p.Announce(fd)
	end, err := p.content(fd, m.size)
	if err == nil && (!fresh || end < m.size) {
		err = unix.Ftruncate(fd, m.size)
	}
	if err == nil {
		err = node{fd: fd}.write(m, p.buffer)
	}
	if err != nil {
		return err
	}
	return setTimes(dir, name, m)
}

// openUnshared opens an existing file for writing. One with several names is replaced with a copy first.
func (p *patcher) openUnshared(dir int, name string) (int, error) {
	var s unix.Stat_t
	old, err := archive.OpenRegular(dir, name, unix.O_RDWR, &s)
	if err != nil || s.Nlink == 1 {
		return old, err
	}
	defer unix.Close(old)
	if err := unix.Unlinkat(dir, name, 0); err != nil {
		return -1, err
	}
	fd, err := create(dir, name)
	for at := int64(0); err == nil && at < s.Size; {
		var start int64
		if start, at, err = nextExtent(old, at, s.Size); err == nil {
			err = p.CopyRange(p.ctx, old, start, fd, start, at-start)
		}
	}
	if err != nil && fd >= 0 {
		unix.Close(fd)
	}
	return fd, err
}

// content applies data and holes to a file of a size, and returns the end of the last data.
func (p *patcher) content(fd int, size int64) (end int64, err error) {
	unwritten := 0
	for tag := p.in.tag(); tag != tagEnd; tag = p.in.tag() {
		at := int64(p.in.number(math.MaxInt64))
		switch tag {
		case tagHole:
			if at < size {
				err = p.punch(fd, at, min(blockSize, size-at))
			}
		case tagData:
			data := p.buffer[:p.in.number(runSize)]
			p.in.raw(data)
			if at > size-int64(len(data)) {
				return 0, errCorrupt
			}
			if err = p.in.err; err == nil {
				err = p.WriteAt(fd, data, at, &unwritten)
			}
			end = at + int64(len(data))
		default:
			err = errCorrupt
		}
		if err := cmp.Or(err, p.ctx.Err()); err != nil {
			return 0, err
		}
	}
	return end, p.in.err
}

func (p *patcher) punch(fd int, at, length int64) error {
	err := unix.Fallocate(fd, unix.FALLOC_FL_PUNCH_HOLE|unix.FALLOC_FL_KEEP_SIZE, at, length)
	if err == unix.EOPNOTSUPP || err == unix.EINVAL {
		return p.WriteAt(fd, zeros[:length], at, new(int))
	}
	return err
}
