package images

import (
	"context"
	"slices"

	"incusd/internal/base/collect"
	"incusd/internal/raftstore"
	"incusd/internal/state"
)

// Unpacked has the images that this member's storage pools keep unpacked, so that instances can be cloned from them.
type Unpacked interface {
	// Images lists their fingerprints. It fails if a pool cannot tell.
	Images(ctx context.Context) ([]string, error)
	// DeleteImage removes an image from all pools. It is harmless if no pool has it.
	DeleteImage(ctx context.Context, fingerprint string) error
}

// listPools refreshes inPools if the history or this member's pools have changed since the last complete listing.
func (s *Service) listPools(ctx context.Context, view *raftstore.View) error {
	pools := []string{s.historyOf(view)}
	for _, pool := range view.Entities(state.EntityPool) {
		pools = append(pools, pool.ID, string(pool.Members[s.cfg.Store.ID()].Status))
	}
	if s.cfg.Unpacked == nil || slices.Equal(pools, s.listed) {
		return nil
	}
	// Images of the database stay, since they may be being unpacked.
	for _, fingerprint := range slices.DeleteFunc(s.inPools.IDs(), view.ImageExists) {
		s.inPools.Delete(fingerprint)
	}
	found, err := s.cfg.Unpacked.Images(ctx)
	for _, fingerprint := range collect.Filter(found, state.IsFingerprint) {
		s.inPools.Set(fingerprint, true)
	}
	if err == nil {
		s.listed = pools
	}
	return err
}

// deleteUnpacked removes an image from all pools. The caller must not hold the image's lock.
func (s *Service) deleteUnpacked(ctx context.Context, fingerprint string) error {
	if !s.inPools.Get(fingerprint) {
		return nil
	}
	s.inPools.Delete(fingerprint) // first, since it may be unpacked again while it is deleted
	err := s.cfg.Unpacked.DeleteImage(ctx, fingerprint)
	if err != nil {
		s.inPools.Set(fingerprint, true)
	}
	return err
}
