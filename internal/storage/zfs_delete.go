package storage

import (
	"context"
	"crypto/rand"
	"errors"
	"strings"
	"syscall"
	"time"

	"incusd/api"
)

// A dataset cannot be destroyed while it has clones. A deleted tree is therefore renamed, and destroyed as soon as it
// has none. It keeps its parent, because a full zpool refuses to create a dataset or to move one to another parent.

const (
	// deletedSuffix ends the name of a deleted tree.
	deletedSuffix = ".deleted"
	// deletedFolder is where earlier releases moved deleted trees.
	deletedFolder = "deleted"
	// busyTimeout limits the wait for udev, or a mount namespace that is exiting, to release a dataset.
	busyTimeout = 10 * time.Second
)

func (d *zfsDriver) dropTree(ctx context.Context, p Pool, t tree) error {
	if err := d.unmountTree(ctx, d.run, p, t); err != nil {
		return err
	}
	listing, err := d.run(ctx, "zfs", "list", "-H", "-d", "3", "-t", "filesystem,snapshot", "-o", "name", d.dataset(p))
	if err != nil {
		return err
	}
	var deleted []string
	for name := range strings.SplitSeq(listing, "\n") {
		switch {
		case name == d.tree(p, t), name == d.tree(p, t)+unfinished:
			renamed := d.tree(p, tree{t.folder, rand.Text() + deletedSuffix})
			deleted = append(deleted, renamed)
			err = d.discard(ctx, p, name, renamed)
		case strings.HasSuffix(name, copySnapshot(t)): // an interrupted copy leaves it on the source
			_, err = d.run(ctx, "zfs", "destroy", "-d", name)
			err = d.unlessGone(ctx, name, err)
		case d.isDeleted(p, name):
			deleted = append(deleted, name)
		}
		if err != nil {
			return err
		}
	}
	return d.sweep(ctx, deleted)
}

// isDeleted reports whether a dataset is a deleted tree.
func (d *zfsDriver) isDeleted(p Pool, dataset string) bool {
	parent, name, nested := cutLast(strings.TrimPrefix(dataset, d.dataset(p)+"/"), "/")
	isTree := parent == instancesFolder || parent == imagesFolder
	return nested && !strings.Contains(name, "@") && (parent == deletedFolder || isTree && strings.HasSuffix(name, deletedSuffix))
}

// discard renames a tree for sweep.
func (d *zfsDriver) discard(ctx context.Context, p Pool, name, renamed string) error {
	if made, err := d.has(ctx, p, madeBy, name); err != nil {
		return err
	} else if !made {
		return api.Errorf(api.Conflict, "The dataset '%s' isn't the pool's", name).WithHint("rename it; nothing in it was touched")
	}
	_, err := d.run(ctx, "zfs", "rename", name, renamed)
	if errors.Is(err, syscall.ENOSPC) {
		return d.destroy(ctx, name) // may use more of the zpool's reserve than a rename
	}
	return err
}

// sweep destroys the deleted trees that have no clones. Each may be the last clone of another one.
func (d *zfsDriver) sweep(ctx context.Context, deleted []string) error {
	var remaining []string
	for _, name := range deleted {
		hasClones, err := d.reclaim(ctx, name)
		if err := d.unlessGone(ctx, name, err); err != nil {
			return err
		}
		if hasClones {
			remaining = append(remaining, name)
		}
	}
	if len(remaining) == len(deleted) {
		return nil
	}
	return d.sweep(ctx, remaining)
}

// reclaim destroys a deleted tree or, if it has clones, frees the data written since its last snapshot.
func (d *zfsDriver) reclaim(ctx context.Context, name string) (hasClones bool, err error) {
	listing, err := d.run(ctx, "zfs", "list", "-H", "-r", "-t", "snapshot", "-s", "createtxg", "-o", "name,clones", name)
	if err != nil {
		return false, err
	}
	var latest, clones string
	for line := range strings.Lines(listing) {
		latest, clones, _ = strings.Cut(line, "\t")
		hasClones = hasClones || strings.Trim(clones, "-\n") != ""
	}
	if !hasClones {
		return false, d.destroy(ctx, name)
	}
	if strings.HasSuffix(latest, unpacked) {
		return true, nil // images do not change
	}
	written, err := d.property(ctx, name, "written")
	if err == nil && written != "0" {
		// A failure, as in a race with another sweep, only leaves the space to the next sweep.
		_, _ = d.run(ctx, "zfs", "rollback", latest)
	}
	return true, err
}

// unlessGone returns err unless the dataset no longer exists, as after a concurrent sweep.
func (d *zfsDriver) unlessGone(ctx context.Context, name string, err error) error {
	if err == nil {
		return nil
	}
	if there, listErr := d.isThere(ctx, name); there || listErr != nil {
		return err
	}
	return nil
}

// destroy destroys a dataset with its descendants.
func (d *zfsDriver) destroy(ctx context.Context, name string) error {
	for deadline := time.Now().Add(busyTimeout); ; time.Sleep(100 * time.Millisecond) {
		_, err := d.run(ctx, "zfs", "destroy", "-r", name)
		if !says(err, "is busy") || time.Now().After(deadline) {
			return err
		}
	}
}
