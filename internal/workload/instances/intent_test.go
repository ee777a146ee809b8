package instances

import (
	"cmp"
	"strings"
	"testing"
)

var intentStates = []intentState{
	intentStopped, intentDue, intentRunning, intentStopping, intentOutlasted, intentBackoff, intentFailed, intentParked,
}

func TestIntentAfterEveryPairOfStateAndEvent(t *testing.T) {
	const cause = "it was killed"
	// The columns are those of intentStates, and a dot stands for no change.
	for e, row := range map[event]string{
		{kind: eventWanted}:                                    "due     .       .       .       .       .       .       due",
		{kind: eventStopped}:                                   ".       stopped stopped stopped stopped stopped stopped stopped",
		{kind: eventUnblocked}:                                 ".       .       .       .       .       due     due     .",
		{kind: eventStarted}:                                   "running running .       running running running running running",
		{kind: eventStartFailed, cause: cause}:                 ".       .       due     due     due     due     due     .",
		{kind: eventStartFailed, cause: cause, restarts: true}: ".       backoff backoff backoff backoff .       backoff .",
		{kind: eventRestartsDisabled}:                          ".       .       .       .       .       stopped .       .",
		{kind: eventStopRequested}:                             ".       .       stopping .      stopping .      .       .",
		{kind: eventOutlasted}:                                 ".       .       outlasted outlasted .   .       .       .",
		{kind: eventKeepsRunning}:                              ".       .       .       running running .       .       .",
		{kind: eventInterrupted}:                               ".       .       due     due     due     .       .       .",
		{kind: eventRebooted}:                                  ".       .       due     stopped due     .       .       .",
		{kind: eventPoweredOff}:                                ".       .       stopped stopped stopped .       .       .",
		{kind: eventPoweredOff, restarts: true}:                ".       .       backoff stopped backoff .       .       .",
		{kind: eventCrashed, cause: cause}:                     ".       .       parked  stopped parked  .       .       .",
		{kind: eventCrashed, cause: cause, restarts: true}:     ".       .       backoff stopped backoff .       .       .",
	} {
		for n, want := range strings.Fields(row) {
			before := intent{state: intentStates[n]}
			after := before.next(e)
			if want == "." && after.state != before.state || want != "." && cmp.Or(string(after.state), "stopped") != want {
				t.Errorf("%q after %+v is %q, want %q", before.state, e, after.state, want)
			}
			// A backoff without a cause follows the guest's own power-off.
			mayEndTheWish := e.kind == eventStopped || e.kind == eventPoweredOff || e.kind == eventRestartsDisabled || before.state == intentStopping
			if before.state != intentStopped && after.state == intentStopped && !mayEndTheWish {
				t.Errorf("%+v ends the wish to run in the state %q", e, before.state)
			}
		}
	}
}

func TestIntentRecordsItsFailureAtTheThirdStart(t *testing.T) {
	for restarts, last := range map[bool]intentState{false: intentFailed, true: intentBackoff} {
		i := intent{state: intentDue}
		for attempt := 1; attempt <= maxStartFailures; attempt++ {
			i = i.next(event{kind: eventStartFailed, cause: "no init", restarts: restarts})
			if (i.failure() != "") != (attempt == maxStartFailures) || i.outage() != "its start failed: no init" {
				t.Errorf("after attempt %d: %+v", attempt, i)
			}
		}
		if i.state != last || !i.isRunningInRow() {
			t.Errorf("the intent is %+v", i)
		}
		if got := i.next(event{kind: eventRestartsDisabled}); restarts && (got.state != intentParked || got.failure() != "no init") {
			t.Errorf("without its restarts, the intent is %+v", got)
		}
	}
}
