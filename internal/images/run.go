package images

import (
	"context"
	"slices"
	"sync"
	"time"

	"incusd/internal/raftstore"
	"incusd/internal/state"
)

// retryTime is the pause after a round that has failed, such as one without a quorum.
const retryTime = 10 * time.Second

// Run keeps the files of this member and the cluster's state together until ctx ends: it deletes files that no project
// needs, also from storage pools, and reports which images this member has. It also copies images from other members.
func (s *Service) Run(ctx context.Context) {
	if err := s.sweepIncoming(); err != nil {
		s.cfg.Log.Warn("remove images that were cut off", "err", err)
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
		if err := s.settle(ctx, view); err != nil {
			s.cfg.Log.Debug("bring images in order", "err", err)
		}
		left := s.clearPools(ctx, view)
		if left != nil {
			s.cfg.Log.Debug("delete unpacked images that are not needed any more", "err", left)
		}
		if view == nil || left != nil || !s.settled(view) {
			retry = time.After(retryTime)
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
	// superfluous are on the disk, and no project has them. has and lacks are to be reported.
	superfluous, has, lacks []string
}

func (d difference) isEmpty() bool { return len(d.superfluous)+len(d.has)+len(d.lacks) == 0 }

// compare is a pure function of the view, the member and what is on its disk.
func compare(view *raftstore.View, member string, present []string) difference {
	var d difference
	noted := view.ImagesOn(member)
	for _, fingerprint := range present {
		switch {
		case !view.ImageExists(fingerprint):
			d.superfluous = append(d.superfluous, fingerprint)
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

// settle does one round. It begins with this member's own tables, which cost nothing to read. Only if there is something
// to do it asks for the newest state: files must not be deleted because this member is behind.
func (s *Service) settle(ctx context.Context, view *raftstore.View) error {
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
	for _, fingerprint := range d.superfluous {
		if err := s.removeSuperfluous(ctx, fingerprint); err != nil {
			return err
		}
	}
	if len(d.has)+len(d.lacks) == 0 {
		return nil
	}
	return s.propose(ctx, state.KindImageFiles, state.ImageFiles{MemberID: s.cfg.Store.ID(), Has: d.has, Lacks: d.lacks}, nil)
}

// removeSuperfluous deletes the files of an image, unless a project has got the image meanwhile. Nobody can add the image
// while it has the image's turn.
func (s *Service) removeSuperfluous(ctx context.Context, fingerprint string) error {
	defer s.locks.Lock(fingerprint)()
	view, err := s.cfg.Store.Read(ctx)
	if err != nil || view.ImageExists(fingerprint) || s.spared.has(fingerprint) {
		return err
	}
	s.cfg.Log.Info("delete the files of an image that is not needed any more", "fingerprint", fingerprint)
	return s.remove(fingerprint)
}

// spareTime is how long the files of an image stay after it was chosen for an instance, even if it is deleted or replaced by a
// newer build in the meantime.
const spareTime = 5 * time.Minute

// spared has the images that were chosen for instances a short while ago.
type spared struct {
	mu sync.Mutex
	at map[string]time.Time
}

func (s *spared) add(fingerprint string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.at == nil {
		s.at = map[string]time.Time{}
	}
	s.at[fingerprint] = time.Now()
}

// remove is for an image that the instance has got.
func (s *spared) remove(fingerprint string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.at, fingerprint)
}

func (s *spared) has(fingerprint string) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	at, ok := s.at[fingerprint]
	if ok && time.Since(at) >= spareTime {
		delete(s.at, fingerprint)
		ok = false
	}
	return ok
}
