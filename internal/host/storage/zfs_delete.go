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
	"incusd/internal/base/collect"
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

// DeleteVolume succeeds once the volume is renamed. kept describes what could not be destroyed, which Sweep retries.
func (d *zfsDriver) DeleteVolume(ctx context.Context, p Pool, v Volume) (kept string, err error) {
	if err := d.unmountVolumes(ctx, p, v.withStaging()...); err != nil {
		return "", err
	}
	listing, err := d.run(ctx, "zfs", "list", "-H", "-d", "3", "-t", "filesystem,volume,snapshot", "-o", "name", d.dataset(p))
	if err != nil {
		return "", err
	}
	var deleted []string // the deleted volumes that this call may have freed
	found := false
	for name := range strings.SplitSeq(listing, "\n") {
		switch {
		case name == d.volume(p, v), name == d.volume(p, v.staging()):
			found = true
			renamed := d.dataset(p) + "/" + v.dir() + "/" + rand.Text() + deletedSuffix
			if err = d.discard(ctx, p, name, renamed); err == nil {
				deleted = append(deleted, renamed)
			} else if v.Kind == KindCustom && errors.Is(err, api.Conflict) {
				kept = fmt.Sprintf("the dataset '%s' lacks the pool's property", name)
				err = nil
			}
		case isCopySnapshot(name, v): // an interrupted copy leaves it on the source
			_, err = d.run(ctx, "zfs", "destroy", "-d", name)
			err = unlessAbsent(d.confirmAbsence(ctx, name, err))
		}
		if err != nil {
			return "", err
		}
	}
	failures := collect.Map(deleted, func(name string) error { return d.reclaimChain(ctx, p, name) })
	if !found && v.suffix == "" && v.Kind != kindTemporary { // an earlier attempt may have been interrupted after the rename
		_, err := d.Sweep(ctx, p)
		failures = append(failures, err)
	}
	if err := errors.Join(failures...); err != nil {
		kept = joinKept(kept, err.Error())
	}
	return kept, nil
}

// isDeleted reports whether a dataset is a deleted volume.
func (d *zfsDriver) isDeleted(p Pool, dataset string) bool {
	parent, name, nested := strings.CutLast(strings.TrimPrefix(dataset, d.dataset(p)+"/"), "/")
	// The name of a custom volume can have any suffix, but also has an underscore.
	renamed := slices.Contains(volumeDirs, parent) && strings.HasSuffix(name, deletedSuffix) && !strings.Contains(name, "_")
	return nested && !strings.Contains(name, "@") && (parent == legacyDeletedDir || renamed)
}

// discard renames a volume for reclaimChain.
func (d *zfsDriver) discard(ctx context.Context, p Pool, name, renamed string) error {
	if owned, err := d.isMarked(ctx, p, createdBy, name); err != nil {
		return err
	} else if !owned {
		return api.Errorf(api.Conflict, "The dataset '%s' does not belong to the pool", name).WithHint("rename it; its contents are unchanged")
	}
	defer d.lineage.RLock(p.ID)()
	_, err := d.run(ctx, "zfs", "rename", name, renamed)
	if errors.Is(err, syscall.ENOSPC) {
		// This may use more of the zpool's reserve than a rename, but fails if the volume has clones.
		if destroyErr := d.destroy(ctx, name); !errorContains(destroyErr, "dependent clones") {
			return destroyErr
		}
	}
	return err
}

// Sweep destroys the deleted volumes that have no clones, and continues after a failure. It also returns the ZFS snapshots
// without clones. Its cost does not depend on the deleted volumes that must stay, of which each received snapshot leaves one.
func (d *zfsDriver) Sweep(ctx context.Context, p Pool) (uncloned []string, err error) {
	listing, err := d.run(ctx, "zfs", "list", "-H", "-d", "3", "-t", "filesystem,volume,snapshot", "-o", "name,clones", d.dataset(p))
	if err != nil {
		return nil, err
	}
	var deleted []string
	hasClones := map[string]bool{}
	for line := range strings.Lines(listing) {
		name, clones, _ := strings.Cut(strings.TrimSuffix(line, "\n"), "\t")
		switch dataset, _, isSnapshot := strings.Cut(name, "@"); {
		case isSnapshot && isSet(clones):
			hasClones[dataset] = true
		case isSnapshot:
			uncloned = append(uncloned, name)
		case d.isDeleted(p, name):
			deleted = append(deleted, name)
		}
	}
	var failures []error
	for _, name := range deleted {
		if !hasClones[name] {
			failures = append(failures, d.reclaimChain(ctx, p, name))
		}
	}
	return uncloned, errors.Join(failures...)
}

// isSet reports whether a column of zfs list has a value.
func isSet(column string) bool { return column != "" && column != "-" }

