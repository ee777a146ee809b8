package state

import (
	"cmp"
	"slices"
	"strings"

	"incusd/api"
	"incusd/internal/base/collect"
)

// The outcomes of a RolloutReport.
const (
	// StepWaits says what the step waits for, and StepProgresses also postpones its timeout.
	StepWaits      = "waits"
	StepProgresses = "progresses"
	StepDone       = "done"
	// StepOmitted ends a step of a turn that is ending, without its effect. Its text, if any, replaces the turn's note.
	StepOmitted = "omitted"
	// StepFailed pauses the rollout. A turn that is ending continues instead.
	StepFailed = "failed"
	// StepUndone is StepFailed for a member that is no longer evacuated. The turn resumes with the evacuation.
	StepUndone = "undone"
	// StepAbandoned skips a member without restoring it, because it is gone or does not answer.
	StepAbandoned = "abandoned"
)

// RolloutReport is the body of "rollout.report": the leader or the member whose turn it is reports on the current step. It is
// rejected with Conflict unless ID and Attempt are current.
type RolloutReport struct {
	ID      string `json:"id"`
	Attempt uint64 `json:"attempt"`
	Outcome string `json:"outcome"`
	// Text is what the step waits for, or why it has failed or is abandoned. Hint is the next step after a failure.
	Text string `json:"text,omitempty"`
	Hint string `json:"hint,omitempty"`
	// Exited becomes Rollout.Exited.
	Exited []string `json:"exited,omitempty"`
	// BootID is that of the member's host. Only the first one of a turn is kept.
	BootID string `json:"boot_id,omitempty"`
	// Hook, if set, replaces the turn's result of that hook.
	Hook *api.RolloutHook `json:"hook,omitempty"`
	// Killed is added to RolloutTurn.Killed.
	Killed string `json:"killed,omitempty"`
}

func (b *RolloutReport) requires() Feature { return requiredIf(b.Killed != "", FeatureKills) }

func applyRolloutReport(tx *transaction, b *RolloutReport) (any, error) {
	r, ok := rolloutOf(tx.Txn)
	if !ok || !r.IsActive() || r.ID != b.ID || r.Attempt != b.Attempt {
		return nil, api.Errorf(api.Conflict, "The rollout has moved on")
	}
	r = r.clone()
	if r.Current < len(r.Turns) {
		r.Turns[r.Current].record(b)
	}
	text := TruncateReason(b.Text)
	switch b.Outcome {
	case StepProgresses:
		r.Progress++
		fallthrough
	case StepWaits:
		r.Waiting = text
		rolloutTable.put(tx, r)
		return nil, nil
	case StepDone:
		if r.Status == api.RolloutPaused && r.Step == api.RolloutStepGate {
			return nil, api.Errorf(api.Conflict, "The rollout is paused") // the gate must be passed after the pause
		}
		if r.Step == api.RolloutStepReboot || r.Step == api.RolloutStepInstall {
			r.Turns[r.Current].Note = "" // the turn has had its effect, even if it was skipped or canceled meanwhile
		}
		tx.endStep(r)
	case StepOmitted:
		if !r.Ending {
			return nil, badRequest("the turn is not ending")
		}
		r.Turns[r.Current].Note = cmp.Or(text, r.Turns[r.Current].Note)
		tx.endStep(r)
	case StepFailed, StepUndone:
		pauses := !r.Ending && r.Failure == ""
		tx.failStep(r, text, TruncateReason(b.Hint))
		if pauses {
			r.Exited = b.Exited
		}
		if pauses && b.Outcome == StepUndone {
			r.beginStep(api.RolloutStepEvacuate)
		}
	case StepAbandoned:
		if r.Current == len(r.Turns) {
			return nil, badRequest("the last gate has no member")
		}
		r.Turns[r.Current].Note = text
		if r.Failure != "" && r.Status == api.RolloutPaused {
			tx.resumeRollout(r)
		}
		tx.endTurn(r, api.RolloutStepSkipped)
	default:
		return nil, badRequest("%q is not the outcome of a step", b.Outcome)
	}
	tx.storeRollout(r)
	return nil, nil
}

