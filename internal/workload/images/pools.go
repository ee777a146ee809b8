package images

import (
	"context"
	"maps"
	"slices"
	"sync"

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

// inPools caches the contents of Unpacked, since listing the pools may run external tools. Only the Service unpacks
// images, so the pools are listed again only when this member's set of pools changes.
type inPools struct {
	mu     sync.Mutex
	images map[string]bool
}

func (i *inPools) add(fingerprints ...string) {
	i.mu.Lock()
	defer i.mu.Unlock()
	if i.images == nil {
		i.images = map[string]bool{}
	}
	for _, fingerprint := range fingerprints {
		i.images[fingerprint] = true
	}
}

func (i *inPools) list() []string {
	i.mu.Lock()
	defer i.mu.Unlock()
	return slices.Sorted(maps.Keys(i.images))
}

func (i *inPools) has(fingerprint string) bool {
	i.mu.Lock()
	defer i.mu.Unlock()
	return i.images[fingerprint]
}

func (i *inPools) forget(fingerprints ...string) {
	i.mu.Lock()
	defer i.mu.Unlock()
	for _, fingerprint := range fingerprints {
		delete(i.images, fingerprint)
	}
}

// listPools refreshes inPools if the history or this member's pools have changed since the last complete listing.
func (s *Service) listPools(ctx context.Context, view *raftstore.View) error {
	pools := []string{s.historyOf(view)}
	for _, pool := range view.Entities(state.EntityPool) {
		pools = append(pools, pool.ID, pool.Members[s.cfg.Store.ID()].Status)
	}
	if s.cfg.Unpacked == nil || slices.Equal(pools, s.listed) {
		return nil
	}
	// Images of the database stay, since they may be being unpacked.
	s.inPools.forget(slices.DeleteFunc(s.inPools.list(), view.ImageExists)...)
	found, err := s.cfg.Unpacked.Images(ctx)
	s.inPools.add(slices.DeleteFunc(found, func(id string) bool { return !isFingerprint(id) })...)
	if err == nil {
		s.listed = pools
	}
	return err
}

// deleteUnpacked removes an image from all pools. The caller must not hold the image's lock.
func (s *Service) deleteUnpacked(ctx context.Context, fingerprint string) error {
	if !s.inPools.has(fingerprint) {
		return nil
	}
	s.inPools.forget(fingerprint) // first, since it may be unpacked again while it is deleted
	err := s.cfg.Unpacked.DeleteImage(ctx, fingerprint)
	if err != nil {
		s.inPools.add(fingerprint)
	}
	return err
}
