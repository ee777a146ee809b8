package archive

import (
	"archive/tar"
	"cmp"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"path"
	"strings"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"incusd/api"
)

// A Tree is a directory that is filled with the entries of a tar, which may be hostile. Each entry is created relative to its
// open parent, which is reached without following symbolic links. Nothing else may write to the tree meanwhile.
type Tree struct {
	// Budget, if set, bounds the space that the entries take.
	Budget Budget
	// Holes turns blocks of zeros into holes in all files, for tars whose writer did not record them.
	Holes bool

	root *os.File
	// parent is the open directory of the last entry, at the path at. Most entries share it with their predecessor.
	parent *os.File
	at     string
	// dirs have the attributes that Finish sets, by path. They take about pending bytes.
	dirs    map[string]lateDir
	pending int
	// sparse is the total length of the sparse files so far.
	sparse int64
	// readOnly has the paths of the subvolumes that Finish makes read-only.
	readOnly []CompactPath
	buffer   []byte
}

// A Budget bounds the size of a Tree. An error of its methods fails the entry.
type Budget interface {
	// Spend is called before n bytes are written.
	Spend(n int64) error
	// AllowSparse is called before a sparse file is written, with the total length of all so far.
	AllowSparse(total int64) error
}

// EntryCost is the number of bytes that an inode and its directory entry count as.
const EntryCost = 512

func (t *Tree) spend(n int64) error {
	if t.Budget == nil {
		return nil
	}
	return t.Budget.Spend(n)
}

// A lateDir has the time of a directory, which each new entry changes, and the default ACL, which each would inherit.
type lateDir struct {
	time time.Time
	acl  string
}

// maxPending bounds the memory for lateDirs. A tar normally has a directory's entries together, so the directories
// before the current one are complete.
const maxPending = 8 << 20

// Keys of a tar header for extended attributes, and the name of the default ACL.
const (
	attribute  = "SCHILY.xattr."
	inheritACL = "system.posix_acl_default"
)

// OpenTree returns the tree at a path, which must be a directory. Its Close must be called.
func OpenTree(dir string) (*Tree, error) {
	root, err := os.OpenFile(dir, unix.O_DIRECTORY|unix.O_NOFOLLOW, 0)
	if err != nil {
		return nil, err
	}
	return &Tree{root: root, parent: root, at: ".", dirs: map[string]lateDir{}}, nil
}

// Close closes the open directories.
func (t *Tree) Close() error {
	t.enter(t.root, ".")
	return t.root.Close()
}

// enter makes dir the open directory.
func (t *Tree) enter(dir *os.File, at string) {
	if t.parent != t.root {
		t.parent.Close()
	}
	t.parent, t.at = dir, at
}

// open opens the directory at a path within the tree. It creates missing directories, since a tar may omit them.
func (t *Tree) open(at string) (*os.File, error) {
	dir, err := openChild(t.root, ".")
	if at == "." || err != nil {
		return dir, err
	}
	for part := range strings.SplitSeq(at, "/") {
		next, err := openChild(dir, part)
		if errors.Is(err, unix.ENOENT) {
			if err := t.spend(EntryCost); err != nil {
				dir.Close()
				return nil, err
			}
			if err = unix.Mkdirat(int(dir.Fd()), part, 0o755); err == nil {
				next, err = openChild(dir, part)
			}
		}
		dir.Close()
		if errors.Is(err, unix.ENOTDIR) || errors.Is(err, unix.ELOOP) {
			return nil, fmt.Errorf("%q has a component that is not a directory", at)
		}
		if err != nil {
			return nil, &os.PathError{Op: "open", Path: at, Err: err}
		}
		dir = next
	}
	return dir, nil
}

func openChild(dir *os.File, name string) (*os.File, error) {
	fd, err := unix.Openat(int(dir.Fd()), name, unix.O_RDONLY|unix.O_DIRECTORY|unix.O_NOFOLLOW|unix.O_CLOEXEC, 0)
	if err != nil {
		return nil, err
	}
	return os.NewFile(uintptr(fd), name), nil
}

