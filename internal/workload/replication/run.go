package replication

import (
	"context"
	"sync"
	"time"

	"incusd/internal/state"
	"incusd/internal/wait"
)

const (
	// retryInterval is the delay before a failed job is repeated.
	retryInterval = 5 * time.Second
	// scanPause is the least time between two scans, so that a burst of changes costs one.
	scanPause = 100 * time.Millisecond
	// holderGrace is how long a holder may be offline or unfit before it is replaced.
	holderGrace = 30 * time.Second
	// stepTimeout bounds a job other than a round. It may copy or delete large volumes.
	stepTimeout = 2 * time.Hour
)

// A job is background work that runs at most once at a time.
type job struct{ kind, id string }

// A jobState is the scheduler's memory of a job. It is dropped when a scan no longer wants the job.
type jobState struct {
	running, wanted bool
	// due is the earliest time of the next run, unless version changes.
	due     time.Time
	version any
	// logged is the last error that was logged.
	logged string
	// containerRan is for a round: the container was running at the last scan.
	containerRan bool
}

// A scheduler derives this member's jobs from the state.
type scheduler struct {
	*Service
	tasks sync.WaitGroup
	// unfit is when each instance's holder was first seen to be offline or unfit.
	unfit map[string]time.Time
	// unmounted is when a pool of each held instance was first seen to be unavailable on its owner.
	unmounted map[string]time.Time

	jobsMu sync.Mutex
	jobs   map[job]*jobState
	// next is when the current scan has to be repeated; zero for never.
	next time.Time
}

// Run chooses holders, runs rounds and verifications, and cleans up, until ctx ends.
func (s *Service) Run(ctx context.Context) {
	c := &scheduler{Service: s, jobs: map[job]*jobState{}}
	defer c.tasks.Wait()
	c.tasks.Go(func() { s.commitReports(ctx) })
	c.tasks.Go(func() { s.watchReadiness(ctx) })
	for ctx.Err() == nil {
		view := s.cfg.Store.Local()
		if view == nil {
			wait.Sleep(ctx, retryInterval)
			continue
		}
		var due <-chan time.Time
		busy := c.scan(ctx, view.View)
		if !c.next.IsZero() {
			due = time.After(time.Until(c.next))
		}
		if busy {
			wait.Sleep(ctx, scanPause)
		}
		select {
		case <-view.Watch():
		case <-s.wake:
		case <-due:
		case <-ctx.Done():
		}
	}
}

// scan starts the jobs that are due, and reports whether there are any jobs.
func (c *scheduler) scan(ctx context.Context, view *state.View) bool {
	c.jobsMu.Lock()
	defer c.jobsMu.Unlock()
	c.next = time.Time{}
	member, unfit, unmounted := c.cfg.Store.ID(), map[string]time.Time{}, map[string]time.Time{}
	var assign []assignment
	for _, r := range view.ReplicationsOn(member) {
		if r.Holder == member {
			c.wantHandover(ctx, view, r, unmounted)
		}
		if r.Owner != member {
			continue
		}
		if a := (assignment{r.Instance, c.isLost(view, r, unfit)}); c.isReviewDue(view, r, a) {
			assign = append(assign, a)
		} else if view.CheckRound(r) == nil && isOnline(view, r.Receiver()) {
			c.followStop(view, r)
			c.want(ctx, job{"round", r.Instance}, roundVersionOf(view, r), func(ctx context.Context) (time.Time, error) {
				return c.scheduledRound(ctx, r)
			})
			c.wantVerification(ctx, view, r)
		}
	}
	c.unfit, c.unmounted = unfit, unmounted
	if len(assign) > 0 {
		c.wantStep(ctx, job{kind: "assign"}, func(ctx context.Context) error { return c.assignHolders(ctx, assign) })
	}
	for _, cleanup := range view.ReplicaCleanups(member) {
		if mayCleanUp(view, cleanup) {
			r, replicated := view.Replication(cleanup.Instance)
			preempt := !replicated || cleanup.Delays(r)
			c.wantStep(ctx, job{"clean up", cleanup.Instance}, func(ctx context.Context) error { return c.cleanUp(ctx, cleanup.Instance, preempt) })
		}
	}
	for _, d := range view.DivergedCopiesOn(member) {
		if d.Phase != state.DivergedKept && !awaitsTakeover(view, d) {
			c.wantStep(ctx, job{"settle diverged copy", d.ID}, func(ctx context.Context) error { return c.settleDiverged(ctx, d.ID) })
		}
	}
	for key, j := range c.jobs {
		if !j.wanted && !j.running {
			delete(c.jobs, key)
		}
		j.wanted = false
	}
	return len(c.jobs) > 0
}

