package storage

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"

	"golang.org/x/sys/unix"

	"incusd/api"
	"incusd/internal/base/durable"
	"incusd/internal/host/archive"
)

// Programs in a container, such as Docker, create subvolumes in its volumes. btrfs neither includes those in a snapshot
// nor deletes them with their parent.

const (
	// subvolumeInode is the inode number of the top directory of a subvolume: BTRFS_FIRST_FREE_OBJECTID.
	subvolumeInode = 256
	// placeholderInode is that of the empty directory that a snapshot has in place of a nested subvolume.
	placeholderInode = archive.PlaceholderInode
)

// isSubvolumeRoot reports whether a path on a btrfs is a subvolume.
func isSubvolumeRoot(path string) bool {
	var s unix.Stat_t
	return unix.Lstat(path, &s) == nil && s.Ino == subvolumeInode
}

func setReadOnly(path string) error {
	subvolume, err := openDir(path)
	if err != nil {
		return err
	}
	defer subvolume.Close()
	return archive.SetSubvolumeReadOnly(int(subvolume.Fd()), true)
}

// removeSubvolume removes a subvolume, if it exists, with its nested subvolumes.
func (d *btrfsDriver) removeSubvolume(ctx context.Context, path string) error {
	if _, err := os.Lstat(path); errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err := checkNoMounts(path); err != nil {
		return err
	}
	if isSubvolumeRoot(path) {
		if err := d.removeNested(ctx, path); err != nil {
			return err
		}
	}
	_, err := d.run(ctx, "btrfs", "subvolume", "delete", path)
	return err
}

func (d *btrfsDriver) removeNested(ctx context.Context, path string) error {
	subvolume, err := openDir(path)
	if err != nil {
		return err
	}
	defer subvolume.Close()
	nested, err := listNested(subvolume)
	if err != nil || len(nested) == 0 {
		return err
	}
	if err := archive.SetSubvolumeReadOnly(int(subvolume.Fd()), false); err != nil { // a read-only subvolume keeps its children
		return err
	}
	unlimit := func(q *qgroups) error { return q.setLimits(q.subvolume, qgroupLimits{}) }
	if err := withQgroups(subvolume, unlimit); err != nil { // so does a full one
		return err
	}
	for _, inner := range nested {
		if err := d.removeSubvolume(ctx, filepath.Join(path, inner)); err != nil {
			return err
		}
	}
	return nil
}

// snapshotTree snapshots a subvolume with its nested subvolumes, which keep their own read-only flags.
func snapshotTree(from, to string, readOnly bool) error {
	if !isSubvolumeRoot(from) {
		return api.Errorf(api.Conflict, "'%s' is a plain directory, which btrfs cannot snapshot", from).
			WithHint("copy it to another pool, or move its files into a subvolume of that name")
	}
	source, err := openDir(from)
	if err != nil {
		return err
	}
	defer source.Close()
	parent, err := os.Open(filepath.Dir(to))
	if err != nil {
		return err
	}
	defer parent.Close()
	return snapshotInto(source, parent, filepath.Base(to), readOnly)
}

func snapshotInto(source, parent *os.File, name string, readOnly bool) error {
	nested, err := listNested(source)
	if err != nil {
		return err
	}
	sourceReadOnly, err := isReadOnly(source)
	if err != nil {
		return err
	}
	// A snapshot that is read-only from the start saves a commit. That of a received subvolume would inherit its identity,
	// however, and be confused with it by btrfs send.
	if len(nested) == 0 && !(readOnly && sourceReadOnly) {
		return createSnapshot(source, parent, name, readOnly)
	}
	if err := createSnapshot(source, parent, name, false); err != nil {
		return err
	}
	target, err := openBeneath(parent, name)
	if err != nil {
		return err
	}
	defer target.Close()
	for _, path := range nested {
		if err := snapshotNested(source, target, path); err != nil {
			return fmt.Errorf("copy the subvolume %s: %w", path, err)
		}
	}
	if !readOnly {
		return nil
	}
	return archive.SetSubvolumeReadOnly(int(target.Fd()), true)
}

// snapshotNested replaces the placeholder of a nested subvolume in target, a snapshot of source, with a snapshot of it. It
// skips a subvolume that has been moved or deleted since it was listed. A running container can rearrange the source
// meanwhile, so the path is opened beneath it.
func snapshotNested(source, target *os.File, path string) error {
	placeholder, err := openBeneath(target, path)
	if err != nil {
		return durable.IgnoreMissing(err)
	}
	defer placeholder.Close()
	var s unix.Stat_t
	if err := unix.Fstat(int(placeholder.Fd()), &s); err != nil || s.Ino != placeholderInode {
		return err
	}
	subvolume, err := openBeneath(source, path)
	if err != nil {
		return err
	}
	defer subvolume.Close()
	readOnly, err := isReadOnly(subvolume)
	if err != nil {
		return err
	}
	return graft(subvolume, target, path, readOnly)
}

// graft snapshots a subvolume to a path beneath target, where there may be an empty directory.
func graft(subvolume, target *os.File, path string, readOnly bool) error {
	return editParent(target, path, func(parent *os.File, name string) error {
		if err := removePlaceholder(parent, name); err != nil {
			return err
		}
		return snapshotInto(subvolume, parent, name, readOnly)
	})
}

// listSubvolumes returns the paths of all subvolumes below the one at the relative path in top, each before those within it.
// Nothing may modify the tree meanwhile.
func listSubvolumes(top, path string) (all []string, err error) {
	subvolume, err := openDir(filepath.Join(top, path))
	if err != nil {
		return nil, err
	}
	nested, err := listNested(subvolume)
	subvolume.Close()
	if err != nil {
		return nil, err
	}
	slices.Sort(nested)
	for _, inner := range nested {
		inner = filepath.Join(path, inner)
		within, err := listSubvolumes(top, inner)
		if err != nil {
			return nil, err
		}
		all = append(append(all, inner), within...)
	}
	return all, nil
}

// CreateSubvolumes creates the subvolumes of a Captured, empty and writable, with the directories above them. dir is that of a
// Filler, which sets the owners and modes afterwards. It does nothing unless dir is a btrfs subvolume. paths may be hostile.
func CreateSubvolumes(dir string, paths []string) error {
	top, err := openDir(dir)
	if err != nil {
		return err
	}
	defer top.Close()
	if !archive.OnBtrfs(int(top.Fd())) || !isSubvolumeRoot(dir) {
		return nil
	}
	root, err := os.OpenRoot(dir)
	if err != nil {
		return err
	}
	defer root.Close()
	for _, path := range slices.Compact(slices.Sorted(slices.Values(paths))) {
		if !filepath.IsLocal(path) || path == "." || filepath.Clean(path) != path {
			return api.Errorf(api.BadRequest, "Invalid path of a subvolume: %.200q", path)
		}
		if err := root.MkdirAll(filepath.Dir(path), 0o700); err != nil {
			return err
		}
		parent, err := root.Open(filepath.Dir(path))
		if err != nil {
			return err
		}
		if err := errors.Join(archive.CreateSubvolume(int(parent.Fd()), filepath.Base(path)), parent.Close()); err != nil {
			return fmt.Errorf("subvolume %.200q: %w", path, err)
		}
	}
	return nil
}
