package snapshots

import (
	"context"
	"errors"
	"sync"
	"time"

	"incusd/api"
	"incusd/internal/base/allowance"
	"incusd/internal/controller"
	"incusd/internal/state"
)

// retryInterval is the delay before a pass is repeated that found no quorum.
const retryInterval = 5 * time.Second

// A Taker takes a snapshot of the instance or volume with an ID, and passes req to Create.
type Taker func(ctx context.Context, parent string, req Request) error

// Takers take the scheduled snapshots. Schedules of a kind without one are ignored.
type Takers struct{ Instance, Volume Taker }

// Run takes scheduled snapshots, deletes expired ones, and finishes interrupted creations and deletions until ctx ends. It
// looks at the start of each minute.
func (s *Service) Run(ctx context.Context, takers Takers) {
	var tasks sync.WaitGroup
	defer tasks.Wait()
	sched := scheduler{Service: s, takers: takers, tasks: &tasks, slots: &allowance.Limiter{Total: parallelism}}
	logged := map[string]string{}
	controller.Loop{Wake: s.wake, Retry: retryInterval}.Run(ctx, s.cfg.Env, func(ctx context.Context, pass *controller.Pass) error {
		pass.RepeatNextMinute(s.now())
		if s.hasWork() {
			view, err := s.catchUp(ctx)
			if err != nil {
				return err
			}
			logged = s.sweep(ctx, view, logged)
			sched.pass(ctx, s.cfg.Store.Local().View)
		}
		return nil
	})
}

// hasWork reports whether the local view, or this member's runs, call for a pass.
func (s *Service) hasWork() bool {
	view := s.cfg.Store.Local()
	return len(view.SnapshotSchedules()) > 0 ||
		len(view.UnsettledSnapshots("")) > 0 ||
		len(view.ExpiredSnapshots(s.now())) > 0 ||
		len(view.OpenWarnings(state.WarnSchedule)) > 0 ||
		!s.isIdle()
}

// catchUp returns a linearizable view.
func (s *Service) catchUp(ctx context.Context) (*state.View, error) {
	view, err := s.cfg.ReadWithin(ctx, 2*retryInterval)
	if err != nil {
		return nil, err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.synced = true
	return view.View, nil
}

// isIdle reports whether the local view has caught up since the start, and no run is in progress or has failed.
func (s *Service) isIdle() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.synced && len(s.runs) == 0
}

// sweep settles and expires this member's snapshots. It returns the failures by snapshot ID, and logs those that differ
// from logged.
func (s *Service) sweep(ctx context.Context, view *state.View, logged map[string]string) map[string]string {
	failures := map[string]string{}
	for _, snap := range append(view.UnsettledSnapshots(""), view.ExpiredSnapshots(s.now())...) {
		parent, _ := view.Subject(snap.Parent)
		if parent.MemberID != s.cfg.Store.ID() || !parent.Ready || view.CheckNotMoving(parent.ID) != nil || ctx.Err() != nil {
			continue
		}
		err := s.settle(ctx, parent, snap)
		if err == nil || ctx.Err() != nil || errors.Is(err, api.PreconditionFail) || errors.Is(err, api.NotFound) {
			continue
		}
		failures[snap.ID] = err.Error()
		if logged[snap.ID] != err.Error() {
			s.cfg.Log.Warn("snapshot cleanup failed; retrying", "parent", parent.Name, "project", parent.Project, "snapshot", snap.Name, "err", err)
		}
	}
	return failures
}

// settle deletes an expired snapshot, or finishes the creation or deletion of one that no request is working on.
func (s *Service) settle(ctx context.Context, parent state.Subject, snap *state.Snapshot) error {
	ctx, cancel := context.WithTimeout(ctx, cleanupTimeout)
	defer cancel()
	switch {
	case snap.Phase == state.SnapshotCreated:
		return s.delete(ctx, parent, state.SnapshotDelete{ID: snap.ID, Generation: parent.Generation, Expired: true}, nil)
	case s.Pinned(parent.ID):
		return nil
	case snap.Phase == state.SnapshotDeleting:
		return s.remove(ctx, parent, snap.ID)
	}
	complete, err := s.hasData(ctx, snap)
	switch {
	case err != nil:
		return err
	case complete:
		return s.cfg.Propose(ctx, state.KindSnapshotSettle, state.SnapshotSettle{ID: snap.ID, Generation: parent.Generation}, nil)
	}
	return s.remove(ctx, parent, snap.ID)
}
