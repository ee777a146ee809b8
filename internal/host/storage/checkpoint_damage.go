package storage

import (
	"context"
	"errors"
	"io/fs"
	"os"
	"slices"

	"incusd/api"
	"incusd/internal/host/storage/compare"
	"incusd/internal/host/storage/delta"
)

// CheckIntact fails with api.CopyDiffers if the disk has damaged files of a volume since they were sent in its chain, so that the
// receiver has their only intact version. The volume may be in use. The evidence is the index of the latest checkpoint, which
// a pool with checksums does not need.
func (m *Manager) CheckIntact(ctx context.Context, s Source) error {
	return m.usePool(ctx, s.Pool, func(d driver) error {
		if _, hasChecksums := d.(DeltaStreamer); hasChecksums || s.Volume.isBlock() {
			return nil
		}
		index, err := m.openLatestIndex(s.Pool, s.Chain)
		if err != nil || index == nil {
			return err
		}
		defer index.Close()
		dir, err := m.openContent(ctx, d, s.Pool, s.Volume)
		if err != nil {
			return err
		}
		damaged, err := delta.FindDamage(ctx, dir, index, compare.MaxDifferences)
		if err != nil || len(damaged) == 0 {
			return explainReading(s.Name, err)
		}
		return api.Errorf(api.CopyDiffers, "Files of %s differ from the replica, although no program has changed them: %q", s.Name, damaged)
	})
}

// openLatestIndex returns nil if a chain has no index.
func (m *Manager) openLatestIndex(p Pool, chain string) (*os.File, error) {
	all, err := m.listIndexes(p, chain)
	if err != nil {
		return nil, err
	}
	for _, c := range slices.Backward(all) {
		index, err := os.Open(m.indexPath(p, chain, c))
		if !errors.Is(err, fs.ErrNotExist) { // a round may be saving or deleting it
			return index, err
		}
	}
	return nil, nil
}