// reclaimChain reclaims a deleted volume, and then each deleted volume whose clones have changed by that.
func (d *zfsDriver) reclaimChain(ctx context.Context, p Pool, first string) error {
	var failures []error
	lostTrack := false
	for queue, fresh := []string{first}, true; len(queue) > 0; queue, fresh = queue[1:], false {
		name := queue[0]
		if !d.isDeleted(p, name) {
			found, err := d.exists(ctx, name) // a concurrent deletion may have renamed it while it still had the clone
			lostTrack = lostTrack || err == nil && !found
			failures = append(failures, err)
			continue
		}
		affected, err := d.reclaim(ctx, p, name, fresh)
		switch {
		case isAbsent(d.confirmAbsence(ctx, name, err)):
			lostTrack = lostTrack || fresh // on a full zpool, discard destroys it and leaves its origin
		case err != nil:
			failures = append(failures, fmt.Errorf("destroy the deleted volume '%s': %w", name, err))
		}
		queue = append(queue, affected...)
	}
	if lostTrack {
		_, err := d.Sweep(ctx, p)
		failures = append(failures, err)
	}
	return errors.Join(failures...)
}

// A datasetUse is what decides whether a dataset can be destroyed.
type datasetUse struct {
	origins   []string // the dataset of which it is a clone, if any
	modified  bool     // since its latest snapshot
	snapshots []string // oldest first
	clones    []string // of all snapshots
	held      string   // a snapshot with a hold, if any
}

// allowsPromotion reports whether the dataset's only clone could take over its only snapshot. That of an image stays.
func (l datasetUse) allowsPromotion() bool {
	return len(l.snapshots) == 1 && len(l.clones) == 1 && !strings.HasSuffix(l.snapshots[0], imageSnapshot)
}

func (d *zfsDriver) useOf(ctx context.Context, dataset string) (l datasetUse, err error) {
	listing, err := d.run(ctx, "zfs", "list", "-H", "-p", "-d", "1", "-t", "filesystem,volume,snapshot", "-s", "createtxg",
		"-o", "name,origin,written,clones,userrefs", dataset)
	for line := range strings.Lines(listing) {
		columns := strings.Split(strings.TrimSuffix(line, "\n"), "\t")
		if len(columns) != 5 {
			return l, fmt.Errorf("zfs list: expected five columns in %q", line)
		}
		name, origin, written, clones, holds := columns[0], columns[1], columns[2], columns[3], columns[4]
		if name == dataset {
			l.modified = written != "0"
			if parent, _, isClone := strings.Cut(origin, "@"); isClone {
				l.origins = []string{parent}
			}
		}
		if !strings.HasPrefix(name, dataset+"@") {
			continue
		}
		l.snapshots = append(l.snapshots, name)
		if isSet(clones) {
			l.clones = append(l.clones, strings.Split(clones, ",")...)
		}
		if isSet(holds) && holds != "0" {
			l.held = name
		}
	}
	return l, err
}

// reclaim destroys a deleted volume or, if it has clones, frees the data written since its last snapshot. It returns the datasets
// that may have become reclaimable. fresh says that the volume has just been deleted, which allows its promotion.
func (d *zfsDriver) reclaim(ctx context.Context, p Pool, name string, fresh bool) (affected []string, err error) {
	unlock := d.lineage.RLock(p.ID)
	defer func() { unlock() }()
	l, err := d.useOf(ctx, name)
	if err == nil && l.allowsPromotion() {
		unlock()
		unlock = d.lineage.Lock(p.ID)
		l, err = d.useOf(ctx, name)
	}
	switch {
	case err != nil:
		return nil, err
	case len(l.clones) == 0 && l.held != "":
		return nil, fmt.Errorf("its snapshot '%s' has a hold", l.held)
	case len(l.clones) == 0:
		affected = l.origins
	case strings.HasSuffix(l.snapshots[len(l.snapshots)-1], imageSnapshot): // images do not change
		return nil, nil
	case l.allowsPromotion() && d.promote(ctx, p, l.clones[0]):
		affected = append(l.origins, l.clones[0])
	default:
		if l.modified {
			// A failure, as in a race with another deletion, only keeps the space until the next clone is deleted.
			_, _ = d.run(ctx, "zfs", "rollback", l.snapshots[len(l.snapshots)-1])
		}
		if fresh {
			return l.origins, nil
		}
		return nil, nil
	}
	if err := d.destroy(ctx, name); err != nil {
		return nil, err
	}
	return affected, nil
}

// promote hands the only ZFS snapshot of a deleted volume to its only clone, and reports whether it did. Otherwise every
// restore would pin the data that the volume overwrites later. A clone with a quota is left alone, because the shared data
// would start to count against it and could fill it.
func (d *zfsDriver) promote(ctx context.Context, p Pool, clone string) bool {
	dir, name, _ := strings.Cut(strings.TrimPrefix(clone, d.dataset(p)+"/"), "/")
	v, isVolume := parseDiskName(dir, name)
	if !d.isDeleted(p, clone) && (!isVolume || v.Kind == KindSnapshot || v.suffix != "") {
		return false
	}
	if quota, err := d.property(ctx, clone, "quota"); err != nil || isVolume && quota != "0" && quota != "-" {
		return false
	}
	_, err := d.run(ctx, "zfs", "promote", clone)
	return err == nil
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