// record keeps the facts of a report.
func (t *RolloutTurn) record(b *RolloutReport) {
	if t.BootID == "" {
		t.BootID = truncate(b.BootID, maxKeyText)
	}
	if b.Killed != "" {
		t.Killed = TruncateReason(strings.TrimPrefix(t.Killed+"; "+b.Killed, "; "))
	}
	if b.Hook != nil {
		hook := *b.Hook
		hook.Output = truncate(hook.Output, MaxHookOutput)
		others := collect.Filter(t.Hooks, func(h api.RolloutHook) bool { return h.Name != hook.Name })
		t.Hooks = append(others, hook)
	}
}

// The functions below change a copy of the row, which their caller stores.

func (r *Rollout) beginStep(step RolloutStep) {
	r.Step, r.Waiting = step, ""
	r.Attempt++
}

// beginTurn begins the first turn from an index on that was not skipped, or the last gate.
func (tx *transaction) beginTurn(r *Rollout, index int) {
	for index < len(r.Turns) && r.Turns[index].Outcome != "" {
		index++
	}
	r.Current = index
	if index < len(r.Turns) {
		r.Turns[index].StartedAt = tx.now
	}
	r.beginStep(api.RolloutStepGate)
}

// rolloutSteps has the steps of each action, without the restoration.
var rolloutSteps = map[string][]RolloutStep{
	api.RolloutReboot: {
		api.RolloutStepGate, api.RolloutStepEvacuate, api.RolloutStepReplicas, api.RolloutStepBeforeReboot, api.RolloutStepReboot,
	},
	api.RolloutUpgrade: {api.RolloutStepGate, api.RolloutStepFetch, api.RolloutStepInstall},
}

// endStep begins the step or the turn after the current step, or ends the rollout.
func (tx *transaction) endStep(r *Rollout) {
	if r.Current == len(r.Turns) {
		r.Held = r.Held && (r.Hold || r.Action != api.RolloutUpgrade)
		tx.endRollout(r, api.RolloutFinished)
		return
	}
	steps, turn := rolloutSteps[r.Action], &r.Turns[r.Current]
	switch n := slices.Index(steps, r.Step); {
	case r.Step == api.RolloutStepRestore:
		turn.Evacuated = false
	case !r.Ending && n+1 < len(steps):
		r.beginStep(steps[n+1])
		if r.Step == api.RolloutStepInstall {
			r.beginProbation(turn.Member, tx.now)
		}
		return
	case turn.Evacuated:
		r.beginStep(api.RolloutStepRestore)
		return
	}
	if turn.Note != "" {
		tx.endTurn(r, api.RolloutStepSkipped)
	} else {
		tx.endTurn(r, api.RolloutStepDone)
	}
}

// failStep pauses the rollout. The first failure is kept. A turn that is ending only notes the failure.
func (tx *transaction) failStep(r *Rollout, reason, hint string) {
	switch {
	case r.Ending:
		r.Turns[r.Current].Note = reason
		if r.Step == api.RolloutStepRestore {
			tx.endTurn(r, api.RolloutStepSkipped)
		} else {
			tx.endStep(r)
		}
	case r.Failure == "":
		r.Status, r.Failure, r.Hint, r.Waiting = api.RolloutPaused, reason, hint, ""
		tx.emitRollout(r, "paused")
	}
}

func (tx *transaction) endTurn(r *Rollout, outcome string) {
	turn := &r.Turns[r.Current]
	turn.Outcome, turn.EndedAt = outcome, tx.now
	r.Ending, r.Abrupt = false, false
	if r.Status == api.RolloutCanceling {
		tx.endRollout(r, api.RolloutCanceled)
	} else {
		tx.beginTurn(r, r.Current+1)
	}
}

func (tx *transaction) endRollout(r *Rollout, status RolloutStatus) {
	r.Status, r.EndedAt = status, tx.now
	r.Step, r.Waiting, r.Expected, r.Exited = "", "", nil, nil
	r.Ending, r.Abrupt = false, false
	tx.emitRollout(r, string(status))
}

func (tx *transaction) resumeRollout(r *Rollout) {
	r.Status, r.Failure, r.Hint, r.Exited = api.RolloutRunning, "", "", nil
	tx.emitRollout(r, "resumed")
}
