package instances

import (
	"math/rand/v2"
	"testing"

	"incusd/api"
	"incusd/internal/state"
)

// The instance in both of its steady states.
var (
	wantRunning = desired{owner: ownedHere, phase: state.InstanceCreated, running: true, startReported: true}
	wantStopped = desired{owner: ownedHere, phase: state.InstanceCreated}
	running     = observed{status: api.Running, watched: true, plugged: true, intent: intent{state: intentRunning}}
	stopped     = observed{status: api.Stopped, intent: intent{state: intentDue}}
	exited      = observed{status: api.Stopped, watched: true, exit: event{kind: eventPoweredOff}, intent: running.intent}
)

func TestPlan(t *testing.T) {
	restarting := wantRunning
	restarting.autorestart, restarting.restartsUnhealthy = true, true
	due := func(o observed) observed {
		o.restartDue = true
		if o.status == api.Stopped {
			o.intent.state = intentBackoff
		}
		return o
	}
	for _, c := range []struct {
		name   string
		d      desired
		o      observed
		change func(d *desired, o *observed)
		want   step
	}{
		{"running as desired", wantRunning, running, func(*desired, *observed) {}, stepNone},
		{"stopped as desired", wantStopped, stopped, func(*desired, *observed) {}, stepNone},

		{"reassigned", wantRunning, running, func(d *desired, _ *observed) { d.owner = ownedThere }, stepKillStale},
		{"reassigned while frozen and unwatched", wantRunning, stopped, func(d *desired, o *observed) { d.owner, o.status = ownedThere, api.Frozen }, stepKillStale},
		{"fenced", wantRunning, stopped, func(d *desired, o *observed) { d.owner, o.plugged = ownedThere, true }, stepUnplug},
		{"deleted by its new owner", wantStopped, stopped, func(d *desired, _ *observed) { d.owner, d.phase = ownedThere, state.InstanceDeleting }, stepNone},
		{"no row", desired{}, running, func(*desired, *observed) {}, stepNone},
		{"row has returned", wantRunning, running, func(_ *desired, o *observed) { o.watched = false }, stepWatch},
		{"restored while deleting", wantRunning, running, func(d *desired, _ *observed) { d.owner, d.phase = ownerless, state.InstanceDeleting }, stepNone},
		{"creating, but has run", wantStopped, stopped, func(d *desired, o *observed) { d.phase, o.hasRun = state.InstanceCreating, true }, stepComplete},
		{"no owner", wantRunning, stopped, func(d *desired, _ *observed) { d.owner = ownerless }, stepNone},
		{"no owner, started here and exited", wantRunning, exited, func(d *desired, _ *observed) { d.owner = ownerless }, stepRecordExit},

		{"interrupted creation", wantStopped, stopped, func(d *desired, _ *observed) { d.phase = state.InstanceCreating }, stepDelete},
		{"interrupted deletion", wantStopped, stopped, func(d *desired, _ *observed) { d.phase = state.InstanceDeleting }, stepDelete},
		{"unknown phase", wantRunning, stopped, func(d *desired, _ *observed) { d.phase = "moving" }, stepNone},
		{"moving away", wantRunning, stopped, func(d *desired, _ *observed) { d.pending = state.OperationMove }, stepNone},
		{"moving away, unwatched", wantRunning, running, func(d *desired, o *observed) { d.pending, o.watched = state.OperationMove, false }, stepWatch},
		{"moving away, rebooted", wantRunning, exited, func(d *desired, o *observed) { d.pending, o.exit.kind = state.OperationMove, eventRebooted }, stepNone},
		{"arrived", wantRunning, stopped, func(d *desired, _ *observed) { d.pending, d.switched = state.OperationMove, true }, stepArrive},
		{"arrived and started", wantRunning, running, func(d *desired, _ *observed) { d.pending, d.switched = state.OperationMove, true }, stepArrive},
		{"arrived, offline", wantRunning, stopped, func(d *desired, _ *observed) { d.pending, d.switched, d.offline = state.OperationMove, true, true }, stepAwaitStore},
		{"interrupted rebuild", wantStopped, stopped, func(d *desired, _ *observed) { d.pending = state.OperationRebuild }, stepFinishRebuild},
		{"unused volume left, rebooted", wantRunning, exited, func(d *desired, o *observed) { d.pending, o.exit.kind = state.OperationRebuild, eventRebooted }, stepRestart},
		{"unused volume left, host booted", wantRunning, stopped, func(d *desired, _ *observed) { d.pending = state.OperationRebuild }, stepStart},
		{"unknown operation", wantRunning, stopped, func(d *desired, _ *observed) { d.pending = "future" }, stepNone},
		{"interrupted copy", wantRunning, running, func(_ *desired, o *observed) { o.mayBeFrozen = true }, stepThaw},
		{"interrupted start", wantRunning, running, func(d *desired, _ *observed) { d.startReported = false }, stepReportStart},
		{"power key changed by a user", wantRunning, running, func(d *desired, o *observed) { d.startReported, o.startReported = false, true }, stepNone},

		{"daemon restarted", wantRunning, running, func(_ *desired, o *observed) { o.watched = false }, stepWatch},
		{"configuration changed", wantRunning, running, func(_ *desired, o *observed) { o.configStale = true }, stepConfigure},
		{"row older than the container", wantStopped, running, func(*desired, *observed) {}, stepReportStart},

		{"exit not delivered yet", wantRunning, exited, func(_ *desired, o *observed) { o.exit = event{} }, stepNone},
		{"exited without a daemon", wantRunning, stopped, func(_ *desired, o *observed) { o.status = api.Stopping }, stepAwaitExit},
		{"exited with NICs", wantRunning, exited, func(_ *desired, o *observed) { o.plugged = true }, stepUnplug},
		{"powered off", wantRunning, exited, func(*desired, *observed) {}, stepRecordExit},
		{"rebooted", wantRunning, exited, func(_ *desired, o *observed) { o.exit.kind = eventRebooted }, stepRestart},
		{"rebooted during an evacuation", wantRunning, exited, func(d *desired, o *observed) { d.evacuated, o.exit.kind = true, eventRebooted }, stepNone},
		{"autorestart", restarting, exited, func(_ *desired, o *observed) { o.exit.restarts = true }, stepDelayRestart},
		{"autorestart offline", restarting, exited, func(d *desired, o *observed) { d.offline, o.exit.restarts = true, true }, stepDelayRestart},
		{"restart delayed", restarting, stopped, func(_ *desired, o *observed) { o.intent.state = intentBackoff }, stepNone},
		{"restart due", restarting, due(stopped), func(*desired, *observed) {}, stepRestartDelayed},
		{"restart due, switched off", wantRunning, due(stopped), func(*desired, *observed) {}, stepStayStopped},
		{"restart due, stopped by a user", restarting, due(stopped), func(d *desired, _ *observed) { d.running = false }, stepNone},
		{"restart due, evacuated", restarting, due(stopped), func(d *desired, _ *observed) { d.evacuated = true }, stepNone},
		{"restart due, unconfirmed", restarting, due(stopped), func(d *desired, _ *observed) { d.unconfirmed = true }, stepAwaitStore},
		{"unhealthy", restarting, due(running), func(*desired, *observed) {}, stepRestartUnhealthy},
		{"unhealthy during a move", restarting, due(running), func(d *desired, _ *observed) { d.pending = state.OperationMove }, stepNone},
		{"unhealthy, start forbidden", restarting, due(running), func(d *desired, _ *observed) { d.offline = true }, stepAwaitStore},
		{"unhealthy and reconfigured", restarting, due(running), func(_ *desired, o *observed) { o.configStale = true }, stepConfigure},
		{"unhealthy and reconfigured, offline", restarting, due(running), func(d *desired, o *observed) {
			d.offline, d.startsOffline, o.configStale = true, true, true
		}, stepRestartUnhealthy},
		{"autorestart after a stop", wantRunning, exited, func(_ *desired, o *observed) { o.exit.restarts, o.intent.state = true, intentStopping }, stepRecordExit},

		{"host booted", wantRunning, stopped, func(*desired, *observed) {}, stepStart},
		{"autostart gave up", wantRunning, stopped, func(_ *desired, o *observed) { o.intent.state = intentFailed }, stepNone},

		{"offline, host booted", wantRunning, stopped, func(d *desired, _ *observed) { d.offline, d.startsOffline = true, true }, stepStart},
		{"offline, start forbidden", wantRunning, stopped, func(d *desired, _ *observed) { d.offline = true }, stepAwaitStore},
		{"offline, rebooted", wantRunning, exited, func(d *desired, o *observed) { d.offline, d.startsOffline, o.exit.kind = true, true, eventRebooted }, stepRestart},
		{"offline, powered off", wantRunning, exited, func(d *desired, _ *observed) { d.offline = true }, stepRecordExit},
		{"offline, deleting", wantStopped, stopped, func(d *desired, _ *observed) { d.offline, d.phase = true, state.InstanceDeleting }, stepAwaitStore},
		{"offline, stopped locally", wantStopped, stopped, func(d *desired, _ *observed) { d.offline, d.unsaved = true, true }, stepAwaitStore},
		{"stopped locally", wantStopped, stopped, func(d *desired, _ *observed) { d.unsaved = true }, stepWriteBack},
		{"started locally and reassigned", wantRunning, running, func(d *desired, _ *observed) { d.unsaved, d.owner = true, ownedThere }, stepKillStale},
		{"started locally, no row", desired{}, running, func(d *desired, _ *observed) { d.unsaved = true }, stepNone},

		{"evacuating", wantRunning, running, func(d *desired, _ *observed) { d.evacuated = true }, stepEvacuate},
		{"evacuated", wantRunning, stopped, func(d *desired, _ *observed) { d.evacuated = true }, stepNone},
	} {
		c.change(&c.d, &c.o)
		if got := plan(c.d, c.o); got != c.want {
			t.Errorf("%s: %q, want %q", c.name, got, c.want)
		}
	}
}

