package archive

import (
	"archive/tar"
	"context"
	"errors"
	"io"
	"os"
	"path"
	"slices"

	"golang.org/x/sys/unix"
)

// Seed works in these directories of the volume. The copy is renamed from the first to the second when it is on disk.
const seedPartial, seedComplete = ".incus-seed.partial", ".incus-seed"

// NeedsSeed reports whether a volume is empty, or a Seed of it was interrupted.
func NeedsSeed(volume string) (bool, error) {
	dir, err := os.Open(volume)
	if err != nil {
		return false, err
	}
	defer dir.Close()
	if hasEntry(dir, seedComplete) {
		return true, nil
	}
	names, err := dir.Readdirnames(3)
	if err != nil && !errors.Is(err, io.EOF) {
		return false, err
	}
	return !slices.ContainsFunc(names, func(name string) bool { return name != seedPartial && !isEmptyLostAndFound(dir, name) }), nil
}

func hasEntry(dir *os.File, name string) bool {
	return unix.Fstatat(int(dir.Fd()), name, new(unix.Stat_t), unix.AT_SYMLINK_NOFOLLOW) == nil
}

// Seed gives a volume that NeedsSeed the content of a directory in a root file system and, with owner, its owner and mode. If there
// is no such directory, the default mode becomes 0755. After a failure or a crash, the next call completes the work. Nothing else
// may write to the volume meanwhile.
func Seed(ctx context.Context, rootfs, dir, volume string, owner bool) error {
	if needed, err := NeedsSeed(volume); err != nil || !needed {
		return err
	}
	root, err := os.OpenRoot(volume)
	if err != nil {
		return err
	}
	defer root.Close()
	top, err := root.Open(".")
	if err != nil {
		return err
	}
	defer top.Close()
	if !hasEntry(top, seedComplete) {
		if err := root.RemoveAll(seedPartial); err != nil {
			return err
		}
		source, err := openInRoot(rootfs, dir, unix.O_DIRECTORY)
		if err != nil {
			return err
		}
		if source == nil {
			return seedEmpty(top, owner)
		}
		defer source.Close()
		if err := copyTo(ctx, source, volume); err != nil {
			return errors.Join(err, root.RemoveAll(seedPartial))
		}
		if err := unix.Syncfs(int(top.Fd())); err != nil {
			return err
		}
		if err := root.Rename(seedPartial, seedComplete); err != nil {
			return err
		}
	}
	if err := errors.Join(top.Sync(), moveUp(top, owner)); err != nil {
		return err
	}
	removeLostAndFound(top)
	return errors.Join(root.RemoveAll(seedComplete), top.Sync())
}

// seedEmpty prepares a volume whose mount point the image lacks. A new volume has the mode 0711, so only root could list it.
func seedEmpty(top *os.File, setMode bool) error {
	info, err := top.Stat()
	if err != nil {
		return err
	}
	if setMode && info.Mode().Perm() == 0o711 {
		if err := top.Chmod(0o755); err != nil {
			return err
		}
	}
	removeLostAndFound(top)
	return top.Sync()
}

// removeLostAndFound removes an empty lost+found, because databases refuse a directory that is not empty.
func removeLostAndFound(top *os.File) {
	_ = unix.Unlinkat(int(top.Fd()), "lost+found", unix.AT_REMOVEDIR)
}

// openInRoot opens a path as a container with that root would. It returns nil if there is none.
func openInRoot(rootfs, name string, flags uint64) (*os.File, error) {
	root, err := os.OpenFile(rootfs, unix.O_DIRECTORY|unix.O_NOFOLLOW, 0)
	if err != nil {
		return nil, err
	}
	defer root.Close()
	how := unix.OpenHow{Flags: flags | unix.O_CLOEXEC, Resolve: unix.RESOLVE_IN_ROOT | unix.RESOLVE_NO_MAGICLINKS}
	fd, err := unix.Openat2(int(root.Fd()), name, &how)
	for try := 0; try < 10 && errors.Is(err, unix.EAGAIN); try++ { // something on the host was renamed meanwhile
		fd, err = unix.Openat2(int(root.Fd()), name, &how)
	}
	if errors.Is(err, unix.ENOENT) || errors.Is(err, unix.ENOTDIR) {
		return nil, nil
	} else if err != nil {
		return nil, &os.PathError{Op: "open", Path: name, Err: err}
	}
	return os.NewFile(uintptr(fd), name), nil
}

// copyTo copies a directory to seedPartial in a volume.
func copyTo(ctx context.Context, source *os.File, volume string) error {
	tree, err := OpenTree(volume)
	if err != nil {
		return err
	}
	defer tree.Close()
	tree.Holes = true
	add := func(head *tar.Header, content io.Reader) error {
		link := ""
		if head.Typeflag == tar.TypeLink {
			link = path.Join(seedPartial, head.Linkname)
		}
		return tree.Add(path.Join(seedPartial, head.Name), link, head, content)
	}
	s := &sender{ctx: ctx, links: map[inode]CompactPath{}}
	s.put = func(head *tar.Header) error { return add(head, nil) }
	s.file = func(file *os.File, head *tar.Header) error { return add(head, io.NewSectionReader(file, 0, head.Size)) }
	if err := s.top(source); err != nil {
		return err
	}
	if err := s.directory(source, ""); err != nil {
		return err
	}
	return tree.Finish()
}

// moveUp moves the entries of seedComplete to the top of the volume, and syncs that. It replaces nothing.
func moveUp(top *os.File, owner bool) error {
	seed, err := openChild(top, seedComplete)
	if err != nil {
		return &os.PathError{Op: "open", Path: seedComplete, Err: err}
	}
	defer seed.Close()
	names, err := seed.Readdirnames(-1)
	if err != nil {
		return err
	}
	for _, name := range names {
		if hasEntry(top, name) {
			continue
		}
		if err := unix.Renameat(int(seed.Fd()), name, int(top.Fd()), name); err != nil {
			return &os.PathError{Op: "rename", Path: name, Err: err}
		}
	}
	var info unix.Stat_t
	if err := unix.Fstat(int(seed.Fd()), &info); err != nil {
		return err
	}
	if owner {
		if err := own(top, &tar.Header{Uid: int(info.Uid), Gid: int(info.Gid), Mode: int64(info.Mode)}); err != nil {
			return err
		}
	}
	return top.Sync()
}
