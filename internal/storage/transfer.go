package storage

import (
	"context"
	"crypto/rand"
	"io"

	"incusd/api"
	"incusd/internal/archive"
)

// Instant reports whether an instance may run while it is copied: the copy has the files of one moment.
func (m *Manager) Instant(p Pool) bool {
	d, ok := m.drivers[p.Driver]
	return ok && d.instant(p)
}

// SendRoot sends the files of an instance to whoever calls ReceiveRoot, on another pool or another machine. It calls free
// as soon as the instance may be changed without any effect on what is sent. Where the pool is instant, that is after a
// moment; else it is never called. An instance that runs meanwhile may send half of a change, but nothing of this machine.
func (m *Manager) SendRoot(ctx context.Context, p Pool, r Root, to io.Writer, free func()) error {
	if !m.Instant(p) {
		path, err := m.MountRoot(ctx, p, r)
		if err != nil {
			return err
		}
		defer m.trees.RLock(p.Name)()
		return archive.Send(ctx, path, to)
	}
	// The snapshot is one of the images of the pool. So if a crash leaves it, it goes with the images that nobody has.
	name := "copy-" + rand.Text()
	m.sent.Store(name, nil)
	defer m.sent.Delete(name)
	return m.doTree(ctx, p, tree{imagesFolder, name}, func(d trees) (err error) {
		return m.sendSnapshot(ctx, d, p, r, tree{imagesFolder, name}, to, free)
	})
}

func (m *Manager) sendSnapshot(ctx context.Context, d trees, p Pool, r Root, snapshot tree, to io.Writer, free func()) error {
	defer func() {
		if err := d.dropTree(context.WithoutCancel(ctx), p, snapshot); err != nil {
			m.cfg.Log.Warn("a snapshot of an instance is not needed any more, and stays until the next start", "pool", p.Name, "snapshot", snapshot.name, "err", err)
		}
	}()
	take := func() error {
		defer m.trees.RLock(p.Name + "/" + r.tree().String())()
		if err := mustHave(ctx, d, p, r); err != nil {
			return err
		}
		return d.cloneTree(ctx, p, r.tree(), snapshot, 0)
	}
	if err := take(); err != nil {
		return err
	}
	free()
	path, err := d.openTree(ctx, p, snapshot)
	if err != nil {
		return err
	}
	return archive.Send(ctx, path, to)
}

// ReceiveRoot makes the volume of an instance of what SendRoot sends. It makes the same promises as CreateRoot: if the
// stream was cut off, there is no volume.
func (m *Manager) ReceiveRoot(ctx context.Context, p Pool, r Root, from io.Reader) error {
	r.Image = "" // else it would be made of that
	return m.CreateRoot(ctx, p, r, func(ctx context.Context, into string) error {
		err := archive.Receive(ctx, from, into)
		if archive.IsFull(err) {
			return api.Errorf(api.DiskFull, "The files do not fit: %v", err).
				WithHint("free space on the storage pool %s, choose another one, or give the root disk a larger size: -d root,size=SIZE", p.Name)
		}
		return err
	})
}
