package storage

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"syscall"

	"golang.org/x/sys/unix"
)

// Programs in a container, such as Docker, create subvolumes in its volumes. btrfs neither includes those in a snapshot
// nor deletes them with their parent.

// isSubvolumeRoot reports whether a path on a btrfs is a subvolume.
func isSubvolumeRoot(path string) bool {
	const rootInode = 256 // BTRFS_FIRST_FREE_OBJECTID
	var s unix.Stat_t
	return unix.Lstat(path, &s) == nil && s.Ino == rootInode
}

// nested lists the subvolumes directly within a subvolume. The tool prints their paths relative to the top-level
// subvolume, which need not be mounted.
func (d *btrfsDriver) nested(ctx context.Context, path string) ([]string, error) {
	shown, err := d.run(ctx, "btrfs", "subvolume", "show", path)
	if err != nil {
		return nil, err
	}
	name, _, _ := strings.Cut(shown, "\n")
	listed, err := d.run(ctx, "btrfs", "subvolume", "list", "-o", path)
	if err != nil {
		return nil, err
	}
	var found []string
	for line := range strings.Lines(listed) {
		_, inner, _ := strings.Cut(strings.TrimSuffix(line, "\n"), " path ")
		if below, ok := strings.CutPrefix(inner, strings.TrimSpace(name)+"/"); ok {
			found = append(found, filepath.Join(path, below))
		}
	}
	return found, nil
}

// removeSubvolume removes a subvolume, if it exists, with its nested subvolumes.
func (d *btrfsDriver) removeSubvolume(ctx context.Context, path string) error {
	if _, err := os.Lstat(path); errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err := checkNoMounts(path); err != nil {
		return err
	}
	_, cause := d.run(ctx, "btrfs", "subvolume", "delete", path)
	if cause == nil {
		return nil
	}
	// The kernel refuses to delete a subvolume that contains others.
	nested, err := d.nested(ctx, path)
	if err != nil || len(nested) == 0 {
		return errors.Join(cause, err)
	}
	// A read-only subvolume keeps its children. If this call fails, the deletion reports the cause.
	_, _ = d.run(ctx, "btrfs", "property", "set", "-f", path, "ro", "false")
	for _, inner := range nested {
		if err := d.removeSubvolume(ctx, inner); err != nil {
			return err
		}
	}
	_, err = d.run(ctx, "btrfs", "subvolume", "delete", path)
	return err
}

// snapshotNested replaces the placeholders of nested subvolumes in the snapshot to with snapshots of them.
//
// A running container can rearrange its directories meanwhile. Every path is therefore opened beneath the volume, and the
// tool receives file descriptors.
func (d *btrfsDriver) snapshotNested(ctx context.Context, from, to string) error {
	nested, err := d.nested(ctx, from)
	if err != nil || len(nested) == 0 {
		return err
	}
	source, err := os.OpenRoot(from)
	if err != nil {
		return err
	}
	defer source.Close()
	target, err := os.OpenRoot(to)
	if err != nil {
		return err
	}
	defer target.Close()
	for len(nested) > 0 {
		path, err := filepath.Rel(from, nested[0])
		if err != nil {
			return err
		}
		inner, err := d.nested(ctx, nested[0])
		if err != nil {
			return err
		}
		if err := d.snapshotOne(ctx, source, target, path); err != nil {
			return fmt.Errorf("copy the subvolume %s: %w", path, err)
		}
		nested = append(nested[1:], inner...)
	}
	return nil
}

// snapshotOne snapshots one nested subvolume. It skips one that was created after the snapshot of its parent.
func (d *btrfsDriver) snapshotOne(ctx context.Context, source, target *os.Root, path string) error {
	const emptyInode = 2 // BTRFS_EMPTY_SUBVOL_DIR_OBJECTID
	info, err := target.Lstat(path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	if s, ok := info.Sys().(*syscall.Stat_t); !ok || s.Ino != emptyInode {
		return nil
	}
	subvolume, err := source.Open(path)
	if err != nil {
		return err
	}
	defer subvolume.Close()
	parent, err := target.Open(filepath.Dir(path))
	if err != nil {
		return err
	}
	defer parent.Close()
	if err := target.Remove(path); err != nil {
		return err
	}
	fdPath := func(dir *os.File) string { return fmt.Sprintf("/proc/%d/fd/%d", os.Getpid(), dir.Fd()) }
	_, err = d.run(ctx, "btrfs", "subvolume", "snapshot", fdPath(subvolume), filepath.Join(fdPath(parent), filepath.Base(path)))
	return err
}