// Add creates one entry. name is its path within the tree, and link, for a hard link, that of the file it is another name
// of. An entry replaces an earlier one of the same name.
func (t *Tree) Add(name, link string, head *tar.Header, content io.Reader) error {
	deepest := name
	if head.Typeflag != tar.TypeDir {
		deepest = path.Dir(name)
	}
	if err := cmp.Or(checkDepth(deepest), checkDepth(path.Dir(link))); err != nil {
		return err
	}
	unescapeAttributes(head.PAXRecords)
	cost := EntryCost + len(name) + len(head.Linkname)
	for key, value := range head.PAXRecords {
		if strings.HasPrefix(key, attribute) {
			cost += len(key) + len(value)
		}
	}
	if err := t.spend(int64(cost)); err != nil {
		return err
	}
	if name == "." {
		if head.Typeflag != tar.TypeDir {
			return api.Errorf(api.BadRequest, "Image rootfs isn't a regular directory")
		}
		return t.directory(t.root, name, head)
	}
	if dir := path.Dir(name); dir != t.at {
		opened, err := t.open(dir)
		if err != nil {
			return err
		}
		t.enter(opened, dir)
	}
	err := t.create(path.Base(name), name, link, head, content)
	if err != nil && !errors.As(err, new(*os.PathError)) && !errors.As(err, new(*api.Error)) {
		err = &os.PathError{Op: "unpack", Path: name, Err: err}
	}
	return err
}

func (t *Tree) create(base, name, link string, head *tar.Header, content io.Reader) error {
	dir := int(t.parent.Fd())
	if head.Typeflag == tar.TypeDir {
		head, err := t.mkdir(base, name, head)
		if err != nil && !errors.Is(err, unix.EEXIST) {
			return err
		}
		opened, err := openChild(t.parent, base)
		if err != nil {
			return err
		}
		defer opened.Close()
		return t.directory(opened, name, head)
	}
	if head.Typeflag == tar.TypeLink {
		return t.link(base, name, link)
	}
	if err := unix.Unlinkat(dir, base, 0); err != nil && !errors.Is(err, unix.ENOENT) {
		return err
	}
	switch head.Typeflag {
	case tar.TypeReg, tar.TypeGNUSparse:
		return t.file(base, name, head, content)
	case tar.TypeSymlink:
		if err := unix.Symlinkat(head.Linkname, dir, base); err != nil {
			return err
		}
	case tar.TypeFifo:
		if err := unix.Mknodat(dir, base, unix.S_IFIFO|0o600, 0); err != nil {
			return err
		}
	case tar.TypeChar:
		if head.Devmajor != 0 || head.Devminor != 0 {
			return nil
		}
		// Device 0:0 is an overlayfs whiteout, as nested containers have them.
		if err := unix.Mknodat(dir, base, unix.S_IFCHR, 0); err != nil {
			return err
		}
	default:
		return nil // such as a device, which a container gets from the server
	}
	if err := unix.Fchownat(dir, base, head.Uid, head.Gid, unix.AT_SYMLINK_NOFOLLOW); err != nil {
		return err
	}
	if head.Typeflag != tar.TypeSymlink {
		if err := unix.Fchmodat(dir, base, mode(head), 0); err != nil { // it was just created, so it is no symbolic link
			return err
		}
	}
	if err := setSpecialAttributes(dir, base, head); err != nil {
		return err
	}
	return unix.UtimesNanoAt(dir, base, times(head.ModTime), unix.AT_SYMLINK_NOFOLLOW)
}

// setSpecialAttributes sets the extended attributes of an entry that cannot be opened. Like GNU tar, it skips those that
// Linux does not allow on such a file.
func setSpecialAttributes(dir int, base string, head *tar.Header) error {
	for key, value := range head.PAXRecords {
		name, ok := strings.CutPrefix(key, attribute)
		if !ok || name == inheritACL {
			continue
		}
		err := unix.Lsetxattr(fmt.Sprintf("/proc/self/fd/%d/%s", dir, base), name, []byte(value), 0)
		if err != nil && !errors.Is(err, unix.ENOTSUP) && !errors.Is(err, unix.EPERM) {
			return fmt.Errorf("attribute %s: %w", name, err)
		}
	}
	return nil
}

// mkdir creates a directory or, on btrfs, the subvolume that its header stands for. It returns the header that remains to
// be applied.
func (t *Tree) mkdir(base, name string, head *tar.Header) (*tar.Header, error) {
	dir, mark := int(t.parent.Fd()), head.PAXRecords[attribute+SubvolumeAttribute]
	if mark == "" || !OnBtrfs(dir) {
		return head, unix.Mkdirat(dir, base, 0o700)
	}
	rest := *head
	rest.PAXRecords = maps.Clone(head.PAXRecords)
	delete(rest.PAXRecords, attribute+SubvolumeAttribute)
	err := t.spend(SubvolumeCost)
	if err == nil {
		err = CreateSubvolume(dir, base)
	}
	if err == nil && mark == SubvolumeReadOnly {
		t.readOnly = append(t.readOnly, Compact(name))
	}
	return &rest, err
}

