package instances

import "cmp"

// maxStartFailures is how often the daemon tries to start a container that is not restarted automatically.
const maxStartFailures = 3

// An intent says whether a container should run, and why it does not. Only next changes it. The row stores a part of it, from which
// the next daemon or the next owner continues: see isRunningInRow and failure.
type intent struct {
	state intentState
	// cause is the error of the last start or, if failures is 0, how the container has exited; "" after its own power-off.
	cause string
	// failures counts the starts that have failed in a row.
	failures int
}

type intentState string

const (
	intentStopped   intentState = ""          // nobody wants it to run
	intentDue       intentState = "due"       // it starts as soon as its member may run it
	intentRunning   intentState = "running"   // also while the daemon shuts it down in order to start it again
	intentStopping  intentState = "stopping"  // a user's stop is waiting for its exit
	intentOutlasted intentState = "outlasted" // it runs, and the evacuation of its member has stopped waiting
	intentBackoff   intentState = "backoff"   // it starts when the delay of an automatic restart is over
	intentFailed    intentState = "failed"    // its starts have failed; it is due again when an obstacle may have ended
	intentParked    intentState = "parked"    // it is down without anybody's stop, and only a request starts it
)

// An event is something that has happened to a container.
type event struct {
	kind eventKind
	// cause describes eventCrashed and eventStartFailed.
	cause string
	// restarts says that automatic restarts apply to eventPoweredOff, eventCrashed or eventStartFailed.
	restarts bool
}

type eventKind string

const (
	eventWanted    eventKind = "wanted"    // the row, or boot.autostart=true at a boot, says that it should run here
	eventStopped   eventKind = "stopped"   // by a user, by boot.autostart=false at a boot, or in the row
	eventUnblocked eventKind = "unblocked" // something has changed that may have made its start fail

	eventStarted          eventKind = "started"           // the daemon has seen it running
	eventStartFailed      eventKind = "start failed"      // nobody will try again unless the daemon does
	eventRestartsDisabled eventKind = "restarts disabled" // by a change of its keys

	eventStopRequested eventKind = "stop requested" // by a user
	eventOutlasted     eventKind = "outlasted"      // it has not shut down for an evacuation, which may not kill it
	eventKeepsRunning  eventKind = "keeps running"  // the stop has failed, or that evacuation has ended or may kill now

	eventInterrupted eventKind = "interrupted" // the daemon has ended its run
	eventRebooted    eventKind = "rebooted"    // it has exited for a reboot, or after a shutdown that the daemon has asked for
	eventPoweredOff  eventKind = "powered off" // it has halted by itself, or its program has succeeded
	eventCrashed     eventKind = "crashed"     // its init was killed, or its program has failed
)

// next returns the intent after an event. The wish to run ends only by a user's stop, by the guest's own power-off, or by
// boot.autostart=false at a boot. An event that cannot happen in a state changes nothing.
func (i intent) next(e event) intent {
	hasRun := i.state == intentRunning || i.state == intentOutlasted || i.state == intentStopping
	isRetried := i.state == intentDue || i.state == intentBackoff || i.state == intentFailed
	isExit := e.kind == eventRebooted || e.kind == eventPoweredOff || e.kind == eventCrashed
	switch {
	case e.kind == eventStarted,
		e.kind == eventKeepsRunning && hasRun:
		return intent{state: intentRunning}
	case e.kind == eventStopRequested && hasRun:
		return intent{state: intentStopping}
	case e.kind == eventOutlasted && hasRun:
		return intent{state: intentOutlasted}
	case e.kind == eventStopped,
		isExit && i.state == intentStopping:
		return intent{}
	case e.kind == eventWanted && !i.isRunningInRow(),
		e.kind == eventUnblocked && isRetried,
		e.kind == eventInterrupted && hasRun,
		e.kind == eventRebooted && hasRun:
		return intent{state: intentDue}
	case isExit && hasRun && e.restarts:
		return intent{state: intentBackoff, cause: e.cause}
	case isExit && hasRun:
		return intent{cause: e.cause}.withoutRestart()
	case e.kind == eventRestartsDisabled && i.state == intentBackoff:
		return i.withoutRestart()
	case e.kind == eventStartFailed && i.isRunningInRow():
		return i.afterFailedStart(e)
	}
	return i
}

// withoutRestart returns the intent of a container that the daemon does not start again.
func (i intent) withoutRestart() intent {
	if i.cause == "" {
		return intent{}
	}
	i.state = intentParked
	return i
}

func (i intent) afterFailedStart(e event) intent {
	failed := intent{state: intentDue, cause: e.cause, failures: i.failures + 1}
	switch {
	case e.restarts:
		failed.state = intentBackoff
	case failed.failures >= maxStartFailures:
		failed.state = intentFailed
	}
	return failed
}

// isRunningInRow returns Instance.Running, by which the next daemon or owner starts the container.
func (i intent) isRunningInRow() bool { return i.state != intentStopped && i.state != intentParked }

// failure returns Instance.Failure, which raises a warning.
func (i intent) failure() string {
	if i.state == intentParked || i.failures >= maxStartFailures {
		return i.cause
	}
	return ""
}

// outage says why a wanted container is down; "" if the intent does not tell.
func (i intent) outage() string {
	switch {
	case i.failures > 0:
		return "its start failed: " + i.cause
	case i.state == intentBackoff:
		return cmp.Or(i.cause, "it exited")
	}
	return i.cause
}

// report tells the runner's intent of an event without details.
func (r *runner) report(kind eventKind) { r.intent = r.intent.next(event{kind: kind}) }
