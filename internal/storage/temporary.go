package storage

import (
	"context"
	"crypto/rand"
)

// temporaryPrefix begins the ID of a temporary snapshot. On disk these share imagesDir, where every release removes the
// ones that a crash has left. Fingerprints are hexadecimal, so no image has the prefix.
const temporaryPrefix = "copy-"

// AtomicSnapshots reports whether the pool's volumes are cloned and sent atomically, so that their containers can keep
// running.
func (m *Manager) AtomicSnapshots(p Pool) bool {
	_, ok := m.drivers[p.Driver].(Snapshotter)
	return ok
}

// withTemporarySnapshot calls use with the directory of a temporary snapshot of a volume. d must be a Snapshotter. The volume is
// locked only while the snapshot is taken.
func (m *Manager) withTemporarySnapshot(ctx context.Context, d driver, p Pool, v Volume, use func(dir string) error) error {
	snapshot := Volume{Kind: kindTemporary, ID: temporaryPrefix + rand.Text()}
	m.temporary.Store(snapshot.ID, nil)
	defer m.temporary.Delete(snapshot.ID)
	defer m.deleteTemporary(context.WithoutCancel(ctx), d, p, snapshot.ID)
	err := stage(ctx, d, p, snapshot, func(staging Volume) error {
		defer m.volumes.RLock(volumeLockKey(p, v))()
		if err := requireVolume(ctx, d, p, v); err != nil {
			return err
		}
		return d.(Snapshotter).Snapshot(ctx, p, v, staging)
	})
	if err != nil {
		return err
	}
	dir, err := d.MountVolume(ctx, p, snapshot)
	if err != nil {
		return err
	}
	return use(dir)
}

// sweepTemporary deletes the temporary snapshots that are not in use. Failures are logged: they only waste space.
func (m *Manager) sweepTemporary(ctx context.Context, d driver, p Pool) {
	if !m.AtomicSnapshots(p) {
		return
	}
	ids, err := listIDs(ctx, d, p, kindTemporary)
	if err != nil {
		m.cfg.Log.Warn("listing temporary snapshots failed", "pool", p.Name, "err", err)
	}
	for _, id := range ids {
		if _, inUse := m.temporary.Load(id); !inUse {
			m.deleteTemporary(ctx, d, p, id)
		}
	}
}

func (m *Manager) deleteTemporary(ctx context.Context, d driver, p Pool, id string) {
	if err := m.deleteVolume(ctx, d, p, Volume{Kind: kindTemporary, ID: id}); err != nil {
		m.cfg.Log.Warn("deleting a temporary snapshot failed; retrying at the next start", "pool", p.Name, "snapshot", id, "err", err)
	}
}
