package storage

import (
	"context"
	"io"

	"incusd/internal/host/archive"
)

// SendVolume writes a container volume as a stream for ReceiveVolume, which is how earlier releases copy between members. Device
// nodes and sockets are omitted.
//
// release is as for ReadVolume. Where it is not called, a running container can make the stream inconsistent, but cannot
// make it include files from outside the volume.
func (m *Manager) SendVolume(ctx context.Context, p Pool, v Volume, w io.Writer, release func()) error {
	return m.ReadVolume(ctx, p, v, release, func(path string) error { return archive.Send(ctx, path, w) })
}

// ReceiveVolume is like CreateVolume, but takes the content from a stream of SendVolume. A truncated stream leaves no
// volume.
func (m *Manager) ReceiveVolume(ctx context.Context, p Pool, v Volume, r io.Reader) error {
	v.Image = "" // the stream must not populate the image's volume
	return m.CreateVolume(ctx, p, v, func(ctx context.Context, dir string) error {
		return explainFull(archive.Receive(ctx, r, dir), p, v)
	})
}
