package storage

import (
	"context"
	"os"

	"incusd/internal/durable"
	"incusd/internal/durable/reserve"
)

// Guard returns the guard for writing bulk data to a pool, which the caller must close. ctx must last as long as the guard.
func (m *Manager) Guard(ctx context.Context, p Pool) *reserve.Guard {
	if m.reserve == nil {
		return nil
	}
	var to reserve.Destination
	root := "" // of a pool that is one file system
	switch d := m.drivers[p.Driver].(type) {
	case *dirDriver:
		root, to.Dir = d.root(p), d.root(p)
	case *btrfsDriver:
		root = d.root(p)
		if d.isSubvolume(p) {
			to.Dir = root
		}
	}
	if p.Driver != "dir" && m.host.isLoop(p) {
		to.LoopFile = m.host.loopFile(p)
	}
	to.Flush = func(target string) error {
		if d, ok := m.drivers[p.Driver].(*zfsDriver); ok {
			return flushZpool(ctx, d, p, target)
		}
		if root != "" {
			return durable.SyncFS(root)
		}
		return flushVolume(target)
	}
	return m.reserve.Guard(to)
}

// flushZpool commits what has been written to a zpool; syncfs would only write it to the intent log. If target is a zvol, ZFS
// has not yet seen the data in its page cache.
func flushZpool(ctx context.Context, d *zfsDriver, p Pool, target string) error {
	if info, err := os.Stat(target); err == nil && !info.IsDir() {
		if err := durable.Sync(target); err != nil {
			return err
		}
	}
	_, err := d.run(ctx, "zpool", "sync", d.zpool(p))
	return err
}

// flushVolume flushes a mounted volume or a block device, unless path is "".
func flushVolume(path string) error {
	if path == "" {
		return nil
	}
	if info, err := os.Stat(path); err == nil && info.IsDir() {
		return durable.SyncFS(path)
	}
	return durable.Sync(path)
}

// guarded calls write with a context that has a guard for the pool. Even a write without data, such as a clone, is refused
// if the pool could not commit it.
func (m *Manager) guarded(ctx context.Context, p Pool, write func(ctx context.Context) error) error {
	guard := m.Guard(ctx, p)
	defer guard.Close()
	if err := guard.Check(0); err != nil {
		return err
	}
	return write(reserve.NewContext(ctx, guard))
}

// createGuarded is create for a build that gets a guard in its context.
func (m *Manager) createGuarded(ctx context.Context, d driver, p Pool, v Volume, build func(context.Context, Volume) error) error {
	return m.create(ctx, d, p, v, func(staging Volume) error {
		return m.guarded(ctx, p, func(ctx context.Context) error { return build(ctx, staging) })
	})
}
