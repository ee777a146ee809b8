package storage

import (
	"context"
	"errors"
	"os"

	"incusd/internal/base/durable"
)

// The qgroup of a subvolume does not cover the subvolumes nested in it. A parent qgroup would, but each snapshot of one of its
// members makes the kernel stop all accounting until it has rescanned the file system. So the subvolumes of a volume are added
// up here, and each is limited to what it has plus what the volume has left. Maintain keeps those limits current.
//
// Such a subvolume has the volume's quota as its limit on exclusive data. That limit never takes effect, and serves as a record.

// nestedWriters is the number of nested subvolumes that may each use all the space that is left. More of them share as much,
// which bounds the excess between two updates.
const nestedWriters = 4

// measure returns the IDs of the volume's subvolumes, the top one first, with their "referenced" or "exclusive" bytes.
func (q *qgroups) measure(attribute string) (ids, sizes []uint64, total uint64, err error) {
	ids = []uint64{q.subvolume}
	for n := 0; n < len(ids); n++ {
		children, searchErr := q.children(ids[n])
		size, err := q.read(ids[n], attribute)
		if err := errors.Join(searchErr, err); err != nil {
			return nil, nil, 0, err
		}
		ids = append(ids, children...)
		sizes = append(sizes, size)
		total += size
	}
	return ids, sizes, total, nil
}

// quota returns the quota of the volume, or 0 if it has none.
func (q *qgroups) quota() (uint64, error) {
	limits, err := q.limits(q.subvolume)
	return max(limits.referenced, limits.exclusive), err
}

// distribute limits the subvolumes of the volume to a common quota, or removes their limits if that is 0.
func (q *qgroups) distribute(quota uint64) error {
	ids, sizes, total, err := q.measure("referenced")
	if err != nil {
		return err
	}
	for n, id := range ids {
		wanted := qgroupLimits{referenced: quota}
		if nested := uint64(len(ids) - 1); nested > 0 && quota > 0 {
			room := quota - min(quota, total)
			if n > 0 && nested > nestedWriters {
				room = room / nested * nestedWriters
			}
			wanted = qgroupLimits{referenced: min(quota, max(1, sizes[n]+room)), exclusive: quota}
		}
		if err := durable.IgnoreMissing(q.setLimits(id, wanted)); err != nil { // it may have been deleted meanwhile
			return err
		}
	}
	return nil
}

// withQgroups calls f with the qgroups of an open subvolume, unless quotas are disabled.
func withQgroups(subvolume *os.File, f func(*qgroups) error) error {
	q, err := qgroupsOf(subvolume)
	if errors.Is(err, errNoQuotas) {
		return nil
	} else if err != nil {
		return err
	}
	return f(q)
}

// withQgroupsAt is withQgroups for a path.
func withQgroupsAt(path string, f func(*qgroups) error) error {
	subvolume, err := os.Open(path)
	if err != nil {
		return err
	}
	defer subvolume.Close()
	return withQgroups(subvolume, f)
}

// dropDistributedLimit removes a limit that distribute has set on a subvolume, or that a snapshot of it has inherited.
func dropDistributedLimit(subvolume *os.File) error {
	return withQgroups(subvolume, func(q *qgroups) error {
		if limits, err := q.limits(q.subvolume); err != nil || limits.exclusive == 0 {
			return err
		}
		return q.setLimits(q.subvolume, qgroupLimits{})
	})
}

// maintainQuotas distributes the quota of each volume of a pool again. It skips the volumes that are locked.
func (m *Manager) maintainQuotas(ctx context.Context, d *btrfsDriver, p Pool) (err error) {
	redistribute := func(q *qgroups) error {
		quota, err := q.quota()
		if err != nil || quota == 0 {
			return err
		}
		return q.distribute(quota)
	}
	for _, dir := range []string{containersDir, customDir} {
		names, listErr := d.ListVolumes(ctx, p, dir)
		err = errors.Join(err, listErr)
		for _, name := range names {
			v, ok := parseDiskName(dir, name)
			if !ok || v.suffix != "" || !isSubvolumeRoot(v.pathIn(d.root(p))) {
				continue
			}
			if unlock, ok := m.volumes.TryLock(volumeLockKey(p, v)); ok {
				err = errors.Join(err, durable.IgnoreMissing(withQgroupsAt(v.pathIn(d.root(p)), redistribute)))
				unlock()
			}
		}
	}
	return err
}

// Maintain distributes the quotas of volumes over their nested subvolumes.
func (d *btrfsDriver) Maintain(ctx context.Context, m *Manager, p Pool) {
	var err error
	_ = m.usePool(ctx, p, func(driver) error { // an unavailable pool has its own warning
		err = m.maintainQuotas(ctx, d, p)
		return nil
	})
	if err != nil && m.upkeep.begin(p) { // which limits the rate of the messages
		m.cfg.Log.Warn("applying quotas to nested subvolumes failed; retrying", "pool", p.Name, "err", err)
		m.upkeep.finish(p, nil, false)
	}
}
