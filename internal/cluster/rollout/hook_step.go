package rollout

import (
	"context"
	"errors"
	"fmt"
	"reflect"
	"slices"
	"strings"

	"incusd/api"
	"incusd/internal/host/hooks"
	"incusd/internal/state"
)

// hookOf has the steps that run a hook.
var hookOf = map[state.RolloutStep]string{
	api.RolloutStepBeforeReboot: hooks.BeforeReboot, api.RolloutStepReboot: hooks.Reboot, api.RolloutStepInstall: hooks.Upgrade,
}

// isSignal reports whether an exit status is that of a program that a signal has ended.
func isSignal(status int) bool { return status > 128 && status <= 128+64 }

// hookFacts is what a member knows about the hook of its current step.
type hookFacts struct {
	member, build string
	// absent says that the optional hook does not exist.
	absent bool
	// begun says that the local store has the run of this attempt, and result is the state of that run.
	begun  bool
	result hooks.Result
	// arrived says that the host has another boot ID, or the daemon the new version.
	arrived bool
	// hostStopping says that the host is shutting down.
	hostStopping bool
}

// nextHookReport returns what a member reports about a step with a hook, or that it should start the hook. An installation needs
// the exit status 0 in the current attempt, because a daemon of the new version does not prove that it is complete.
func nextHookReport(r *state.Rollout, f hookFacts) (rep report, start bool) {
	hook, run := hookOf[r.Step], f.result
	hasFailed := run.State == hooks.Exited && run.ExitStatus != 0
	if r.Step == api.RolloutStepReboot && (f.arrived || f.hostStopping || isSignal(run.ExitStatus)) {
		hasFailed = false // a shutdown kills the hook that has caused it
	}
	fail := func(what string) report {
		return failed(fmt.Sprintf("The hook %s on %s %s", hook, f.member, what),
			"see its output in incus cluster rollout show, and fix the cause")
	}
	switch {
	case hasFailed:
		return fail(fmt.Sprintf("has exited with status %d%s", run.ExitStatus, lastLine(run.Output))), false
	case run.State == hooks.Lost && r.Step != api.RolloutStepReboot:
		return fail("was interrupted, or could not record its exit status"), false
	case f.arrived && run.State == hooks.Exited, f.arrived && run.State != hooks.Running && r.Step == api.RolloutStepReboot:
		return done(), false
	case r.Ending && (!f.begun || r.Abrupt && r.Step == api.RolloutStepBeforeReboot):
		return report{Outcome: state.StepOmitted}, false
	case r.Ending && r.Abrupt && run.State != hooks.Running:
		note := "its hook " + hook + " has run without effect so far; make sure that no " + r.Action + " is pending"
		return report{Outcome: state.StepOmitted, Text: note}, false
	case !f.begun && r.Status == api.RolloutPaused:
		return report{}, false
	case !f.begun && f.absent:
		return done(), false
	case !f.begun:
		return report{}, true
	case run.State == hooks.NotStarted:
		return failed(fmt.Sprintf("The daemon of %s has stopped just before it started the hook %s", f.member, hook), "see its log"), false
	case run.State == hooks.Running:
		return waits("the hook " + hook + " is running"), false
	case r.Step == api.RolloutStepBeforeReboot:
		return done(), false
	case r.Step == api.RolloutStepReboot:
		return waits("the hook reboot has ended, and the host has not rebooted yet"), false
	}
	return waits(fmt.Sprintf("the hook upgrade has ended, and the daemon reports version %s instead of %s", f.build, r.Version())), false
}

// lastLine returns the last line of a hook's output after a colon; "" if there is no output.
func lastLine(output string) string {
	if output == "" {
		return ""
	}
	return fmt.Sprintf(": %.200s", output[strings.LastIndexByte(output, '\n')+1:])
}

// runID identifies the hook of the current attempt.
func runID(r *state.Rollout) string { return fmt.Sprintf("%s-%d", r.ID, r.Attempt) }

// runHook observes a step with a hook, and starts the hook if that is due.
func (s *Service) runHook(ctx context.Context, self *state.Member, r *state.Rollout) (report, error) {
	machine := s.cfg.Host.Describe()
	if r.Action == api.RolloutReboot && machine.BootID == "" {
		return failed(self.Name+" cannot read its boot ID", "mount /proc"), nil
	}
	f, err := s.observeHook(r, machine)
	if err != nil {
		return report{}, err
	}
	f.member, f.build = self.Name, machine.Build
	rep, start := nextHookReport(r, f)
	if start {
		return s.startHook(ctx, self, r, machine)
	}
	if r.Step == api.RolloutStepBeforeReboot && rep.Outcome == state.StepDone {
		rep.BootID = machine.BootID
	}
	if f.result.State != hooks.NotStarted {
		rep.Hook = newResult(r, f.result)
	}
	return rep, nil
}

