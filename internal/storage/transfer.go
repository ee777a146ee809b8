package storage

import (
	"cmp"
	"context"
	"io"

	"incusd/api"
	"incusd/internal/archive"
)

// SendVolume writes the files of a volume as a stream for ReceiveVolume, which may use another pool, driver or host.
//
// If the pool has AtomicSnapshots, it sends a temporary snapshot and calls release as soon as changes to the volume no
// longer affect the stream. Otherwise it never calls release. A running container can then make the stream inconsistent,
// but cannot make it include files from outside the volume.
func (m *Manager) SendVolume(ctx context.Context, p Pool, v Volume, w io.Writer, release func()) error {
	if err := cmp.Or(v.validate(), requireFilesystem(v)); err != nil {
		return err
	}
	return m.usePool(ctx, p, func(d driver) error {
		if m.AtomicSnapshots(p) {
			return m.withTemporarySnapshot(ctx, d, p, v, func(dir string) error {
				release()
				return archive.Send(ctx, dir, w)
			})
		}
		mount := func() (string, error) { // a slow receiver must not keep the volume locked
			defer m.volumes.Lock(volumeLockKey(p, v))()
			return mountExisting(ctx, d, p, v)
		}
		dir, err := mount()
		if err != nil {
			return err
		}
		return archive.Send(ctx, dir, w)
	})
}

// ReceiveVolume is like CreateVolume, but takes the files from a stream of SendVolume. A truncated stream leaves no
// volume.
func (m *Manager) ReceiveVolume(ctx context.Context, p Pool, v Volume, r io.Reader) error {
	v.Image = "" // the stream must not populate the image's volume
	return m.CreateVolume(ctx, p, v, func(ctx context.Context, dir string) error {
		err := archive.Receive(ctx, r, dir)
		if !archive.IsFull(err) {
			return err
		}
		enlarge := "give the root disk a larger size: -d root,size=SIZE"
		if v.Kind == KindCustom {
			enlarge = "give the volume a larger size"
		}
		return api.Errorf(api.DiskFull, "The files do not fit: %v", err).WithHint("free space on the storage pool %s, choose another one, or %s", p.Name, enlarge)
	})
}
