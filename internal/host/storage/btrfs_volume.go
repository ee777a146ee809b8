package storage

import (
	"context"
	"errors"
	"os"
)

func (d *btrfsDriver) CreateVolume(ctx context.Context, p Pool, v Volume, fill Filler) error {
	err := createDirectory(ctx, d.root(p), p, v, fill, func(path string) error {
		if _, err := d.run(ctx, "btrfs", "subvolume", "create", path); err != nil {
			return err
		}
		return d.setCompression(p, v) // before the content, which inherits it
	})
	switch {
	case err != nil:
		return err
	case v.Kind == KindSnapshot:
		return setReadOnly(v.pathIn(d.root(p)))
	}
	return d.configureNew(ctx, p, v, fill != nil)
}

func (d *btrfsDriver) CloneVolume(ctx context.Context, p Pool, from, to Volume) error {
	if err := d.Snapshot(ctx, p, from, to); err != nil {
		return err
	}
	return d.configureNew(ctx, p, to, false)
}

// Snapshot needs no syncfs, which would wait for the writes of other containers: the kernel flushes the source and commits
// the snapshot.
func (d *btrfsDriver) Snapshot(_ context.Context, p Pool, source, snapshot Volume) error {
	root := d.root(p)
	if err := createParentDir(root, snapshot); err != nil {
		return err
	}
	return snapshotTree(source.pathIn(root), snapshot.pathIn(root), snapshot.Kind == KindSnapshot)
}

func (d *btrfsDriver) CanCapture(context.Context, *capture) (bool, error) { return true, nil }

// IsAtomic is true only for one volume without nested subvolumes, because subvolumes are captured one after the other.
func (d *btrfsDriver) IsAtomic(group []*capture) bool {
	subvolume, err := openDir(group[0].from.pathIn(d.root(group[0].pool)))
	if err != nil {
		return false // a needless freeze is harmless, and the operation reports the error
	}
	defer subvolume.Close()
	nested, err := listNested(subvolume)
	return err == nil && len(nested) == 0 && len(group) == 1
}

func (d *btrfsDriver) Capture(ctx context.Context, group []*capture) error {
	return captureEach(ctx, group, d.Snapshot)
}

func (d *btrfsDriver) CompleteCapture(context.Context, *capture) error { return nil }

// configureNew applies the options of a new volume, whose content may have brought along those of its source. uncommitted is
// as for limitNew.
func (d *btrfsDriver) configureNew(ctx context.Context, p Pool, v Volume, uncommitted bool) error {
	if err := d.setCompression(p, v); err != nil {
		return err
	}
	return d.limitNew(ctx, p, v, uncommitted)
}

// limitNew sets the quota of a new volume, if it has one. uncommitted is set if it may have data that the kernel has not
// accounted for, which takes a costly sync.
func (d *btrfsDriver) limitNew(ctx context.Context, p Pool, v Volume, uncommitted bool) error {
	quota, err := v.quota(p)
	if err != nil || quota == 0 {
		return err
	}
	used, _, err := qgroupUsage(v.pathIn(d.root(p)), "referenced")
	if uncommitted || errors.Is(err, errNoQuotas) {
		err = d.checkQuota(ctx, p, v, quota)
	} else if err == nil {
		err = checkFits(v, used, quota)
	}
	if err != nil {
		return err
	}
	return d.setQuota(ctx, p, v, quota)
}

func (d *btrfsDriver) RenameVolume(_ context.Context, p Pool, from, to Volume) error {
	return os.Rename(from.pathIn(d.root(p)), to.pathIn(d.root(p)))
}

// VolumeUsage is unknown until the first volume with a size enables quotas.
func (d *btrfsDriver) VolumeUsage(_ context.Context, p Pool, v Volume) (used, total int64, err error) {
	measure := "referenced"
	if v.Kind == KindSnapshot {
		measure = "exclusive"
	}
	bytes, limit, err := qgroupUsage(v.pathIn(d.root(p)), measure)
	if errors.Is(err, errNoQuotas) {
		return -1, 0, nil
	}
	return int64(bytes), int64(limit), err
}

func (d *btrfsDriver) PlanResize(ctx context.Context, p Pool, v Volume) (*Resize, error) {
	if v.isBlock() {
		return planBlockFile(d.root(p), p, v)
	}
	return planQuota(ctx, d, p, v, func(quota uint64) error { return d.checkQuota(ctx, p, v, quota) })
}

func (d *btrfsDriver) ResizeVolume(ctx context.Context, p Pool, v Volume, r Resize) error {
	if v.isBlock() {
		return truncateSynced(blockFile(d.root(p), v), int64(r.To))
	}
	return d.setQuota(ctx, p, v, r.To)
}

func (d *btrfsDriver) DeleteVolume(ctx context.Context, p Pool, v Volume) (kept string, err error) {
	if v.isReadOnly() && destroySubvolume(v.pathIn(d.root(p))) == nil {
		v = v.staging() // renaming it first would cost a commit
	}
	return "", deleteDirectory(d.root(p), v, func(path string) error {
		if exists(path) && !isSubvolumeRoot(path) { // an administrator has copied it into the pool, and recovered it
			return removeAll(path)
		}
		return d.removeSubvolume(ctx, path)
	})
}
