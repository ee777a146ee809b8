package snapshots

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"sync"
	"time"

	"incusd/api"
	"incusd/internal/base/allowance"
	"incusd/internal/config/schedule"
	"incusd/internal/controller"
	"incusd/internal/controller/warnings"
	"incusd/internal/state"
)

const (
	// parallelism is how many scheduled snapshots are taken at the same time.
	parallelism = 4
	// runTimeout bounds a run, including its wait for the parent.
	runTimeout = 6 * time.Hour
)

// ErrWithoutVolumes is wrapped by a Taker that has taken an instance's snapshot, but had no room for those of its volumes.
var ErrWithoutVolumes = errors.New("only the root disk was saved")

// A run is the state of a parent's scheduled run that is in progress or has failed.
type run struct {
	active bool
	// failure is the message of the warning, and config the parent's configuration then. A change ends the backoff.
	failure string
	config  map[string]string
	retry   controller.ScheduleRetry
	// isPartial is true after ErrWithoutVolumes. The run counts, and its warning stays until the next one.
	isPartial bool
}

// A scheduler starts the runs that are due, and keeps this member's warnings about failed ones.
type scheduler struct {
	*Service
	takers Takers
	tasks  *sync.WaitGroup
	slots  *allowance.Limiter
}

func (s scheduler) pass(ctx context.Context, view *state.View) {
	now := s.now()
	failures, undecided := map[string]string{}, map[string]bool{}
	for _, row := range view.SnapshotSchedules() {
		parent, _ := view.Subject(row.Parent)
		take := s.takers.Instance
		if parent.Volume != nil {
			take = s.takers.Volume
		}
		if parent.MemberID != s.cfg.Store.ID() || take == nil || view.CheckNotMoving(parent.ID) != nil { // the owner after the move catches up
			continue
		}
		schedule, err := schedule.ParseSchedule(row.Schedule, row.Parent)
		switch {
		case view.CheckData(parent.ID) != nil: // it catches up after the refill
		case err != nil: // an earlier release has stored it
			failures[row.Parent] = failureText(parent, err)
		case schedule.Due(row.LastRun, now):
			undecided[row.Parent] = true
			s.start(ctx, parent, take, row.LastRun)
		}
	}
	s.mu.Lock()
	for id, r := range s.runs {
		parent, _ := view.Subject(id)
		lacksVolumes := r.isPartial && parent.MemberID == s.cfg.Store.ID() && parent.Config["snapshots.schedule"] != ""
		if !r.active && !undecided[id] && !wantsStartup(parent) && !lacksVolumes { // the schedule has changed, or is no longer in force
			delete(s.runs, id)
		} else if r.failure != "" {
			failures[id] = r.failure
		}
	}
	s.mu.Unlock()
	s.report(ctx, view, failures, undecided)
}

// start begins a run, unless one is in progress or has failed too recently.
func (s scheduler) start(ctx context.Context, parent state.Subject, take Taker, lastRun time.Time) {
	s.mu.Lock()
	defer s.mu.Unlock()
	r := s.runs[parent.ID]
	// The passes are a minute apart, so half a minute of tolerance selects the one that is nearest to the retry.
	if r.active || time.Until(r.retry.At) > 30*time.Second && maps.Equal(r.config, parent.Config) {
		return
	}
	r.active = true
	s.runs[parent.ID] = r
	s.tasks.Go(func() {
		free, err := s.slots.Wait(ctx, parent.Project)
		if err != nil {
			return
		}
		defer free()
		bounded, cancel := context.WithTimeout(ctx, runTimeout)
		defer cancel()
		if err := take(bounded, parent.ID, Request{run: s.now().UTC(), lastRun: lastRun}); ctx.Err() == nil {
			s.finish(parent, err)
		}
	})
}

// finish records the result of a run.
func (s *Service) finish(parent state.Subject, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	r := s.runs[parent.ID]
	switch {
	case err == nil:
		delete(s.runs, parent.ID)
		if warnings.Open(s.cfg.Store.Local().View, s.problem(parent, "")) != nil {
			s.Trigger()
		}
	case errors.Is(err, ErrWithoutVolumes):
		s.runs[parent.ID] = run{failure: failureText(parent, err), isPartial: true}
		s.Trigger()
	case errors.Is(err, api.PreconditionFail): // the schedule has changed or advanced meanwhile; the next pass sees that
		r.active = false
		s.runs[parent.ID] = r
	default:
		s.runs[parent.ID] = run{failure: failureText(parent, err), config: parent.Config, retry: r.retry.Next()}
		s.cfg.Log.Warn("scheduled snapshot failed; retrying", "parent", parent.Name, "project", parent.Project, "err", err)
		s.Trigger()
	}
}

// BeforeStart calls take if an instance's schedule has @startup. A failure raises a warning, and does not prevent the start.
func (s *Service) BeforeStart(parent state.Subject, take func(req Request) error) {
	if wantsStartup(parent) {
		s.finish(parent, take(Request{startup: true}))
	}
}

func wantsStartup(parent state.Subject) bool {
	schedule, _ := schedule.ParseSchedule(parent.Config["snapshots.schedule"], parent.ID) // an invalid one has its own warning
	return schedule.Startup && parent.Instance != nil
}

func failureText(parent state.Subject, err error) string {
	return state.TruncateReason(fmt.Sprintf("Scheduled snapshot of %s failed: %v", parent, err))
}

func (s *Service) problem(parent state.Subject, message string) state.Problem {
	return state.Problem{Type: state.WarnSchedule, Member: s.cfg.Store.ID(), Project: parent.Project, Entity: parent.ID, Severity: api.WarningModerate, Message: message}
}

// report makes this member's warnings match the failures, by parent. It keeps those of undecided parents.
func (s scheduler) report(ctx context.Context, view *state.View, failures map[string]string, undecided map[string]bool) {
	observed := warnings.Observed{Type: state.WarnSchedule, Member: s.cfg.Store.ID(), Undecided: undecided}
	for id, message := range failures {
		if parent, ok := view.Subject(id); ok {
			observed.Add(s.problem(parent, message))
		}
	}
	ctx, cancel := context.WithTimeout(ctx, 2*retryInterval)
	defer cancel()
	_ = warnings.Sync(ctx, s.cfg.Env, view, observed) // the next pass repeats it
}
