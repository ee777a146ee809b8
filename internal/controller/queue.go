package controller

import (
	"context"
	"log/slog"
	"sync"
	"time"

	"incusd/internal/base/collect"
)

// A Job identifies background work, such as the cleanup of one instance. Both fields appear in the log.
type Job struct{ Kind, ID string }

// A Work is one run of a Job. It returns when the job is due again, also after a failure; the zero time means at once.
type Work func(ctx context.Context) (next time.Time, err error)

// A Queue runs the jobs that a Loop derives from the state, so that a slow job delays neither the loop nor other jobs.
// A job never runs twice at the same time.
//
// Each pass calls Want for all jobs that the state calls for, and then Prune. Only a pass starts a job, so a job that is
// no longer wanted is not retried. A running job is never canceled before its context ends.
type Queue struct {
	log     *slog.Logger
	failure string
	wake    Signal
	running sync.WaitGroup

	mu   sync.Mutex
	jobs map[Job]*jobState
}

type jobState struct {
	running bool
	// wanted says that Want was called since the last Prune.
	wanted bool
	// due is the earliest time of the next run, unless the version changes or expedited is set.
	due       time.Time
	version   any
	expedited bool
	// firstTry is when the first run since the last success has begun.
	firstTry  time.Time
	lastError LastError
}

// NewQueue returns a Queue that notifies wake, the Signal of its Loop, at the end of each run. It logs each new error of
// a job as a warning with the message failure.
func NewQueue(log *slog.Logger, failure string, wake Signal) *Queue {
	return &Queue{log: log, failure: failure, wake: wake, jobs: map[Job]*jobState{}}
}

// Want starts a job unless it is running or not due yet. In the latter case it repeats the loop when the job is due. A job
// is due at once if version, which must be comparable, differs from that of its last run. Want does not block.
func (q *Queue) Want(ctx context.Context, pass *Pass, job Job, version any, work Work) {
	q.mu.Lock()
	defer q.mu.Unlock()
	j := collect.Entry(&q.jobs, job)
	j.wanted = true
	if j.running {
		return
	}
	if !j.expedited && j.version == version && !pass.IsDue(j.due) {
		return
	}
	j.running = true
	j.expedited = false
	j.version = version
	if j.firstTry.IsZero() {
		j.firstTry = time.Now()
	}
	q.running.Go(func() { q.run(ctx, job, j, work) })
}

func (q *Queue) run(ctx context.Context, job Job, j *jobState, work Work) {
	next, err := work(ctx)
	defer q.wake.Notify()
	q.mu.Lock()
	defer q.mu.Unlock()
	j.running = false
	j.due = next
	if err == nil {
		j.firstTry = time.Time{}
	}
	if j.lastError.IsNew(err) && ctx.Err() == nil {
		q.log.Warn(q.failure, "job", job.Kind, "id", job.ID, "err", err)
	}
}

// Expedite makes a job due at the next Want. If the job is running, it runs once more afterwards.
func (q *Queue) Expedite(job Job) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if j := q.jobs[job]; j != nil {
		j.expedited = true
	}
}

// TryingFor returns for how long a job has been running and retrying without a success.
func (q *Queue) TryingFor(job Job) time.Duration {
	q.mu.Lock()
	defer q.mu.Unlock()
	if j := q.jobs[job]; j != nil && !j.firstTry.IsZero() {
		return time.Since(j.firstTry)
	}
	return 0
}

// Prune forgets the jobs that are not running and have not been wanted since the last Prune. It returns how many are left.
func (q *Queue) Prune() int {
	q.mu.Lock()
	defer q.mu.Unlock()
	for job, j := range q.jobs {
		if !j.wanted && !j.running {
			delete(q.jobs, job)
		}
		j.wanted = false
	}
	return len(q.jobs)
}

// Wait blocks until no job is running. Call it after the Loop has ended.
func (q *Queue) Wait() { q.running.Wait() }