func (s *Service) observeHook(r *state.Rollout, machine hooks.Machine) (f hookFacts, err error) {
	last, err := s.cfg.Records.HookRun()
	if err != nil {
		return f, err
	}
	f.begun = last == runID(r)
	if f.begun {
		f.result = s.cfg.Host.Result(last)
	}
	switch r.Step {
	case api.RolloutStepBeforeReboot:
		f.absent = errors.Is(s.cfg.Host.Check(hooks.BeforeReboot), hooks.ErrAbsent)
	case api.RolloutStepReboot:
		f.arrived = machine.BootID != r.Turn().BootID
		f.hostStopping = f.result.ExitStatus != 0 && s.cfg.HostStopping()
	case api.RolloutStepInstall:
		f.arrived = machine.Build == r.Version()
	}
	return f, nil
}

// newResult returns the result of the current step's hook; nil if the row has it already.
func newResult(r *state.Rollout, run hooks.Result) *api.RolloutHook {
	result := api.RolloutHook{Name: hookOf[r.Step], Output: run.Output}
	if run.State == hooks.Exited {
		result.ExitStatus = &run.ExitStatus
	}
	if slices.ContainsFunc(r.Turn().Hooks, func(known api.RolloutHook) bool { return reflect.DeepEqual(known, result) }) {
		return nil
	}
	return &result
}

// startHook starts the hook of the current step, if the cluster can spare this member.
func (s *Service) startHook(ctx context.Context, self *state.Member, r *state.Rollout, machine hooks.Machine) (report, error) {
	if rep := s.awaitWork(r); rep.Outcome != "" {
		return rep, nil
	}
	run := hooks.Run{ID: runID(r), Hook: hookOf[r.Step]}
	if r.Step == api.RolloutStepInstall {
		// The file may have been lost or damaged since it was fetched, as during a pause.
		path, err := s.obtainPackage(ctx, s.cfg.Store.Local().View, r, machine.Architecture)
		if err != nil {
			return failure(self.Name+" cannot fetch the package", err)
		}
		run.Package = path
	}
	if dir := s.cfg.Host.Busy(); dir != "" {
		return waits("an earlier hook is still running; see " + dir), nil
	}
	if objection, ok, err := s.confirm(ctx, r); !ok {
		return objection, err
	}
	if err := s.cfg.Records.SetHookRun(run.ID); err != nil {
		return failure(self.Name+" cannot record the step "+string(r.Step), err)
	}
	if err := s.cfg.Failpoint.At(PointRecorded); err != nil {
		return report{}, err
	}
	if objection, ok, err := s.confirm(ctx, r); !ok { // a slow disk may have held up the record
		return objection, errors.Join(err, s.cfg.Records.SetHookRun(""))
	}
	s.cfg.Log.Warn("starting a hook for the rollout", "hook", run.Hook)
	if err := s.cfg.Host.Start(ctx, run); err != nil {
		return failed(fmt.Sprintf("%s cannot start the hook %s: %v", self.Name, run.Hook, err), api.AsError(err).NextStep()), nil
	}
	return waits("the hook " + run.Hook + " is running"), nil
}

// confirm reports whether the step of r is still due, the cluster can spare this member, and no work has begun on it. If
// not, there may be an objection.
func (s *Service) confirm(ctx context.Context, r *state.Rollout) (objection report, ok bool, err error) {
	var hostWork string
	if r.Step == api.RolloutStepReboot { // logind may take seconds to answer, by which a view would be out of date
		hostWork = s.cfg.Host.RebootObstacle(ctx)
	}
	sv := s.survey(ctx, s.cfg.Store.Local().View)
	view, err := s.cfg.ReadWithin(ctx, storeTimeout)
	if err != nil {
		return report{}, false, err
	}
	now, isDue := s.dueIn(view.View)
	if !isDue || runID(now) != runID(r) || now.Status != api.RolloutRunning || now.Ending || s.cfg.Stopping() {
		return report{}, false, nil
	}
	if self, _ := view.Member(s.cfg.Store.ID()); r.Action == api.RolloutReboot && self.Maintenance != state.MaintenanceEvacuated {
		objection = failed(self.Name+" was restored before its reboot", "let it be evacuated again")
		objection.Outcome = state.StepUndone
		return objection, false, nil
	}
	if o := memberObstacle(view.View, now, sv); o.exists() {
		return waits(o.text), false, nil
	}
	if hostWork != "" {
		return waits(hostWork), false, nil
	}
	objection = s.awaitWork(now)
	return objection, objection.Outcome == "", nil
}
