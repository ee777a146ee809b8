package rollout

import (
	"cmp"
	"fmt"
	"strings"

	"incusd/api"
	"incusd/internal/shared/textfmt"
	"incusd/internal/state"
)

// activities describe the steps while no member has reported more.
var activities = map[state.RolloutStep]string{
	api.RolloutStepGate:         "checking the cluster",
	api.RolloutStepEvacuate:     "moving its instances away",
	api.RolloutStepReplicas:     "checking the replicas",
	api.RolloutStepBeforeReboot: "preparing the reboot",
	api.RolloutStepReboot:       "rebooting",
	api.RolloutStepFetch:        "fetching the package",
	api.RolloutStepInstall:      "installing the package",
	api.RolloutStepRestore:      "moving its instances back",
}

// Show returns the rollout in progress, or the last one. It fails with NotFound if there has been none.
func Show(view *state.View) (api.Rollout, error) {
	r, ok := view.Rollout()
	if !ok {
		return api.Rollout{}, state.ErrNoRollout()
	}
	shown := api.Rollout{
		ID: r.ID, Action: r.Action, Status: string(r.Status), Version: r.Version(), Scheduled: r.Scheduled, Held: r.Held,
		AllowOutage: r.AllowOutage, Ignore: r.Ignore, Settle: textfmt.Duration(r.Settle), Timeout: textfmt.Duration(r.Timeout),
		StartedAt: r.StartedAt, EndedAt: r.EndedAt, Member: view.MemberName(r.Turn().Member), Step: string(r.Step),
		Reason: r.Failure, Hint: cmp.Or(r.Hint, r.NextCommand()), Members: []api.RolloutMember{},
	}
	if r.Backup != "" {
		shown.Backup = view.MemberName(r.Source) + ":" + r.Backup
	}
	if r.Status == api.RolloutPaused {
		shown.Reason = cmp.Or(r.Failure, "An administrator has paused the rollout")
	} else if m, ok := view.Member(r.Turn().Member); ok && m.Offline && !isLeadersStep(r.Step) {
		shown.Waiting = "waiting for " + m.Name + " to return"
	} else {
		shown.Waiting = cmp.Or(r.Waiting, activities[r.Step])
	}
	for _, turn := range r.Turns {
		shown.Members = append(shown.Members, showTurn(view, r, turn))
	}
	return shown, nil
}

func showTurn(view *state.View, r *state.Rollout, turn state.RolloutTurn) api.RolloutMember {
	shown := api.RolloutMember{
		Name: cmp.Or(view.MemberName(turn.Member), turn.Member), Step: cmp.Or(turn.Outcome, api.RolloutStepPending),
		StartedAt: turn.StartedAt, EndedAt: turn.EndedAt, Note: turn.Note, Hooks: turn.Hooks,
	}
	if turn.Member == r.Turn().Member {
		shown.Step = string(r.Step)
	}
	if m, ok := view.Member(turn.Member); ok && turn.Outcome != "" && turn.Evacuated && m.Maintenance == state.MaintenanceEvacuated {
		shown.Note += fmt.Sprintf("; it stays evacuated until incus cluster restore %s", m.Name)
	}
	if turn.Killed != "" {
		shown.Note = strings.TrimPrefix(shown.Note+"; "+turn.Killed, "; ")
	}
	return shown
}
