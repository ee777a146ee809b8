package storage

import (
	"context"
	"io"
)

// A Root is a container volume in the form that package instances uses.
type Root struct {
	ID, Image, Size string
	EnforceSize     bool
}

func (r Root) volume() Volume {
	return Volume{Kind: KindContainer, ID: r.ID, Image: r.Image, Config: map[string]string{"size": r.Size}, EnforceSize: r.EnforceSize}
}

// CreateRoot calls CreateVolume.
func (m *Manager) CreateRoot(ctx context.Context, p Pool, r Root, fill Filler) error {
	return m.CreateVolume(ctx, p, r.volume(), fill)
}

// CopyRoot calls CloneVolume.
func (m *Manager) CopyRoot(ctx context.Context, p Pool, from, to Root) error {
	return m.CloneVolume(ctx, p, from.volume(), to.volume())
}

// Instant calls SupportsSnapshots.
func (m *Manager) Instant(p Pool) bool { return m.SupportsSnapshots(p) }

// SendRoot calls SendVolume.
func (m *Manager) SendRoot(ctx context.Context, p Pool, r Root, w io.Writer, release func()) error {
	return m.SendVolume(ctx, p, r.volume(), w, release)
}

// ReceiveRoot calls ReceiveVolume.
func (m *Manager) ReceiveRoot(ctx context.Context, p Pool, r Root, from io.Reader) error {
	return m.ReceiveVolume(ctx, p, r.volume(), from)
}

// MountRoot calls MountVolume.
func (m *Manager) MountRoot(ctx context.Context, p Pool, r Root) (string, error) {
	return m.MountVolume(ctx, p, r.volume())
}

// ResizeRoot calls ResizeVolume.
func (m *Manager) ResizeRoot(ctx context.Context, p Pool, r Root) error {
	return m.ResizeVolume(ctx, p, r.volume())
}

// DeleteRoot calls DeleteVolume.
func (m *Manager) DeleteRoot(ctx context.Context, p Pool, r Root) error {
	return m.DeleteVolume(ctx, p, r.volume())
}

// RootUsage calls VolumeUsage.
func (m *Manager) RootUsage(ctx context.Context, p Pool, r Root) (used, total int64, err error) {
	return m.VolumeUsage(ctx, p, r.volume())
}
