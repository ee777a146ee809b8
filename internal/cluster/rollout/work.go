package rollout

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"incusd/api"
	"incusd/internal/base/collect"
	"incusd/internal/server/operations"
	"incusd/internal/shared/textfmt"
	"incusd/internal/state"
)

// This file has the wait of a turn for the work on its member, such as backups, exports and copies.

const (
	// maxCheckGap is the most that the time between two checks adds to a wait. During a longer gap, the step has done other things.
	maxCheckGap = 2 * progressInterval
	// waitReportInterval is the time between the reports that keep the leader from timing out a step that waits.
	waitReportInterval = 30 * time.Second
	// maxWorkNames is how many pieces of work a text names.
	maxWorkNames = 3
)

var errInterrupted = api.Errorf(api.Unavailable, "A rollout has stopped waiting for the work on this member, and is evacuating it").
	WithHint("try again when the member's instances have moved")

// runningWork returns the work that this member's turn waits for. The target of a move has no operation for it.
func (s *Service) runningWork() []operations.Work {
	work, view, self := s.cfg.Operations.Work(), s.cfg.Store.Local(), s.cfg.Store.ID()
	for _, move := range view.Moves() {
		if subject, ok := view.Subject(move.Subject()); ok && move.InProgress() && move.Target == self && move.Source != self {
			work = append(work, operations.Work{Description: "Receiving the " + subject.String()})
		}
	}
	return work
}

// describeWork names the oldest work; "" if there is none.
func describeWork(work []operations.Work) string {
	names := collect.Map(work[:min(len(work), maxWorkNames)], func(w operations.Work) string { return w.Description })
	if len(work) > maxWorkNames {
		names = append(names, fmt.Sprintf("and %d more", len(work)-maxWorkNames))
	}
	return strings.Join(names, ", ")
}

// A workWait decides how long the steps of a turn wait for work. It is only in memory, because the work ends with the daemon too.
type workWait struct {
	// of is the row at the last check.
	of *state.Rollout
	// waited is the total of the current attempt.
	waited                time.Duration
	checkedAt, reportedAt time.Time
	// hasPaused says that the last check has timed out, which pauses the rollout.
	hasPaused bool
	// interrupts is the work that the rest of the turn does not spare.
	interrupts operations.Scope
}

// follow begins a new wait with each attempt. The resumption of a step that the wait has paused accepts the interruption.
func (w *workWait) follow(r *state.Rollout) {
	switch {
	case w.of == nil || w.of.ID != r.ID || w.of.Current != r.Current:
		*w = workWait{}
	case w.of.Attempt != r.Attempt && w.hasPaused && w.of.Step == r.Step:
		*w = workWait{interrupts: operations.AllWork}
	case w.of.Attempt != r.Attempt:
		*w = workWait{interrupts: w.interrupts}
	}
	w.of = r
}

// next returns the report of a step that work holds up, or the zero report if the step may go on. At the timeout it passes over
// scheduled work, which is repeated anyway, and otherwise pauses the rollout.
func (w *workWait) next(r *state.Rollout, member string, work []operations.Work, now time.Time) report {
	w.follow(r)
	w.hasPaused = false
	if len(work) == 0 {
		return report{}
	}
	if !w.checkedAt.IsZero() {
		w.waited += min(now.Sub(w.checkedAt), maxCheckGap)
	}
	w.checkedAt = now
	limit, names := textfmt.Duration(r.Timeout), describeWork(work)
	if w.waited < r.Timeout {
		rep := waits(fmt.Sprintf("waiting up to %s for running work: %s", limit, names))
		if now.Sub(w.reportedAt) >= min(waitReportInterval, r.Timeout/4) {
			rep.Outcome, w.reportedAt = state.StepProgresses, now
		}
		return rep
	}
	isRequested := func(one operations.Work) bool { return !one.Scheduled }
	if w.interrupts == operations.NoWork && !slices.ContainsFunc(work, isRequested) {
		w.interrupts, w.waited = operations.ScheduledWork, 0
		return report{}
	}
	reason := fmt.Sprintf("The step %s of %s has waited for %s for running work: %s", r.Step, member, limit, names)
	if r.Step == api.RolloutStepRestore { // the work is on another member, which stays up
		rep := failed(reason, "let it end")
		rep.Hint += "; or leave the instance where it is: incus cluster rollout skip " + member
		return rep
	}
	w.hasPaused = true
	return failed(reason, "let it end, or accept that the rollout interrupts the work on "+member)
}

// awaitWork returns the report of a step that must not begin yet, or the zero report.
func (s *Service) awaitWork(r *state.Rollout) report {
	s.wait.follow(r)
	spared := slices.DeleteFunc(s.runningWork(), s.wait.interrupts.Covers)
	return s.wait.next(r, s.cfg.Store.Local().MemberName(s.cfg.Store.ID()), spared, time.Now())
}

// watchWork is awaitWork for an evacuation or a restoration that makes no progress. busy names the instances that it waits for.
func (s *Service) watchWork(r *state.Rollout, busy *string) report {
	var work []operations.Work
	if r.Step == api.RolloutStepEvacuate {
		work = s.runningWork()
	}
	if len(work) == 0 && busy != nil {
		work = []operations.Work{{Description: "an operation on " + *busy}}
	}
	rep := s.wait.next(r, s.cfg.Store.Local().MemberName(s.cfg.Store.ID()), work, time.Now())
	s.interruptIfDue(r)
	return rep
}

// interruptIfDue frees the instances for an evacuation that has stopped waiting. Work that only a hook would harm needs no
// interruption: it has until the daemon's shutdown ends it.
func (s *Service) interruptIfDue(r *state.Rollout) {
	if r.Step == api.RolloutStepEvacuate {
		s.cfg.Operations.Interrupt(s.wait.interrupts, errInterrupted)
	}
}
