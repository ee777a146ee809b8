package storage

import (
	"context"
	"slices"
	"strings"
)

// AtomicSnapshots reports whether the pool snapshots, clones and sends a volume without reading its files one by one.
// NeedsFreeze tells whether the volume's containers can keep running meanwhile.
func (m *Manager) AtomicSnapshots(p Pool) bool {
	_, ok := m.drivers[p.Driver].(Snapshotter)
	return ok
}

// NeedsFreeze reports whether the writers of a volume must be frozen for a snapshot, copy, export or round of it to be
// crash-consistent. That is so without AtomicSnapshots, and for a btrfs volume with nested subvolumes, which are captured one
// after the other.
func (m *Manager) NeedsFreeze(p Pool, v Volume) bool {
	d, ok := m.drivers[p.Driver].(capturer)
	return !ok || !m.AtomicSnapshots(p) || !d.IsAtomic([]*capture{{pool: p, from: v}})
}

// Snapshots returns the sorted IDs of the complete snapshots in a pool.
func (m *Manager) Snapshots(ctx context.Context, p Pool) (ids []string, err error) {
	err = m.usePool(ctx, p, func(d driver) error {
		ids, err = listSnapshots(ctx, d, p)
		return err
	})
	return ids, err
}

func listSnapshots(ctx context.Context, d VolumeDriver, p Pool) ([]string, error) {
	names, err := d.ListVolumes(ctx, p, snapshotsDir)
	slices.Sort(names)
	return slices.DeleteFunc(names, func(name string) bool {
		v, ok := parseDiskName(snapshotsDir, name)
		return !ok || v.suffix != "" || strings.HasPrefix(name, checkpointPrefix)
	}), err
}
