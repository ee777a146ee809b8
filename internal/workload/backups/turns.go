package backups

import (
	"context"
	"sync"
	"time"

	"incusd/internal/lock"
	"incusd/internal/wait"
)

const (
	// maxTurn is how long one backup keeps those of other projects waiting, if a long lane is free.
	maxTurn = 30 * time.Second
	// longLanes is the number of backups that may continue after their turn. Each takes the memory of a restic process.
	longLanes = 2
)

// turns orders the backups of a member, each from its capture to the end of its upload. A project runs one at a time, and the projects
// take turns. A backup that has exceeded maxTurn moves to a long lane, where it continues beside the next ones.
type turns struct {
	projects lock.Mutex
	// leavers has the function that frees the lane of each project's running backup.
	leavers lock.Map[func()]

	short, long *lock.Slots
}

func newTurns() *turns { return &turns{short: lock.NewSlots(1), long: lock.NewSlots(longLanes)} }

// acquire blocks until a backup of a project may run.
func (t *turns) acquire(ctx context.Context, project string) (end func(), err error) {
	unlockProject, err := t.projects.LockContext(ctx, project)
	if err != nil {
		return nil, err
	}
	freeShort, err := t.short.Take(ctx, project)
	if err != nil {
		unlockProject()
		return nil, err
	}
	running, stop := context.WithCancel(context.WithoutCancel(ctx))
	var occupant sync.WaitGroup
	occupant.Go(func() { t.occupy(running, project, freeShort) })
	t.leavers.Set(project, stop)
	return func() {
		t.leavers.Delete(project)
		stop()
		occupant.Wait()
		unlockProject()
	}, nil
}

// occupy keeps the short lane, and after maxTurn a long one in its place, until ctx ends.
func (t *turns) occupy(ctx context.Context, project string, freeShort func()) {
	if !wait.Sleep(ctx, maxTurn) {
		freeShort()
		return
	}
	freeLong, err := t.long.Take(ctx, project)
	freeShort()
	if err == nil {
		<-ctx.Done()
		freeLong()
	}
}

// leaveLane lets the running backup of a project continue without a lane, so that it delays no other project.
func (t *turns) leaveLane(project string) {
	if leave := t.leavers.Get(project); leave != nil {
		leave()
	}
}
