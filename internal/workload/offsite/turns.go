package offsite

import (
	"context"
	"sync"
	"time"

	"incusd/internal/lock"
	"incusd/internal/wait"
)

// maxTurn is how long one backup keeps those of other projects waiting.
const maxTurn = time.Hour

// turns orders the backups of a member, each from its capture to the end of its upload. They run one at a time, and the projects
// take turns. One backup that has exceeded maxTurn continues beside the others: a huge sparse file can take restic days to read.
type turns struct {
	projects lock.Mutex
	// lanes has the keys shortLane and longLane.
	lanes lock.Mutex
}

const (
	shortLane = "short"
	longLane  = "long"
)

// acquire blocks until a backup of a project may run.
func (t *turns) acquire(ctx context.Context, project string) (end func(), err error) {
	unlockProject, err := t.projects.LockContext(ctx, project)
	if err != nil {
		return nil, err
	}
	unlockShort, err := t.lanes.LockContext(ctx, shortLane)
	if err != nil {
		unlockProject()
		return nil, err
	}
	unlockShort = sync.OnceFunc(unlockShort)
	running, stop := context.WithCancel(context.WithoutCancel(ctx))
	var changer sync.WaitGroup
	changer.Go(func() {
		if !wait.Sleep(running, maxTurn) {
			return
		}
		if unlockLong, err := t.lanes.LockContext(running, longLane); err == nil {
			unlockShort()
			<-running.Done()
			unlockLong()
		}
	})
	return func() {
		stop()
		changer.Wait()
		unlockShort()
		unlockProject()
	}, nil
}
