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

// A dataset cannot be destroyed while it has clones. A deleted volume of a kind that has clones is therefore renamed, and
// destroyed as soon as it has none. It keeps its parent, because a full zpool refuses to create a dataset or to move one
// to another parent.

const (
	// deletedSuffix ends the name of a deleted volume.
	deletedSuffix = ".deleted"
	// legacyDeletedDir is where earlier releases moved deleted volumes.
	legacyDeletedDir = "deleted"
	// busyTimeout limits the wait for udev, or a mount namespace that is exiting, to release a dataset.
	busyTimeout = 10 * time.Second
)

func (d *zfsDriver) DeleteVolume(ctx context.Context, p Pool, v Volume) (kept string, err error) {
	if err := d.unmountVolumes(ctx, p, v.withStaging()...); err != nil {
		return "", err
	}
	if v.Kind == KindCustom {
		return d.destroyOwned(ctx, p, d.volume(p, v))
	}
	listing, err := d.run(ctx, "zfs", "list", "-H", "-d", "3", "-t", "filesystem,snapshot", "-o", "name", d.dataset(p))
	if err != nil {
		return "", err
	}
	var deleted []string
	for name := range strings.SplitSeq(listing, "\n") {
		switch {
		case name == d.volume(p, v), name == d.volume(p, v.staging()):
			renamed := d.dataset(p) + "/" + v.dir() + "/" + rand.Text() + deletedSuffix
			deleted = append(deleted, renamed)
			err = d.discard(ctx, p, name, renamed)
		case strings.HasSuffix(name, copySnapshot(v.ID)): // an interrupted copy leaves it on the source
			_, err = d.run(ctx, "zfs", "destroy", "-d", name)
			err = d.unlessGone(ctx, name, err)
		case d.isDeleted(p, name):
			deleted = append(deleted, name)
		}
		if err != nil {
			return "", err
		}
	}
	return "", d.sweep(ctx, deleted)
}

// isDeleted reports whether a dataset is a deleted volume.
func (d *zfsDriver) isDeleted(p Pool, dataset string) bool {
	parent, name, nested := cutLast(strings.TrimPrefix(dataset, d.dataset(p)+"/"), "/")
	hasClones := parent == containersDir || parent == imagesDir
	return nested && !strings.Contains(name, "@") && (parent == legacyDeletedDir || hasClones && strings.HasSuffix(name, deletedSuffix))
}

// discard renames a volume for sweep.
func (d *zfsDriver) discard(ctx context.Context, p Pool, name, renamed string) error {
	if owned, err := d.isMarked(ctx, p, createdBy, name); err != nil {
		return err
	} else if !owned {
		return api.Errorf(api.Conflict, "The dataset '%s' isn't the pool's", name).WithHint("rename it; nothing in it was touched")
	}
	_, err := d.run(ctx, "zfs", "rename", name, renamed)
	if errors.Is(err, syscall.ENOSPC) {
		return d.destroy(ctx, name) // may use more of the zpool's reserve than a rename
	}
	return err
}

// sweep destroys the deleted volumes that have no clones. Each may be the last clone of another one.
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

// reclaim destroys a deleted volume or, if it has clones, frees the data written since its last snapshot.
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
	if strings.HasSuffix(latest, imageSnapshot) {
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
	if found, listErr := d.exists(ctx, name); found || listErr != nil {
		return err
	}
	return nil
}

// destroy destroys a dataset with its descendants.
func (d *zfsDriver) destroy(ctx context.Context, name string) error {
	for deadline := time.Now().Add(busyTimeout); ; time.Sleep(100 * time.Millisecond) {
		_, err := d.run(ctx, "zfs", "destroy", "-r", name)
		if !errorContains(err, "is busy") || time.Now().After(deadline) {
			return err
		}
	}
}
