package storage

import (
	"context"
	"errors"
	"io"

	"incusd/api"
	"incusd/internal/archive"
)

// SendVolume writes a volume or snapshot as a stream for ReceiveVolume, which may use another pool, driver or host. Nested
// btrfs subvolumes arrive as directories, and device nodes and sockets are omitted.
//
// release is as for ReadVolume. Where it is not called, a running container can make the stream inconsistent, but cannot
// make it include files from outside the volume.
func (m *Manager) SendVolume(ctx context.Context, p Pool, v Volume, w io.Writer, release func()) error {
	return m.ReadVolume(ctx, p, v, release, func(path string) error {
		if v.isBlock() {
			return sendBlocks(ctx, path, w)
		}
		return archive.Send(ctx, path, w)
	})
}

// ReceiveVolume is like CreateVolume, but takes the content from a stream of SendVolume. A truncated stream leaves no
// volume.
func (m *Manager) ReceiveVolume(ctx context.Context, p Pool, v Volume, r io.Reader) error {
	if v.isBlock() {
		size, image, err := receiveBlocks(r)
		if err != nil {
			return err
		}
		return m.CreateBlockVolume(ctx, p, v, size, image)
	}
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

// CopyVolume is CloneVolume between any two pools of this host. release is as for ReadVolume, but is not called for a copy
// within one pool.
func (m *Manager) CopyVolume(ctx context.Context, fromPool Pool, from Volume, toPool Pool, to Volume, release func()) error {
	if fromPool.SameMarker(toPool) {
		return m.CloneVolume(ctx, toPool, from, to)
	}
	if err := requireSameContent(from, to); err != nil {
		return err
	}
	r, w := io.Pipe()
	sent := make(chan error, 1)
	go func() {
		err := m.SendVolume(ctx, fromPool, from, w, release)
		w.CloseWithError(err)
		sent <- err
	}()
	err := m.ReceiveVolume(ctx, toPool, to, r)
	r.Close()
	if sendErr := <-sent; err != nil && sendErr != nil && !errors.Is(sendErr, io.ErrClosedPipe) {
		return sendErr // the cause of the receiver's error
	}
	return err
}