func TestPlanDeletesAndStartsOnlyWhatTheRowSays(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	flip := func() bool { return random.IntN(2) == 0 }
	phases := []state.InstancePhase{state.InstanceCreating, state.InstanceCreated, state.InstanceDeleting, "moving"}
	statuses := []api.StatusCode{api.Stopped, api.Stopping, api.Starting, api.Running, api.Frozen}
	for range 100_000 {
		d := desired{
			owner: ownership(random.IntN(4)), phase: phases[random.IntN(4)], pending: []string{"", state.OperationRebuild, "future"}[random.IntN(3)],
			running: flip(), startReported: flip(), evacuated: flip(), autorestart: flip(),
			offline: flip(), startsOffline: flip(), unsaved: flip(), restartsUnhealthy: flip(),
		}
		o := observed{
			status: statuses[random.IntN(5)], watched: flip(), startReported: flip(), plugged: flip(), mayBeFrozen: flip(), hasRun: flip(),
			configStale: flip(), restartDue: flip(), intent: intent{state: intentStates[random.IntN(len(intentStates))]},
			exit: event{kind: []eventKind{"", eventRebooted, eventPoweredOff}[random.IntN(3)], restarts: flip()},
		}
		mine := d.owner == ownedHere || d.owner == ownerless
		allowed := true
		switch got := plan(d, o); {
		case d.offline && (got == stepKillStale || got == stepDelete || got == stepFinishRebuild || got == stepEvacuate),
			d.offline && !d.startsOffline && got.starts():
			allowed = false
		case !d.offline && d.owner == ownedThere && isActive(o.status):
			allowed = got == stepKillStale
		case got == stepDelete:
			allowed = d.owner == ownedHere && (d.phase == state.InstanceCreating && !o.hasRun || d.phase == state.InstanceDeleting)
		case got == stepFinishRebuild:
			allowed = mine && d.pending == state.OperationRebuild
		case got == stepStart, got == stepRestart, got == stepRestartDelayed:
			allowed = mine && d.phase == state.InstanceCreated && d.pending != "future" && !d.evacuated && o.status == api.Stopped
		}
		if !allowed {
			t.Fatalf("%q for %+v and %+v", plan(d, o), d, o)
		}
	}
}
