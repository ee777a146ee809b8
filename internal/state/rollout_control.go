package state

import (
	"maps"
	"slices"

	"incusd/api"
	"incusd/internal/base/collect"
)

// RolloutControl is the body of "rollout.control", an administrator's request; see api.RolloutStatePost. A request whose result
// holds already succeeds. It is rejected with NotFound without a rollout, and with Conflict if the status does not permit it.
type RolloutControl struct {
	Action string `json:"action"`
	// ID, if set, is that of the rollout that the proposer means.
	ID string `json:"id,omitempty"`
	// Member is the ID of the member to skip.
	Member string   `json:"member,omitempty"`
	Ignore []string `json:"ignore,omitempty"`
}

// ErrNoRollout returns the error of a request for the rollout of a cluster that has had none.
func ErrNoRollout() error {
	return api.Errorf(api.NotFound, "There has been no rollout").WithHint("start one with incus cluster reboot or incus cluster upgrade")
}

func applyRolloutControl(tx *transaction, b *RolloutControl) (any, error) {
	r, ok := rolloutOf(tx.Txn)
	if !ok {
		return nil, ErrNoRollout()
	}
	r = r.clone()
	var err error
	switch {
	case b.ID != "" && b.ID != r.ID:
		err = api.Errorf(api.Conflict, "Another rollout has started")
	case b.Action == api.RolloutFinish:
		err = tx.releaseFormat(r)
	case b.Action == api.RolloutCancel:
		err = tx.cancelRollout(r)
	case r.Status != api.RolloutRunning && r.Status != api.RolloutPaused:
		err = errRolloutStatus(r)
	case b.Action == api.RolloutPause:
		tx.pauseRollout(r)
	case b.Action == api.RolloutResume:
		r.Ignore = collect.Union(r.Ignore, b.Ignore...)
		tx.acceptExits(r)
		tx.retryRollout(r)
	case b.Action == api.RolloutSkip:
		err = tx.skipMember(r, b.Member)
	default:
		err = badRequest("%q is not a change of a rollout", b.Action)
	}
	if err != nil {
		return nil, err
	}
	tx.storeRollout(r)
	return nil, nil
}

func errRolloutStatus(r *Rollout) error {
	return api.Errorf(api.Conflict, "The rollout is %s", r.Status).WithHint("see incus cluster rollout show")
}

func (tx *transaction) pauseRollout(r *Rollout) {
	if r.Status == api.RolloutRunning {
		r.Status, r.Waiting = api.RolloutPaused, ""
		tx.emitRollout(r, "paused")
	}
}

// acceptExits waives the expectations for the containers whose exit has paused the rollout, unless they were started again.
func (tx *transaction) acceptExits(r *Rollout) {
	r.Expected = maps.Clone(r.Expected)
	for _, id := range r.Exited {
		if i, ok := tx.view().Instance(id); ok && !i.Running {
			tx.setWaived(r.Expected, id, true)
		}
	}
}

// retryRollout resumes a paused rollout. After a failure, the step is attempted again.
func (tx *transaction) retryRollout(r *Rollout) {
	if r.Failure != "" {
		r.beginStep(r.Step)
	}
	if r.Status == api.RolloutPaused {
		tx.resumeRollout(r)
	}
}

// releaseFormat ends the hold on the store format.
func (tx *transaction) releaseFormat(r *Rollout) error {
	if r.IsActive() && r.Action == api.RolloutUpgrade {
		return api.Errorf(api.Conflict, "The upgrade is %s, and has not passed its last gate", r.Status).
			WithHint("let it end, or end it with incus cluster rollout cancel; then repeat this command")
	}
	if r.Held {
		r.Held = false
		tx.emitRollout(r, "released")
	}
	return nil
}

// cancelRollout ends the rollout once the current turn has ended. A repeated request no longer waits for a reboot or an installation.
func (tx *transaction) cancelRollout(r *Rollout) error {
	isAbrupt := r.Failure != "" || r.Status == api.RolloutCanceling
	switch {
	case r.Status == api.RolloutFinished:
		return errRolloutStatus(r)
	case r.Status == api.RolloutCanceled:
		return nil
	}
	r.Failure, r.Hint = "", ""
	if r.Turn().Member == "" {
		tx.endRollout(r, api.RolloutCanceled)
		return nil
	}
	r.Status = api.RolloutCanceling
	tx.windDown(r, "the rollout was canceled", isAbrupt)
	return nil
}

// skipMember makes the gate ignore a member, and ends or drops its turn. That resumes a rollout that the member may have stopped.
func (tx *transaction) skipMember(r *Rollout, id string) error {
	const note = "an administrator has skipped it"
	m, ok := activeMember(tx.Txn, id)
	if !ok {
		return refuse(api.MemberNotFound)
	}
	r.Skipped = collect.Union(r.Skipped, id)
	isDue, hasFailed := r.Turn().Member == id, r.Failure != ""
	if isDue && hasFailed {
		tx.resumeRollout(r)
	} else if hasFailed && (m.Offline || r.Step == api.RolloutStepGate) {
		tx.retryRollout(r)
	}
	if isDue {
		tx.windDown(r, note, hasFailed || r.Ending || m.Offline)
		return nil
	}
	for n, turn := range r.Turns {
		// No gate verifies the version of a skipped member, so its installation no longer counts as done.
		if turn.Member == id && (turn.Outcome == "" || turn.Outcome == api.RolloutStepDone && r.Action == api.RolloutUpgrade) {
			r.Turns[n].Outcome, r.Turns[n].Note = api.RolloutStepSkipped, note
		}
	}
	return nil
}

// windDown makes the current turn end early. Steps in which the member changes nothing end at once.
func (tx *transaction) windDown(r *Rollout, note string, isAbrupt bool) {
	if !r.Ending && r.Step != api.RolloutStepRestore {
		r.Turns[r.Current].Note = note
	}
	r.Ending, r.Abrupt = true, r.Abrupt || isAbrupt
	if r.Step == api.RolloutStepGate || r.Step == api.RolloutStepReplicas || r.Step == api.RolloutStepFetch {
		tx.endStep(r)
	}
}

// openTurnOf returns the turn of a member unless it has ended; otherwise nil.
func (r *Rollout) openTurnOf(member string) *RolloutTurn {
	n := slices.IndexFunc(r.Turns, func(t RolloutTurn) bool { return t.Member == member && t.Outcome == "" })
	if n < 0 || !r.IsActive() {
		return nil
	}
	return &r.Turns[n]
}
