package controller

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"time"
)

var cleanup = Job{Kind: "clean up", ID: "a"}

// A queueFixture has a Loop that wants the job cleanup while version is positive.
type queueFixture struct {
	*fixture
	queue   *Queue
	wake    Signal
	version atomic.Int64
}

// withQueue records each run of the job in passes. A run takes a second, and then returns the result of finish.
func withQueue(t *testing.T, finish func(n int) (time.Time, error), test func(*queueFixture)) {
	withFixture(t, func(f *fixture) {
		q := &queueFixture{fixture: f, wake: NewSignal()}
		q.queue = NewQueue(f.env.Log, "job failed", q.wake)
		q.version.Store(1)
		work := func(context.Context) (time.Time, error) {
			n := f.record()
			time.Sleep(time.Second)
			return finish(n)
		}
		ctx, stop := context.WithCancel(f.Context())
		go Loop{Wake: q.wake}.Run(ctx, f.env, func(ctx context.Context, pass *Pass) error {
			if version := q.version.Load(); version > 0 {
				q.queue.Want(ctx, pass, cleanup, version, work)
			}
			q.queue.Prune()
			return nil
		})
		f.sleep(0)
		test(q)
		stop()
		f.sleep(0)
		q.queue.Wait()
	})
}

func (q *queueFixture) setVersion(version int64) {
	q.version.Store(version)
	q.wake.Notify()
	q.sleep(0)
}

func dueIn(d time.Duration, err error) func(int) (time.Time, error) {
	return func(int) (time.Time, error) { return time.Now().Add(d), err }
}

func TestJobRunsAgainWhenItIsDue(t *testing.T) {
	withQueue(t, dueIn(9*time.Second, nil), func(q *queueFixture) {
		q.sleep(5 * time.Second)
		q.wake.Notify()
		q.sleep(15 * time.Second)
		q.requirePasses(0, 10, 20)
	})
}

func TestNewVersionIsDueAtOnceButWaitsForTheRunningJob(t *testing.T) {
	withQueue(t, dueIn(time.Hour, nil), func(q *queueFixture) {
		q.setVersion(2)
		q.sleep(5 * time.Second)
		q.setVersion(3)
		q.requirePasses(0, 1, 5)
	})
}

func TestJobThatIsExpeditedWhileItRunsRunsOnceMore(t *testing.T) {
	withQueue(t, dueIn(time.Hour, nil), func(q *queueFixture) {
		q.queue.Expedite(cleanup)
		q.sleep(time.Minute)
		q.requirePasses(0, 1)
	})
}

func TestUnwantedJobIsNotRetriedAndLosesItsDelay(t *testing.T) {
	withQueue(t, dueIn(time.Minute, errors.New("busy")), func(q *queueFixture) {
		q.setVersion(0)
		q.sleep(10 * time.Second)
		q.setVersion(1)
		q.setVersion(0)
		q.sleep(time.Hour)
		q.requirePasses(0, 10)
	})
}

func TestJobThatIsWantedAgainWhileItRunsDoesNotRunTwice(t *testing.T) {
	withQueue(t, dueIn(time.Hour, nil), func(q *queueFixture) {
		q.setVersion(0)
		q.setVersion(1)
		q.sleep(time.Minute)
		q.requirePasses(0)
	})
}

func TestFailingJobIsLoggedOnceAndTimedUntilItSucceeds(t *testing.T) {
	finish := func(n int) (time.Time, error) {
		if n < 3 {
			return time.Now().Add(4 * time.Second), errors.New("busy")
		}
		return time.Now().Add(time.Hour), nil
	}
	withQueue(t, finish, func(q *queueFixture) {
		q.sleep(12 * time.Second)
		if got := q.queue.TryingFor(cleanup); got != 12*time.Second {
			q.Errorf("trying for %v", got)
		}
		q.sleep(time.Minute)
		q.requirePasses(0, 5, 10, 15)
		if got := q.queue.TryingFor(cleanup); got != 0 {
			q.Errorf("trying for %v after a success", got)
		}
		if q.logged(`msg="job failed" job="clean up" id=a err=busy`) != 1 {
			q.Errorf("the log has:\n%s", &q.log)
		}
	})
}
