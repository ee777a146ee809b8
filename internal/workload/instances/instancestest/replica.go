package instancestest

import (
	"context"
	"errors"
	"hash/crc32"
	"maps"
	"slices"

	"incusd/api"
	"incusd/internal/host/storage"
)

// ActivateCheckpoint creates a volume with the Content that the latest round of a chain has received. It calls the hook of
// FailOn with "activate".
func (m *Host) ActivateCheckpoint(_ context.Context, _ storage.Pool, chain string, _ uint64, v storage.Volume) error {
	if err := m.runHook("activate", v.ID); err != nil {
		return err
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.chains[chain] == 0 {
		return api.Errorf(api.NotFound, "The storage pool lacks the transfer %s", chain)
	}
	m.contents[v.ID] = m.contents[chain]
	if v.Kind != storage.KindCustom {
		m.roots[v.ID] = v
	}
	return nil
}

// HasVolume reports whether a root volume or snapshot exists. The Host has no custom volumes.
func (m *Host) HasVolume(_ context.Context, _ storage.Pool, v storage.Volume) (bool, error) {
	return slices.Contains(m.Roots(), v.ID), nil
}

// UpdateVolume gives a root volume another ID.
func (m *Host) UpdateVolume(_ context.Context, _ storage.Pool, before, next storage.Volume) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	delete(m.roots, before.ID)
	m.roots[next.ID], m.contents[next.ID] = next, m.contents[before.ID]
	return nil
}

// Volumes lists the volumes and snapshots of all pools.
func (m *Host) Volumes(context.Context, storage.Pool) ([]storage.Volume, error) {
	if m.OnList != nil {
		m.OnList()
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	return slices.Collect(maps.Values(m.roots)), m.poolErr
}

// SeedChain does nothing: the Host's transfers have no base.
func (m *Host) SeedChain(context.Context, storage.Pool, string, storage.Volume, bool) error {
	return nil
}

// CheckSpace calls the hook of FailOn with "space" and the name of the pool.
func (m *Host) CheckSpace(_ context.Context, p storage.Pool) error {
	if err := m.runHook("space", p.Name); errors.Is(err, api.DiskFull) {
		return err
	}
	return nil
}

// ReadChain finds no checkpoint, so no replica is ever kept. Tests of that use real pools.
func (m *Host) ReadChain(context.Context, storage.Pool, string) (storage.Chain, error) {
	return storage.Chain{}, nil
}

// MarkRound does nothing.
func (m *Host) MarkRound(context.Context, storage.Pool, string, uint64) error { return nil }

// ForgetRound does nothing.
func (m *Host) ForgetRound(storage.Pool, string) error { return nil }

// IsRolledBack finds no rollback.
func (m *Host) IsRolledBack(context.Context, storage.Pool, string) (bool, error) { return false, nil }

// Stamp returns a checksum of a volume's Content.
func (m *Host) Stamp(_ context.Context, _ storage.Pool, v storage.Volume) (uint64, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	return uint64(crc32.ChecksumIEEE([]byte(m.contents[v.ID]))), nil
}

// CheckIntact finds no damage.
func (m *Host) CheckIntact(context.Context, storage.Source) error { return nil }

// Digest is Stamp.
func (m *Host) Digest(ctx context.Context, p storage.Pool, v storage.Volume) (uint64, error) {
	return m.Stamp(ctx, p, v)
}
