package rollout

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"incusd/api"
	"incusd/internal/base/collect"
	"incusd/internal/controller"
	"incusd/internal/server/operations"
	"incusd/internal/state"
	"incusd/internal/workload/evacuation"
)

// progressInterval is the least time between two reports of a copy's progress.
const progressInterval = 2 * time.Second

// takeTurns performs this member's steps until ctx ends.
func (s *Service) takeTurns(ctx context.Context) {
	loop := controller.Loop{Watch: controller.Members, Retry: pollInterval, Failure: "cannot perform a step of the rollout; retrying"}
	loop.Run(ctx, s.cfg.Env, func(ctx context.Context, pass *controller.Pass) error {
		if _, isDue := s.dueIn(pass.View.View); !isDue || s.cfg.Stopping() {
			return nil
		}
		view, err := s.cfg.ReadWithin(ctx, storeTimeout) // the local view may be that of a log that is being replayed
		if err != nil {
			return err
		}
		r, isDue := s.dueIn(view.View)
		if !isDue {
			return nil
		}
		pass.RepeatIn(pollInterval)
		rep, err := s.perform(ctx, view.View, r)
		if err != nil || s.cfg.Stopping() { // a shutdown makes steps fail, and the next daemon repeats them
			return err
		}
		return s.submit(ctx, r, rep)
	})
}

// dueIn returns the rollout if its current step is one for this member to perform.
func (s *Service) dueIn(view *state.View) (*state.Rollout, bool) {
	r, ok := view.Rollout()
	_, isMember := view.Member(s.cfg.Store.ID())
	return r, ok && isMember && r.Turn().Member == s.cfg.Store.ID() && !isLeadersStep(r.Step)
}

// perform works on a step, and returns the result. After an error the step is attempted again.
func (s *Service) perform(ctx context.Context, view *state.View, r *state.Rollout) (report, error) {
	self, _ := view.Member(s.cfg.Store.ID())
	switch {
	case hookOf[r.Step] != "":
		return s.runHook(ctx, self, r)
	case r.Status == api.RolloutPaused:
		return report{}, nil
	case r.Step == api.RolloutStepEvacuate:
		return s.evacuate(ctx, view, self, r)
	case r.Step == api.RolloutStepFetch:
		return s.fetch(ctx, view, self, r)
	}
	return s.restore(ctx, self, r)
}

func (s *Service) evacuate(ctx context.Context, view *state.View, self *state.Member, r *state.Rollout) (report, error) {
	if r.Ending || self.Maintenance == state.MaintenanceEvacuated {
		return done(), nil
	}
	if o := memberObstacle(view, r, s.survey(ctx, view)); o.exists() {
		return waits(o.text), nil
	}
	if err := s.checkHooks(r.Action); err != nil {
		return failure(self.Name+" cannot run its hooks", err)
	}
	if rep := s.awaitWork(r); rep.Outcome != "" {
		return rep, nil
	}
	s.interruptIfDue(r)
	defer s.cfg.Operations.EndInterruption()
	err := s.maintain(ctx, r, "Evacuating cluster member", func(ctx context.Context, req evacuation.Request) error {
		replicated := evacuation.Affected(view, self.ID)
		if _, err := s.cfg.Evacuation.EvacuateAndStop(ctx, req, s.cfg.Evacuation.LocalStates); err != nil {
			return err
		}
		s.cfg.Evacuation.AwaitProtection(ctx, req, replicated)
		return nil
	})
	if now, ok := s.currentStep(r); err == nil || ok && now.Ending {
		return done(), nil
	}
	return failure(self.Name+" cannot be evacuated", err)
}

func (s *Service) restore(ctx context.Context, self *state.Member, r *state.Rollout) (report, error) {
	switch {
	case !r.Turn().Evacuated: // a user has evacuated the member since the step has begun
		return done(), nil
	case self.Offline, self.Stopping:
		return waits(self.Name + " is starting"), nil
	case self.Maintenance == state.MaintenanceEvacuating:
		return waits(self.Name + " is " + string(self.Maintenance)), nil
	}
	if err := s.cfg.CheckPools(ctx); err != nil {
		return waits(err.Error()), nil
	}
	if o := s.returnObstacle(ctx, self, r); o.exists() && r.Abrupt {
		return failed(o.text, o.remedy), nil // the turn ends, and the member stays evacuated
	} else if o.exists() {
		return waits(o.text + "; " + o.remedy), nil
	}
	if err := s.maintain(ctx, r, "Restoring cluster member", s.cfg.Evacuation.Restore); err != nil {
		return failure(self.Name+" cannot be restored", err)
	}
	return done(), nil
}

