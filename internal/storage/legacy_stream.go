package storage

import (
	"context"
	"io"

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
		return explainFull(archive.Receive(ctx, r, dir), p, v)
	})
}
