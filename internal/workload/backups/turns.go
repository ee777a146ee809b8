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
// take turns. A backup that has exceeded maxTurn moves to a long lane, where it continues beside the next ones. The zero value is ready
// for use.
type turns struct {
	projects lock.Mutex
	// leavers has the function that frees the lane of each project's running backup.
	leavers lock.Map[func()]

	once sync.Once
	// short and long have an element for each lane that is in use.
	short, long chan struct{}
}

// acquire blocks until a backup of a project may run.
func (t *turns) acquire(ctx context.Context, project string) (end func(), err error) {
	t.once.Do(func() { t.short, t.long = make(chan struct{}, 1), make(chan struct{}, longLanes) })
	unlockProject, err := t.projects.LockContext(ctx, project)
	if err != nil {
		return nil, err
	}
	if !enter(ctx, t.short) {
		unlockProject()
		return nil, ctx.Err()
	}
	running, stop := context.WithCancel(context.WithoutCancel(ctx))
	var occupant sync.WaitGroup
	occupant.Go(func() { t.occupy(running) })
	t.leavers.Set(project, stop)
	return func() {
		t.leavers.Delete(project)
		stop()
		occupant.Wait()
		unlockProject()
	}, nil
}

// occupy keeps the short lane, and after maxTurn a long one in its place, until ctx ends.
func (t *turns) occupy(ctx context.Context) {
	isLong := wait.Sleep(ctx, maxTurn) && enter(ctx, t.long)
	<-t.short
	if isLong {
		<-ctx.Done()
		<-t.long
	}
}

// leaveLane lets the running backup of a project continue without a lane, so that it delays no other project.
func (t *turns) leaveLane(project string) {
	if leave := t.leavers.Get(project); leave != nil {
		leave()
	}
}

// enter blocks until it has taken one of the lanes. It returns false if ctx has ended before.
func enter(ctx context.Context, lanes chan<- struct{}) bool {
	select {
	case lanes <- struct{}{}:
		return true
	case <-ctx.Done():
		return false
	}
}
