package storage

import (
	"context"
	"os"
)

// enableQuotas turns on space accounting, and waits for the initial scan.
func (d *btrfsDriver) enableQuotas(ctx context.Context, p Pool) error {
	if _, err := d.run(ctx, "btrfs", "quota", "enable", d.root(p)); err != nil {
		return err
	}
	_, err := d.run(ctx, "btrfs", "quota", "rescan", "-W", d.root(p))
	return err
}

// setQuota limits a volume with its nested subvolumes to quota bytes, or removes its limit if that is 0.
func (d *btrfsDriver) setQuota(ctx context.Context, p Pool, v Volume, quota uint64) error {
	path := v.pathIn(d.root(p))
	if quota > 0 { // unlike distribute, this fails if the volume has no qgroup
		if _, err := d.run(ctx, "btrfs", "qgroup", "limit", decimal(quota), path); err != nil {
			return err
		}
	}
	return withQgroupsAt(path, func(q *qgroups) error { return q.distribute(quota) })
}

// checkQuota enables quotas, and refuses one below the space in use: the subvolume could not even delete a file.
func (d *btrfsDriver) checkQuota(ctx context.Context, p Pool, v Volume, quota uint64) error {
	path := v.pathIn(d.root(p))
	// Dirty data are not accounted for, and the initial scan can miss those that are written back while it runs.
	if _, err := d.run(ctx, "btrfs", "filesystem", "sync", path); err != nil {
		return err
	}
	if err := d.enableQuotas(ctx, p); err != nil {
		return err
	}
	used, _, err := qgroupUsage(path, "referenced")
	if err != nil {
		return err
	}
	return checkFits(v, used, quota)
}

// qgroupUsage returns the "referenced" or "exclusive" bytes of a volume with its nested subvolumes, and its limit, or 0 if it
// has none. It fails with errNoQuotas if quotas are disabled.
func qgroupUsage(path, measure string) (used, limit uint64, err error) {
	dir, err := os.Open(path)
	if err != nil {
		return 0, 0, err
	}
	defer dir.Close()
	q, err := qgroupsOf(dir)
	if err != nil {
		return 0, 0, err
	}
	if _, _, used, err = q.measure(measure); err != nil {
		return 0, 0, err
	}
	limit, err = q.quota()
	return used, limit, err
}
