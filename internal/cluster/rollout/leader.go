package rollout

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"incusd/api"
	"incusd/internal/base/collect"
	"incusd/internal/controller"
	"incusd/internal/raftstore"
	"incusd/internal/shared/textfmt"
	"incusd/internal/state"
)

// An observation is what the leader knows about the current step.
type observation struct {
	// member is the one whose turn it is; nil during the last gate, and if it has been removed. answers says that it responds.
	member  *state.Member
	answers bool
	// obstacle is set for the leader's own steps. calm is for how long there has been none, and copies says that the first round of
	// a replica has advanced since the previous observation.
	obstacle obstacle
	calm     time.Duration
	copies   bool
	// idle is the time since the step has begun or last made progress, as far as this leader has seen.
	idle time.Duration
}

// isLeadersStep reports whether the leader performs a step. The member whose turn it is performs the others.
func isLeadersStep(step state.RolloutStep) bool {
	return step == api.RolloutStepGate || step == api.RolloutStepReplicas
}

// nextReport returns what the leader reports about an active rollout.
func nextReport(r *state.Rollout, o observation) report {
	isOverdue := o.idle >= r.Timeout
	switch {
	case r.Turn().Member != "" && o.member == nil:
		return report{Outcome: state.StepAbandoned, Text: "it was removed from the cluster"}
	case r.Status == api.RolloutPaused:
		return report{}
	case r.Ending && !o.answers && (isOverdue || o.member.Offline && (r.Abrupt || !takesMemberDown(r.Step))):
		return report{Outcome: state.StepAbandoned, Text: "it has not returned from its step " + string(r.Step)}
	case r.Ending && isOverdue:
		return report{Outcome: state.StepFailed,
			Text: fmt.Sprintf("the step %s made no progress for %s", r.Step, textfmt.Duration(r.Timeout))}
	case !isLeadersStep(r.Step) && isOverdue:
		return memberTimeout(r, o)
	case !isLeadersStep(r.Step):
		return report{}
	case !o.obstacle.exists() && r.Step == api.RolloutStepGate && o.calm < r.Settle:
		return waits("all checks must keep passing for " + textfmt.Duration(r.Settle))
	case !o.obstacle.exists():
		return done()
	case o.obstacle.awaitsRounds && o.copies:
		return report{Outcome: state.StepProgresses, Text: o.obstacle.text}
	case isOverdue:
		rep := failed(fmt.Sprintf("The rollout has waited for %s, because %s", textfmt.Duration(r.Timeout), o.obstacle.text),
			o.obstacle.remedy)
		rep.Exited = o.obstacle.exited
		return rep
	}
	return waits(o.obstacle.text)
}

// takesMemberDown reports whether a member is expected to be offline during a step.
func takesMemberDown(step state.RolloutStep) bool {
	return step == api.RolloutStepReboot || step == api.RolloutStepInstall
}

// memberTimeout returns the failure of a member's step that has made no progress.
func memberTimeout(r *state.Rollout, o observation) report {
	name, limit := o.member.Name, textfmt.Duration(r.Timeout)
	orSkip := "; or continue without it: incus cluster rollout skip " + name
	var rep report
	switch {
	case o.answers:
		reason := fmt.Sprintf("The step %s of %s has made no progress for %s: %s", r.Step, name, limit, cmp.Or(r.Waiting, "no reason is known"))
		remedy := "see incus cluster rollout show and incus cluster doctor, and fix the cause"
		if r.Step == api.RolloutStepInstall {
			remedy += " (a hook that starts the daemon itself must detach it, and exit)"
		}
		return failed(reason, remedy)
	case r.Step == api.RolloutStepInstall:
		rep = failed(fmt.Sprintf("The daemon of %s has not started with version %s within %s", name, r.Version(), limit),
			"on "+name+", see journalctl -u incus, and repair it or reinstall the former package with apt-get install --allow-downgrades")
		orSkip = "; or, to give the upgrade up after the repair: incus cluster rollout cancel"
	case r.Step == api.RolloutStepReboot:
		rep = failed(fmt.Sprintf("%s has not returned from its reboot within %s, and stays evacuated", name, limit),
			"check its console, and start it")
	default:
		rep = failed(fmt.Sprintf("%s does not answer, and its step %s has made no progress for %s", name, r.Step, limit), "start it")
	}
	rep.Hint += orSkip
	return rep
}

