package storage

import (
	"cmp"
	"context"
	"crypto/rand"
)

// temporaryPrefix begins the ID of a temporary volume. On disk these share imagesDir, where every release removes the
// ones that a crash has left. Fingerprints are hexadecimal, so no image has the prefix.
const temporaryPrefix = "copy-"

// withTemporary calls use with an unused name for a volume like v, and then deletes whatever has that name.
func (m *Manager) withTemporary(ctx context.Context, d driver, p Pool, v Volume, use func(temporary Volume) error) error {
	temporary, discard := m.newTemporary(ctx, d, p, v)
	defer discard()
	return use(temporary)
}

// newTemporary returns an unused name for a volume like v, and a function that deletes whatever has that name.
func (m *Manager) newTemporary(ctx context.Context, d driver, p Pool, v Volume) (temporary Volume, discard func()) {
	id := temporaryPrefix + rand.Text()
	m.temporary.Store(id, nil)
	return Volume{Kind: kindTemporary, ID: id, ContentType: v.ContentType, Config: v.Config}, func() {
		m.deleteTemporary(context.WithoutCancel(ctx), d, p, id)
		m.temporary.Delete(id)
	}
}

// A Deferrer takes over the deletion of a temporary volume that its caller need not wait for. It calls purge at most once; the
// next start deletes the volume otherwise.
type Deferrer func(purge func())

// newDeferredTemporary is newTemporary whose deletion goes to later, unless that is nil. That applies only to btrfs, where it
// takes time for each cached file, and is independent of other volumes.
func (m *Manager) newDeferredTemporary(ctx context.Context, d driver, p Pool, v Volume, later Deferrer) (Volume, func()) {
	temporary, discard := m.newTemporary(ctx, d, p, v)
	if !d.Features(p).Subvolumes || later == nil {
		return temporary, discard
	}
	return temporary, func() {
		later(func() {
			defer m.inUse.RLock(p.Name)()
			discard()
		})
	}
}

// withTemporarySnapshot calls use with a temporary snapshot of a volume, which take creates. The volume is locked only
// during take.
func (m *Manager) withTemporarySnapshot(ctx context.Context, d driver, p Pool, v Volume, take, use func(snapshot Volume) error) error {
	return m.withTemporary(ctx, d, p, v, func(snapshot Volume) error {
		err := stage(ctx, d, p, snapshot, func(staging Volume) error {
			defer m.volumes.Lock(volumeLockKey(p, v))()
			if err := requireVolume(ctx, d, p, v); err != nil {
				return err
			}
			return take(staging)
		})
		if err != nil {
			return err
		}
		return use(snapshot)
	})
}

// sweepTemporary deletes the temporary volumes that are not in use. Failures are logged: they only waste space.
func (m *Manager) sweepTemporary(ctx context.Context, d driver, p Pool) {
	ids, err := listIDs(ctx, d, p, kindTemporary)
	if err != nil {
		m.cfg.Log.Warn("listing temporary volumes failed", "pool", p.Name, "err", err)
	}
	for _, id := range ids {
		if _, inUse := m.temporary.Load(id); !inUse {
			m.deleteTemporary(ctx, d, p, id)
		}
	}
}

func (m *Manager) deleteTemporary(ctx context.Context, d driver, p Pool, id string) {
	if err := m.deleteVolume(ctx, d, p, Volume{Kind: kindTemporary, ID: id}); err != nil {
		m.cfg.Log.Warn("deleting a temporary volume failed; retrying at the next start", "pool", p.Name, "volume", id, "err", err)
	}
}

// DiscardVolume is DeleteVolume for a caller that need not wait for the space. On a dir pool, where a deletion takes time for
// each file, the volume only becomes a temporary one. purge deletes that, and must be called also after an error.
func (m *Manager) DiscardVolume(ctx context.Context, p Pool, v Volume) (purge func(), err error) {
	purge = func() {}
	err = m.withVolume(ctx, p, v, func(d driver) error {
		features := d.Features(p)
		if !features.PlainDirectories {
			return nil
		}
		if err := cmp.Or(m.checkUnread(p, v), checkNoMounts(v.pathIn(features.Root))); err != nil {
			return err
		}
		temporary, discard := m.newTemporary(ctx, d, p, v)
		purge = func() {
			defer m.inUse.RLock(p.Name)()
			discard()
		}
		_ = d.RenameVolume(ctx, p, v, temporary) // otherwise DeleteVolume deletes it
		return nil
	})
	if err != nil {
		return purge, err
	}
	return purge, m.DeleteVolume(ctx, p, v) // it also syncs the rename
}
