package storage

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"slices"
	"strings"
	"syscall"
	"time"

	"incusd/api"
)

// A dataset cannot be destroyed while it has clones. A deleted volume is therefore renamed, and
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
	listing, err := d.run(ctx, "zfs", "list", "-H", "-d", "3", "-t", "filesystem,volume,snapshot", "-o", "name", d.dataset(p))
	if err != nil {
		return "", err
	}
	var deleted []string
	changed := false
	for name := range strings.SplitSeq(listing, "\n") {
		switch {
		case name == d.volume(p, v), name == d.volume(p, v.staging()):
			renamed := d.dataset(p) + "/" + v.dir() + "/" + rand.Text() + deletedSuffix
			deleted, changed = append(deleted, renamed), true
			err = d.discard(ctx, p, name, renamed)
			if v.Kind == KindCustom && errors.Is(err, api.Conflict) {
				deleted, kept, err = deleted[:len(deleted)-1], fmt.Sprintf("the dataset '%s' lacks the pool's property", name), nil
			}
		case isCopySnapshot(name, v): // an interrupted copy leaves it on the source
			_, err = d.run(ctx, "zfs", "destroy", "-d", name)
			err = d.unlessGone(ctx, name, err)
		case d.isDeleted(p, name):
			deleted = append(deleted, name)
		}
		if err != nil {
			return "", err
		}
	}
	if !changed && v.suffix != "" {
		return kept, nil // every creation gets here, and should not pay for a sweep
	}
	return kept, d.sweep(ctx, p, deleted)
}

// isDeleted reports whether a dataset is a deleted volume.
func (d *zfsDriver) isDeleted(p Pool, dataset string) bool {
	parent, name, nested := cutLast(strings.TrimPrefix(dataset, d.dataset(p)+"/"), "/")
	// The name of a custom volume can have any suffix, but also has an underscore.
	renamed := slices.Contains(volumeDirs, parent) && strings.HasSuffix(name, deletedSuffix) && !strings.Contains(name, "_")
	return nested && !strings.Contains(name, "@") && (parent == legacyDeletedDir || renamed)
}

// discard renames a volume for sweep.
func (d *zfsDriver) discard(ctx context.Context, p Pool, name, renamed string) error {
	if owned, err := d.isMarked(ctx, p, createdBy, name); err != nil {
		return err
	} else if !owned {
		return api.Errorf(api.Conflict, "The dataset '%s' does not belong to the pool", name).WithHint("rename it; its contents are unchanged")
	}
	_, err := d.run(ctx, "zfs", "rename", name, renamed)
	if errors.Is(err, syscall.ENOSPC) {
		// This may use more of the zpool's reserve than a rename, but fails if the volume has clones.
		if destroyErr := d.destroy(ctx, name); !errorContains(destroyErr, "dependent clones") {
			return destroyErr
		}
	}
	return err
}

// sweep destroys the deleted volumes that have no clones. Each may be the last clone of another one.
func (d *zfsDriver) sweep(ctx context.Context, p Pool, deleted []string) error {
	var remaining []string
	for _, name := range deleted {
		hasClones, err := d.reclaim(ctx, p, name)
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
	return d.sweep(ctx, p, remaining)
}

// reclaim destroys a deleted volume or, if it has clones, frees the data written since its last snapshot.
func (d *zfsDriver) reclaim(ctx context.Context, p Pool, name string) (hasClones bool, err error) {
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
	if clone := strings.TrimSpace(clones); strings.Count(listing, "\n") == 1 && d.promote(ctx, p, clone) {
		return false, d.destroy(ctx, name)
	}
	written, err := d.property(ctx, name, "written")
	if err == nil && written != "0" {
		// A failure, as in a race with another sweep, only leaves the space to the next sweep.
		_, _ = d.run(ctx, "zfs", "rollback", latest)
	}
	return true, err
}

// promote hands the only ZFS snapshot of a deleted volume to its only clone, and reports whether it did. Otherwise every
// restore would pin the data that the volume overwrites later. A clone with a quota is left alone, because the shared data
// would start to count against it and could fill it.
func (d *zfsDriver) promote(ctx context.Context, p Pool, clone string) bool {
	dir, name, _ := strings.Cut(strings.TrimPrefix(clone, d.dataset(p)+"/"), "/")
	v, isVolume := parseDiskName(dir, name)
	if strings.Contains(clone, ",") || !d.isDeleted(p, clone) && (!isVolume || v.Kind == KindSnapshot || v.suffix != "") {
		return false
	}
	if quota, err := d.property(ctx, clone, "quota"); err != nil || isVolume && quota != "0" && quota != "-" {
		return false
	}
	_, err := d.run(ctx, "zfs", "promote", clone)
	return err == nil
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