// A roundVersion has the settings whose change starts a round at once.
type roundVersion struct {
	epoch    uint64
	interval time.Duration
	auto     bool
	// volumes has the IDs of the root volume and of the custom volumes.
	volumes string
}

func roundVersionOf(view *state.View, r *state.Replication) roundVersion {
	i, _ := view.Instance(r.Instance)
	version := roundVersion{epoch: r.Epoch, interval: r.Interval, auto: r.Protection.Auto, volumes: i.Root()}
	for _, v := range r.Volumes[1:] {
		version.volumes += v.Parent
	}
	return version
}

// wantVerification starts the verification of a complete replica if that is due.
func (c *scheduler) wantVerification(ctx context.Context, view *state.View, r *state.Replication) {
	complete := r.Last != nil && r.NextHolder == "" && !r.Recovered
	if complete && view.CheckVerifiable() == nil && c.isDue(r.Verification.Due) {
		c.want(ctx, job{"verify", r.Instance}, r.Epoch, func(ctx context.Context) (time.Time, error) { return c.scheduledVerification(ctx, r) })
	}
}

// isLost reports whether a holder has been offline or unfit for holderGrace, or is not expected to recover that soon. It adds an
// unfit holder to unfit.
func (c *scheduler) isLost(view *state.View, r *state.Replication, unfit map[string]time.Time) bool {
	if r.Holder == "" || isFit(view, r) {
		return false
	}
	since, known := c.unfit[r.Instance]
	if !known {
		since = time.Now()
	}
	unfit[r.Instance] = since
	m, _ := view.Member(r.Receiver())
	_, failed := view.UnavailablePool(r, r.Receiver())
	if !failed && (m == nil || m.Maintenance == "") && !c.isDue(since.Add(holderGrace)) {
		return false
	}
	c.isDue(time.Now().Add(refusalMemory)) // the members that have refused are then asked again
	return true
}

// isDue reports whether a time has come. If not, the scan is repeated then.
func (c *scheduler) isDue(at time.Time) bool {
	if !time.Now().Before(at) {
		return true
	}
	if c.next.IsZero() || at.Before(c.next) {
		c.next = at
	}
	return false
}

// wantStep is want for a job that is repeated only after a failure.
func (c *scheduler) wantStep(ctx context.Context, key job, step func(context.Context) error) {
	c.want(ctx, key, nil, func(ctx context.Context) (time.Time, error) {
		ctx, cancel := context.WithTimeout(ctx, stepTimeout)
		defer cancel()
		if err := step(ctx); err != nil {
			return time.Now().Add(retryInterval), err
		}
		return time.Time{}, nil
	})
}

// want starts a job if it is due. run returns when it is due again. The caller holds jobsMu.
func (c *scheduler) want(ctx context.Context, key job, version any, run func(context.Context) (time.Time, error)) {
	j := c.jobs[key]
	if j == nil {
		j = &jobState{}
		c.jobs[key] = j
	}
	if j.wanted = true; j.running || j.version == version && !c.isDue(j.due) {
		return
	}
	j.running, j.version = true, version
	c.tasks.Go(func() {
		due, err := run(ctx)
		c.jobsMu.Lock()
		defer c.jobsMu.Unlock()
		if j.running, j.due = false, due; err == nil {
			j.logged = ""
		} else if ctx.Err() == nil && err.Error() != j.logged {
			j.logged = err.Error()
			c.cfg.Log.Warn("replication job failed; retrying", "job", key.kind, "id", key.id, "err", err)
		}
		select {
		case c.wake <- struct{}{}:
		default:
		}
	})
}
