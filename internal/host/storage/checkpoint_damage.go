package storage

import (
	"context"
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
		index, ok := m.openLatestIndex(s.Pool, s.Chain)
		if !ok {
			return nil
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

// openLatestIndex skips the indexes that it cannot open. They are a cache, and a round may be saving or deleting one.
func (m *Manager) openLatestIndex(p Pool, chain string) (index *os.File, ok bool) {
	all, _ := m.listIndexes(p, chain)
	for _, c := range slices.Backward(all) {
		if index, err := os.Open(m.indexPath(p, chain, c)); err == nil {
			return index, true
		}
	}
	return nil, false
}