// returnObstacle returns a problem of this member that would harm the containers that return to it.
func (s *Service) returnObstacle(ctx context.Context, self *state.Member, r *state.Rollout) obstacle {
	if self.Maintenance != state.MaintenanceEvacuated {
		return obstacle{}
	}
	if s.cfg.Host.Busy() != "" {
		return obstacle{text: "a hook is still running on " + self.Name, remedy: "let it end, or end it on that host"}
	}
	r = new(*r) // a skip must not hide the member's problems
	r.Skipped = collect.Filter(r.Skipped, func(id string) bool { return id != self.ID })
	view := s.cfg.Store.Local()
	diagnosis := s.cfg.Diagnose(ctx, view) // it also renews the result of CheckHost
	diagnosis.Findings = collect.Filter(diagnosis.Findings, func(f api.Finding) bool { return slices.Contains(f.Members, self.Name) })
	all := append(findingObstacles(view.View, r, diagnosis), hostObstacle(view.View, r, r.Turn(), s.cfg.CheckHost()))
	return all[0]
}

// An overdueError ends an evacuation or a restoration whose wait for work has timed out.
type overdueError struct{ report report }

func (e overdueError) Error() string { return e.report.Text }

// failure returns the report of a step that has failed. It returns err itself if another attempt may succeed without help.
func failure(what string, err error) (report, error) {
	if overdue, ok := errors.AsType[overdueError](err); ok {
		return overdue.report, nil
	}
	transient := []error{api.NoQuorum, api.MemberBehind, api.OutcomeUnknown, api.ShuttingDown, context.DeadlineExceeded}
	if slices.ContainsFunc(transient, func(kind error) bool { return errors.Is(err, kind) }) {
		return report{}, err
	}
	hint := api.AsError(err).NextStep()
	if errors.Is(err, api.NotShutDown) {
		hint = "let the container finish; or permit a kill, with " + state.ShutdownTimeoutKey + " or in a new rollout with --kill-after"
	}
	return failed(fmt.Sprintf("%s: %v", what, err), hint), nil
}

// currentStep returns the latest row if its step is still that of r, though perhaps in a later attempt.
func (s *Service) currentStep(r *state.Rollout) (*state.Rollout, bool) {
	now, ok := s.cfg.Store.Local().Rollout()
	return now, ok && now.ID == r.ID && now.Current == r.Current && now.Step == r.Step
}

// maintain runs the evacuation or the restoration of this member as an operation, and reports its progress. It cancels an
// evacuation whose turn is ending, and an operation whose wait for work has timed out.
func (s *Service) maintain(
	ctx context.Context, r *state.Rollout, title string, work func(context.Context, evacuation.Request) error,
) error {
	var latest, busy atomic.Pointer[string]
	awaitBusy := func(names string) bool {
		busy.Store(&names)
		now, isCurrent := s.currentStep(r)
		return isCurrent && !now.Ending
	}
	op, err := s.cfg.Operations.Run(title, nil, true, func(ctx context.Context, op *operations.Op) error {
		progress := func(text string) {
			latest.Store(&text)
			op.Report(evacuation.ProgressKey, text)
		}
		req := evacuation.Request{Member: s.cfg.Store.ID(), KillAfter: r.KillAfter, Progress: progress, AwaitBusy: awaitBusy}
		return work(ctx, req)
	})
	if err != nil {
		return err
	}
	ticker := time.NewTicker(min(progressInterval, r.Timeout/4))
	defer ticker.Stop()
	var overdue error
	for {
		select {
		case <-op.Done():
			s.recordKills(ctx, r, op)
			if err := op.Wait(ctx); err != nil {
				return cmp.Or(overdue, err)
			}
			return nil
		case <-ctx.Done():
			return ctx.Err()
		case <-ticker.C:
		}
		now, isCurrent := s.currentStep(r)
		if waiting := notices(op, api.OperationStopProgress); waiting != "" { // that wait has its own timeout
			latest.Store(&waiting)
		}
		text, busyNames := latest.Swap(nil), busy.Swap(nil)
		var rep report
		if isCurrent && now.Status == api.RolloutRunning && !now.Ending && (text == nil || busyNames != nil) {
			rep = s.watchWork(now, busyNames)
		}
		switch {
		case r.Step == api.RolloutStepEvacuate && (!isCurrent || now.Ending):
			_ = op.Cancel() // it fails if the operation has been canceled before
		case rep.Outcome == state.StepFailed:
			overdue = overdueError{rep}
			_ = op.Cancel()
		case rep.Outcome != "":
			_ = s.submit(ctx, now, rep) // the next report replaces it
		case text != nil && isCurrent:
			_ = s.submit(ctx, now, report{Outcome: state.StepProgresses, Text: *text})
		}
	}
}

// notices returns the lines that an operation has under a key, as one line.
func notices(op *operations.Op, key string) string {
	text, _ := op.API().Metadata[key].(string)
	return strings.ReplaceAll(text, "\n", "; ")
}

// recordKills adds the kills of a step's operation to the turn.
func (s *Service) recordKills(ctx context.Context, r *state.Rollout, op *operations.Op) {
	killed := notices(op, api.OperationKilled)
	if now, isCurrent := s.currentStep(r); killed != "" && isCurrent && s.cfg.Store.Local().Has(state.FeatureKills) {
		_ = s.submit(ctx, now, report{Outcome: state.StepProgresses, Killed: killed}) // the audit log has them in any case
	}
}