// link gives a file of the tree another name.
func (t *Tree) link(base, name, of string) error {
	if of == name {
		return nil
	}
	from, err := t.open(path.Dir(of))
	if err != nil {
		return err
	}
	defer from.Close()
	dir := int(t.parent.Fd())
	if err := unix.Unlinkat(dir, base, 0); err != nil && !errors.Is(err, unix.ENOENT) {
		return err
	}
	return unix.Linkat(int(from.Fd()), path.Base(of), dir, base, 0)
}

func (t *Tree) file(base, name string, head *tar.Header, content io.Reader) (err error) {
	fd, err := unix.Openat(int(t.parent.Fd()), base, unix.O_WRONLY|unix.O_CREAT|unix.O_EXCL|unix.O_NOFOLLOW|unix.O_CLOEXEC, 0o600)
	if err != nil {
		return err
	}
	f := os.NewFile(uintptr(fd), name)
	defer func() { err = errors.Join(err, f.Close()) }()
	if err := t.fill(f, head, content); err != nil {
		return err
	}
	if err := own(f, head); err != nil {
		return err
	}
	return unix.UtimesNanoAt(int(t.parent.Fd()), base, times(head.ModTime), unix.AT_SYMLINK_NOFOLLOW)
}

func (t *Tree) directory(dir *os.File, name string, head *tar.Header) error {
	late := lateDir{head.ModTime, strings.Clone(head.PAXRecords[attribute+inheritACL])} // or it would retain the whole header
	t.dirs[strings.Clone(name)] = late
	t.pending += EntryCost/4 + len(name) + len(late.acl)
	if t.pending > maxPending {
		t.pending = 0
		if err := t.finish(func(at string) bool { return at == "." || strings.HasPrefix(name+"/", at+"/") }); err != nil {
			return err
		}
	}
	return own(dir, head)
}

// own gives an open file or directory its owner, mode and extended attributes. The owner comes first, since a change of the
// owner takes away some of the others.
func own(f *os.File, head *tar.Header) error {
	if err := f.Chown(head.Uid, head.Gid); err != nil {
		return err
	}
	if err := unix.Fchmod(int(f.Fd()), mode(head)); err != nil {
		return err
	}
	for key, value := range head.PAXRecords {
		name, ok := strings.CutPrefix(key, attribute)
		if !ok || name == inheritACL {
			continue
		}
		if err := setAttribute(f, name, value); err != nil {
			return err
		}
	}
	return nil
}

// setAttribute sets an extended attribute. A file system that has none keeps the file without it.
func setAttribute(f *os.File, name, value string) error {
	err := unix.Fsetxattr(int(f.Fd()), name, []byte(value), 0)
	if err == nil || errors.Is(err, unix.ENOTSUP) || name == SubvolumeAttribute && errors.Is(err, unix.EPERM) {
		return nil
	}
	return fmt.Errorf("attribute %s: %w", name, err)
}

// mode returns the permission bits, with those for setuid, setgid and sticky.
func mode(head *tar.Header) uint32 { return uint32(head.Mode) & 0o7777 }

func times(t time.Time) []unix.Timespec {
	stamp, err := unix.TimeToTimespec(t)
	if err != nil || t.IsZero() {
		stamp = unix.Timespec{}
	}
	return []unix.Timespec{stamp, stamp}
}

// Finish sets the times and default ACLs of directories, and the read-only flags of subvolumes. It is called after the last entry.
func (t *Tree) Finish() error {
	if err := t.finish(func(string) bool { return false }); err != nil {
		return err
	}
	for _, at := range t.readOnly {
		subvolume, err := t.open(at.String())
		if err != nil {
			return err
		}
		if err := errors.Join(SetSubvolumeReadOnly(int(subvolume.Fd()), true), subvolume.Close()); err != nil {
			return err
		}
	}
	return nil
}

func (t *Tree) finish(isOpen func(at string) bool) error {
	for at, f := range t.dirs {
		if isOpen(at) {
			continue
		}
		delete(t.dirs, at)
		dir, err := t.open(at)
		if err != nil {
			return err
		}
		if f.acl != "" {
			err = setAttribute(dir, inheritACL, f.acl)
		}
		if err == nil {
			err = unix.UtimesNanoAt(int(dir.Fd()), ".", times(f.time), 0)
		}
		dir.Close()
		if err != nil {
			return err
		}
	}
	return nil
}

// IsFull reports whether a disk or a quota is used up.
func IsFull(err error) bool { return errors.Is(err, syscall.ENOSPC) || errors.Is(err, syscall.EDQUOT) }
