package entities

import (
	"context"
	"errors"
	"sync"
	"time"

	"incusd/internal/base/wait"
	"incusd/internal/host/storage"
	"incusd/internal/localstore"
	"incusd/internal/raftstore"
	"incusd/internal/state"
)

const (
	// probeInterval is the time between two probes of a pool.
	probeInterval = 5 * time.Second
	// reportAgain is the time after which a committed report of a failure is repeated if the local view still lacks it,
	// as it does while its own disk hangs.
	reportAgain = time.Minute
	// verdictTimeout is how long FailureReports waits for a write. It is longer than a disk may stall.
	verdictTimeout = 3 * time.Minute
)

// watchPools probes this member's pools and reports their failures, until ctx ends. It bypasses the queues, because a step on a
// failed pool may never end. The recovery of a pool is reported by the step that starts it.
func (a *Applier) watchPools(ctx context.Context) {
	var unapplied sync.Map // when a report was committed but not applied, by the pool's ID
	var logged sync.Map    // the failure after the last probe, by the pool's ID
	tick := time.NewTicker(probeInterval)
	defer tick.Stop()
	for {
		select {
		case <-tick.C:
		case <-a.machine.health.failures:
		case <-ctx.Done():
			return
		}
		a.machine.probeAll(ctx, a.env.Store.ID(), func(pool storage.Pool, h probeHistory) {
			if before, _ := logged.Swap(pool.ID, h.failure); h.failure != nil && before == nil {
				a.env.Log.Error("storage pool has failed", "name", pool.Name, "err", h.failure)
			}
			if h.last.Condition == storage.Missing && a.machine.usable.Get(pool.ID) {
				a.Recheck(pool.ID) // mounts it again, or reports why that fails
			}
			report, due := failureReport(a.env.Store.Local(), a.env.Store.ID(), pool.ID, h.failure)
			if at, ok := unapplied.Load(pool.ID); !due || ok && time.Since(at.(time.Time)) < reportAgain {
				return
			}
			err := a.env.ProposeWithin(ctx, reportTimeout, state.KindEntityReport, report, nil)
			if errors.Is(err, raftstore.ErrNotApplied) {
				unapplied.Store(pool.ID, time.Now())
			}
		})
	}
}

// probeAll probes the pools of a member concurrently, and calls then with the history of each.
func (m *Machine) probeAll(ctx context.Context, member string, then func(storage.Pool, probeHistory)) {
	pools := m.Pools(member)
	m.health.forgetOthers(pools)
	var probes sync.WaitGroup
	for _, pool := range pools {
		probes.Go(func() { then(pool, m.probe(ctx, pool)) })
	}
	probes.Wait()
}

// failureReport returns the report of a pool's failure, and whether the row lacks it.
func failureReport(view *raftstore.View, member, id string, failure error) (report state.EntityReport, due bool) {
	if failure == nil {
		return report, false
	}
	row, ok := view.Entity(id)
	if !ok || row.Deleting {
		return report, false
	}
	part, ok := row.Members[member]
	report = state.EntityReport{ID: id, MemberID: member, Revision: part.Revision}
	markFailed(&report, failure)
	return report, ok && (part.Status != report.Status || part.Failed != report.Failed)
}

// markFailed turns a report into that of a failed pool.
func markFailed(report *state.EntityReport, failure error) {
	report.Status, report.Reason, report.Failed = state.EntityUnavailable, reasonOf(failure), true
}

// staysFailed reports whether the row of a pool must not change after an attempt to mount it, which ended with mountErr. A failed
// pool can often still be mounted. After a restart only the row knows of the failure, so a probe must pass first.
func (a *Applier) staysFailed(ctx context.Context, s step, record localstore.Resource, mountErr error) bool {
	switch {
	case a.machine.health.failure(record.ID) != nil:
		return true
	case record.Kind != state.EntityPool || !s.part.PoolCondition().IsUnavailable():
		return false
	case mountErr != nil:
		return s.part.PoolCondition() == state.PoolFailed
	}
	h := a.machine.probe(ctx, poolFrom(record))
	return h.suspected || h.failure != nil || s.part.PoolCondition() == state.PoolFailed && h.passing.IsZero()
}

// FailureReports probes this member's pools, and returns a report for each failure that the local view does not show. It is for a
// member whose store has failed, and which can therefore not use Propose. It blocks for verdictTimeout at most.
func (s *Service) FailureReports(ctx context.Context) (reports []state.EntityReport) {
	ctx, cancel := context.WithTimeout(ctx, verdictTimeout)
	defer cancel()
	var mu sync.Mutex
	s.machine.probeAll(ctx, s.env.Store.ID(), func(pool storage.Pool, h probeHistory) {
		for h.failure == nil && h.last.Condition == storage.Slow && wait.Sleep(ctx, confirmDelay) {
			h = s.machine.probe(ctx, pool) // a dying disk often hangs before it returns errors
		}
		if report, due := failureReport(s.env.Store.Local(), s.env.Store.ID(), pool.ID, h.failure); due {
			mu.Lock()
			defer mu.Unlock()
			reports = append(reports, report)
		}
	})
	return reports
}
