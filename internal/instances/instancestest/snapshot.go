package instancestest

import (
	"context"
	"maps"
	"slices"

	"incusd/internal/storage"
)

// Snapshots lists the IDs of the existing snapshots.
func (m *Host) Snapshots(context.Context, storage.Pool) ([]string, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	return slices.DeleteFunc(slices.Sorted(maps.Keys(m.roots)), func(id string) bool { return m.roots[id].Kind != storage.KindSnapshot }), m.poolErr
}
