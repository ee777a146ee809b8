package images

import (
	"context"
	"slices"
	"sync"
	"time"

	"incusd/internal/raftstore"
	"incusd/internal/state"
)

// retryInterval is the delay after a failed round, such as one without a quorum.
const retryInterval = 10 * time.Second

// Run reconciles this member's files with the cluster state until ctx ends: it deletes files that no project needs,
// also from storage pools, and reports which images this member has. It also replicates images from other members.
func (s *Service) Run(ctx context.Context) {
	if err := s.sweepIncoming(); err != nil {
		s.cfg.Log.Warn("cannot remove interrupted uploads", "err", err)
	}
	var copying sync.WaitGroup
	copying.Go(func() { s.upkeep(ctx) })
	copying.Go(func() { s.keepUpdated(ctx) })
	defer copying.Wait()
	for {
		view := s.cfg.Store.Local()
		var changed <-chan struct{}
		var retry <-chan time.Time
		if view != nil {
			changed = view.WatchEntities()
		}
		if err := s.reconcile(ctx, view); err != nil {
			s.cfg.Log.Debug("image reconciliation failed", "err", err)
		}
		left := s.clearPools(ctx, view)
		if left != nil {
			s.cfg.Log.Debug("delete unpacked images that are not needed any more", "err", left)
		}
		if view == nil || left != nil || !s.settled(view) {
			retry = time.After(retryInterval)
		}
		select {
		case <-changed:
		case <-s.changed:
		case <-retry:
		case <-ctx.Done():
			return
		}
	}
}

// A difference is what the cluster's state says of this member's images, compared with its disk.
type difference struct {
	// unreferenced are on disk, but in no project. has and lacks are to be reported.
	unreferenced, has, lacks []string
}

func (d difference) isEmpty() bool { return len(d.unreferenced)+len(d.has)+len(d.lacks) == 0 }

// compare is a pure function of the view, the member and what is on its disk.
func compare(view *raftstore.View, member string, present []string) difference {
	var d difference
	noted := view.ImagesOn(member)
	for _, fingerprint := range present {
		switch {
		case !view.ImageExists(fingerprint):
			d.unreferenced = append(d.unreferenced, fingerprint)
		case !slices.Contains(noted, fingerprint):
			d.has = append(d.has, fingerprint)
		}
	}
	for _, fingerprint := range noted {
		if !slices.Contains(present, fingerprint) {
			d.lacks = append(d.lacks, fingerprint)
		}
	}
	return d
}

func (s *Service) settled(view *raftstore.View) bool {
	present, err := s.present()
	return err == nil && compare(view, s.cfg.Store.ID(), present).isEmpty()
}

// reconcile performs one round. It starts from the local replica, which is cheap to read, and does a linearizable read
// only if there is work: files must not be deleted because the replica is stale.
func (s *Service) reconcile(ctx context.Context, view *raftstore.View) error {
	if view == nil || s.settled(view) {
		return nil
	}
	view, err := s.cfg.Store.Read(ctx)
	if err != nil {
		return err
	}
	present, err := s.present()
	if err != nil {
		return err
	}
	d := compare(view, s.cfg.Store.ID(), present)
	for _, fingerprint := range d.unreferenced {
		if err := s.removeUnreferenced(ctx, fingerprint); err != nil {
			return err
		}
	}
	if len(d.has)+len(d.lacks) == 0 {
		return nil
	}
	return s.propose(ctx, state.KindImageFiles, state.ImageFiles{MemberID: s.cfg.Store.ID(), Has: d.has, Lacks: d.lacks}, nil)
}

// removeUnreferenced deletes the files of an image, unless a project has added it meanwhile. It holds the image's lock,
// which excludes such an addition.
func (s *Service) removeUnreferenced(ctx context.Context, fingerprint string) error {
	defer s.locks.Lock(fingerprint)()
	view, err := s.cfg.Store.Read(ctx)
	if err != nil || view.ImageExists(fingerprint) || s.pinned.has(fingerprint) {
		return err
	}
	s.cfg.Log.Info("delete the files of an image that is not needed any more", "fingerprint", fingerprint)
	return s.remove(fingerprint)
}

// pinDuration is how long the files of an image are kept after it was resolved for an instance, even if it is deleted
// or replaced meanwhile.
const pinDuration = 5 * time.Minute

// pinned holds the images that were recently resolved for instances.
type pinned struct {
	mu sync.Mutex
	at map[string]time.Time
}

func (s *pinned) add(fingerprint string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.at == nil {
		s.at = map[string]time.Time{}
	}
	s.at[fingerprint] = time.Now()
}

// remove unpins an image that the instance has received.
func (s *pinned) remove(fingerprint string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.at, fingerprint)
}

func (s *pinned) has(fingerprint string) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	at, ok := s.at[fingerprint]
	if ok && time.Since(at) >= pinDuration {
		delete(s.at, fingerprint)
		ok = false
	}
	return ok
}
