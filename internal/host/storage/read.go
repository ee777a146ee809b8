package storage

import (
	"context"
	"sync"

	"incusd/internal/base/collect"
)

// ReadVolume calls read with the directory of a volume or snapshot or, if that is a block volume, with its device or image
// file. read must not modify it, and must not follow symbolic links in it. ReadVolume fails with api.NotFound if v is
// missing.
//
// If v is a snapshot, or the pool has AtomicSnapshots, the content does not change during read, and release is called
// before it, unless it is nil. Otherwise read sees the volume itself, and release is never called.
func (m *Manager) ReadVolume(ctx context.Context, p Pool, v Volume, release func(), read func(path string) error) error {
	if err := v.validate(); err != nil {
		return err
	}
	if release == nil {
		release = func() {}
	}
	return m.usePool(ctx, p, func(d driver) error {
		if s, atomic := d.(Snapshotter); atomic && v.Kind != KindSnapshot {
			take := func(staging Volume) error { return s.Snapshot(ctx, p, v, staging) }
			return m.withTemporarySnapshot(ctx, d, p, v, take, func(snapshot Volume) error {
				path, err := contentPath(ctx, d, p, snapshot)
				if err != nil {
					return err
				}
				release()
				return read(path)
			})
		}
		defer m.pin(ctx, d, p, v)()
		path, err := m.openContent(ctx, d, p, v)
		if err != nil {
			return err
		}
		if v.Kind == KindSnapshot {
			release()
		}
		return read(path)
	})
}

// openContent is contentPath for a volume that is neither locked nor known to exist. It holds the lock only briefly, so a
// slow reader delays no other operation.
func (m *Manager) openContent(ctx context.Context, d driver, p Pool, v Volume) (string, error) {
	defer m.volumes.Lock(volumeLockKey(p, v))()
	if err := requireVolume(ctx, d, p, v); err != nil {
		return "", err
	}
	return contentPath(ctx, d, p, v)
}

// contentPath returns the directory of a file system volume, which it mounts, or the BlockPath of a block volume.
func contentPath(ctx context.Context, d VolumeDriver, p Pool, v Volume) (string, error) {
	if v.isBlock() {
		return d.BlockPath(ctx, p, v)
	}
	return d.MountVolume(ctx, p, v)
}

// pin keeps a snapshot from being deleted or unmounted until unpin is called. It does nothing for the other kinds.
func (m *Manager) pin(ctx context.Context, d driver, p Pool, v Volume) (unpin func()) {
	if v.Kind != KindSnapshot {
		return func() {}
	}
	m.readers.add(volumeLockKey(p, v), 1)
	return func() {
		m.readers.add(volumeLockKey(p, v), -1)
		m.unmountIdle(ctx, d, p, v)
	}
}

// unmountIdle unmounts a snapshot unless another call uses it, which then does so. Every mount slows the start of every
// container, and a pool can have thousands of snapshots.
func (m *Manager) unmountIdle(ctx context.Context, d driver, p Pool, v Volume) {
	if v.Kind != KindSnapshot {
		return
	}
	unlock, ok := m.volumes.TryLock(volumeLockKey(p, v))
	if !ok {
		return
	}
	defer unlock()
	if m.readers.has(volumeLockKey(p, v)) || m.background.has(volumeLockKey(p, v)) {
		return
	}
	if err := d.UnmountVolume(context.WithoutCancel(ctx), p, v); err != nil {
		m.cfg.Log.Warn("unmounting a snapshot failed", "pool", p.Name, "snapshot", v.ID, "err", err)
	}
}

// A counter counts by key. It is safe for concurrent use.
type counter struct {
	mu     sync.Mutex
	counts map[string]int
}

func (c *counter) add(key string, n int) {
	c.mu.Lock()
	defer c.mu.Unlock()
	collect.Put(&c.counts, key, c.counts[key]+n)
	if c.counts[key] == 0 {
		delete(c.counts, key)
	}
}

func (c *counter) has(key string) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.counts[key] > 0
}
