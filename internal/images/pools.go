package images

import (
	"context"
	"errors"
	"maps"
	"slices"
	"sync"

	"incusd/internal/raftstore"
)

// Unpacked has the images that this member's storage pools keep unpacked, so that instances can be cloned from them.
type Unpacked interface {
	// Images lists their fingerprints. It fails if a pool cannot tell.
	Images(ctx context.Context) ([]string, error)
	// DeleteImage removes an image from all pools. It is harmless if no pool has it.
	DeleteImage(ctx context.Context, fingerprint string) error
}

// inPools caches the contents of Unpacked, since listing the pools may run external tools. Only the Service unpacks
// images, so the pools are listed once, after the start.
type inPools struct {
	mu     sync.Mutex
	asked  bool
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

func (i *inPools) list() (fingerprints []string, asked bool) {
	i.mu.Lock()
	defer i.mu.Unlock()
	return slices.Sorted(maps.Keys(i.images)), i.asked
}

func (i *inPools) forget(fingerprint string) {
	i.mu.Lock()
	defer i.mu.Unlock()
	delete(i.images, fingerprint)
}

func (i *inPools) setAsked() {
	i.mu.Lock()
	defer i.mu.Unlock()
	i.asked = true
}

// clearPools deletes the unpacked images that no project has. view may be stale: a linearizable read precedes any
// deletion.
func (s *Service) clearPools(ctx context.Context, view *raftstore.View) error {
	if s.cfg.Unpacked == nil || view == nil {
		return nil
	}
	var problems error
	if _, asked := s.inPools.list(); !asked {
		found, err := s.cfg.Unpacked.Images(ctx)
		s.inPools.add(found...)
		if problems = err; err == nil {
			s.inPools.setAsked()
		}
	}
	all, _ := s.inPools.list()
	for _, fingerprint := range all {
		if !view.ImageExists(fingerprint) {
			problems = errors.Join(problems, s.clearPoolsOf(ctx, fingerprint))
		}
	}
	return problems
}

func (s *Service) clearPoolsOf(ctx context.Context, fingerprint string) error {
	view, err := s.cfg.Store.Read(ctx)
	if err != nil || view.ImageExists(fingerprint) {
		return err
	}
	s.inPools.forget(fingerprint) // first, since it may be unpacked again while it is deleted
	err = s.cfg.Unpacked.DeleteImage(ctx, fingerprint)
	if err != nil {
		s.inPools.add(fingerprint)
	}
	return err
}
