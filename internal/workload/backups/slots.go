package backups

import (
	"context"
	"sync"
	"time"

	"incusd/internal/base/lock"
	"incusd/internal/base/wait"
)

const (
	// maxShortUpload is how long one backup keeps those of other projects waiting, if a long slot is free.
	maxShortUpload = 30 * time.Second
	// longSlots is the number of backups that may continue beyond maxShortUpload. Each takes the memory of a restic process.
	longSlots = 2
)

// uploadSlots limits the concurrent backups of a member, each from its capture to the end of its upload. A project runs one
// at a time. Each backup begins in the single short slot, which the projects get in the order of their requests. After
// maxShortUpload it moves to a long slot, where it continues beside the next backups.
type uploadSlots struct {
	projects    lock.Mutex
	short, long *lock.Slots
	// releases has the function that frees the slot of each project's running backup.
	releases lock.Map[func()]
}

func newUploadSlots() *uploadSlots {
	return &uploadSlots{short: lock.NewSlots(1), long: lock.NewSlots(longSlots)}
}

// acquire blocks until a backup of a project may run.
func (s *uploadSlots) acquire(ctx context.Context, project string) (release func(), err error) {
	unlockProject, err := s.projects.LockContext(ctx, project)
	if err != nil {
		return nil, err
	}
	freeShort, err := s.short.Take(ctx, project)
	if err != nil {
		unlockProject()
		return nil, err
	}
	running, stop := context.WithCancel(context.WithoutCancel(ctx))
	var occupant sync.WaitGroup
	occupant.Go(func() { s.occupy(running, project, freeShort) })
	s.releases.Set(project, stop)
	return func() {
		s.releases.Delete(project)
		stop()
		occupant.Wait()
		unlockProject()
	}, nil
}

// occupy keeps the short slot, and after maxShortUpload a long one in its place, until ctx ends.
func (s *uploadSlots) occupy(ctx context.Context, project string, freeShort func()) {
	if !wait.Sleep(ctx, maxShortUpload) {
		freeShort()
		return
	}
	freeLong, err := s.long.Take(ctx, project)
	freeShort()
	if err == nil {
		<-ctx.Done()
		freeLong()
	}
}

// releaseEarly lets the running backup of a project continue without a slot, so that it delays no other project.
func (s *uploadSlots) releaseEarly(project string) {
	if release := s.releases.Get(project); release != nil {
		release()
	}
}
