package instancestest

import (
	"context"
	"errors"
	"maps"
	"slices"

	"incusd/internal/host/storage"
)

// ReadVolume calls read with the directory of a volume.
func (m *Host) ReadVolume(ctx context.Context, p storage.Pool, v storage.Volume, _ func(), read func(path string) error) error {
	dir, err := m.MountVolume(ctx, p, v)
	if err != nil {
		return err
	}
	return read(dir)
}

// SetContent stands for writing to a volume. A clone inherits the content.
func (m *Host) SetContent(id, content string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.contents[id] = content
}

// Content returns what SetContent has written to a volume or to its origin.
func (m *Host) Content(id string) string {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.contents[id]
}

// Snapshots lists the IDs of the existing snapshots.
func (m *Host) Snapshots(context.Context, storage.Pool) ([]string, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	return slices.DeleteFunc(slices.Sorted(maps.Keys(m.roots)), func(id string) bool { return m.roots[id].Kind != storage.KindSnapshot }), m.poolErr
}

// Lose removes a volume or snapshot behind the daemon's back.
func (m *Host) Lose(id string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	delete(m.roots, id)
}

// RestoreVolume fails: the content of custom volumes needs a real pool.
func (m *Host) RestoreVolume(context.Context, storage.Pool, storage.Volume, string) error {
	return errors.New("this host cannot restore volumes")
}