// A supervisor is the leader's memory of the current step. Its times are monotonic, so a new leader begins to count again.
type supervisor struct {
	*Service
	// attempt identifies the step, and progress is the row's count at progressAt.
	attempt    attemptKey
	progress   uint64
	progressAt time.Time
	// calmSince is when the conditions of a gate began to hold; zero while they do not. previous is the last survey.
	calmSince time.Time
	previous  survey
	// finding is the first obstacle in the last diagnosis, which was made at diagnosedAt.
	finding     obstacle
	diagnosedAt time.Time
}

type attemptKey struct {
	rollout string
	status  state.RolloutStatus
	attempt uint64
	ending  bool
}

// supervise observes the active rollout, and reports on it, until ctx ends.
func (s *Service) supervise(ctx context.Context) {
	sup := &supervisor{Service: s}
	loop := controller.Loop{Watch: controller.Members, Retry: pollInterval, Failure: "cannot advance the rollout; retrying"}
	loop.Run(ctx, s.cfg.Env, func(ctx context.Context, pass *controller.Pass) error {
		if r, ok := pass.View.Rollout(); !ok || !r.IsActive() {
			return nil
		}
		view, err := s.cfg.ReadWithin(ctx, storeTimeout)
		if err != nil {
			sup.calmSince = time.Time{}
			return err
		}
		r, ok := view.Rollout()
		if !ok || !r.IsActive() {
			return nil
		}
		o := sup.observe(ctx, view, r)
		if r.Status != api.RolloutPaused {
			pass.RepeatIn(pollInterval)
		}
		return s.submit(ctx, r, nextReport(r, o))
	})
}

func (s *supervisor) observe(ctx context.Context, view *raftstore.View, r *state.Rollout) (o observation) {
	if key := (attemptKey{r.ID, r.Status, r.Attempt, r.Ending}); key != s.attempt {
		*s = supervisor{Service: s.Service, attempt: key, progress: r.Progress, progressAt: time.Now()}
	}
	if r.Progress != s.progress {
		s.progress, s.progressAt = r.Progress, time.Now()
	}
	o.member, _ = view.Member(r.Turn().Member)
	o.idle = time.Since(s.progressAt)
	switch {
	case r.Status == api.RolloutPaused, r.Turn().Member != "" && o.member == nil:
		return o
	case !isLeadersStep(r.Step):
		o.answers = len(s.hosts(ctx, []*state.Member{o.member})) > 0
		return o
	}
	began, sv := time.Now(), s.survey(ctx, view.View)
	o.obstacle = s.findObstacle(ctx, view, r, sv)
	o.copies = s.previous.statuses != nil && sv.firstRounds() > s.previous.firstRounds()
	s.previous = sv
	switch {
	case o.obstacle.exists():
		s.calmSince = time.Time{}
	case s.calmSince.IsZero():
		s.calmSince = time.Now()
	default:
		o.calm = began.Sub(s.calmSince)
	}
	return o
}

// diagnosisPause is the time between two diagnoses for each member, since a diagnosis commits a change through each. A gate opens
// only on a new one.
const diagnosisPause = 100 * time.Millisecond

// findObstacle checks the conditions of one of the leader's steps, the cheapest first.
func (s *supervisor) findObstacle(ctx context.Context, view *raftstore.View, r *state.Rollout, sv survey) obstacle {
	if r.Step == api.RolloutStepReplicas {
		return rebootObstacle(view.View, r, sv, s.cfg.Now())
	}
	if o := memberObstacle(view.View, r, sv); o.exists() {
		return o
	}
	if o := doneObstacle(view.View, r, sv); o.exists() {
		return o
	}
	if o := containerObstacle(view.View, r, sv, s.previous, s.cfg.Now()); o.exists() {
		return o
	}
	mayOpen := !s.calmSince.IsZero() && time.Since(s.calmSince) >= r.Settle
	if mayOpen || time.Since(s.diagnosedAt) >= time.Duration(len(view.Members()))*diagnosisPause {
		s.finding, _ = collect.Find(findingObstacles(view.View, r, s.cfg.Diagnose(ctx, view)), obstacle.exists)
		s.diagnosedAt = time.Now()
	}
	return s.finding
}
