package rollout

import (
	"fmt"
	"strings"
	"testing"

	"incusd/api"
	"incusd/internal/state"
)

func TestShowExplainsEachWait(t *testing.T) {
	for _, test := range []struct {
		name   string
		change func(*scenario)
		want   string
	}{
		{"a new step", unchanged, "checking the cluster | m2 gate | m3 pending"},
		{"a report", func(s *scenario) { s.rollout.Waiting = "m3 is offline" }, "m3 is offline | m2 gate | m3 pending"},
		{
			"a reboot", func(s *scenario) {
				s.rollout.Step, s.rollout.Waiting, s.m2.Offline = api.RolloutStepReboot, "earlier", true
			},
			"waiting for m2 to return | m2 reboot | m3 pending",
		},
		{
			"a pause", func(s *scenario) { paused(s.rollout) },
			"An administrator has paused the rollout incus cluster rollout resume | m2 gate | m3 pending",
		},
		{
			"a failure", func(s *scenario) { paused(s.rollout); s.rollout.Failure, s.rollout.Hint = "failure", "hint" },
			"failure hint | m2 gate | m3 pending",
		},
		{
			"a skipped member", func(s *scenario) {
				s.rollout.Current, s.m2.Maintenance = 1, state.MaintenanceEvacuated
				s.rollout.Turns[0] = state.RolloutTurn{Member: "id-2", Outcome: api.RolloutStepSkipped, Evacuated: true, Note: "it was offline"}
			},
			"checking the cluster | m2 skipped it was offline; it stays evacuated until incus cluster restore m2 | m3 gate",
		},
	} {
		s := newScenario()
		test.change(s)
		s.Add("rollout", s.rollout)
		shown, err := Show(s.View(t))
		text := fmt.Sprintln(shown.Waiting, shown.Reason, shown.Hint)
		for _, m := range shown.Members {
			text += fmt.Sprintln("|", m.Name, m.Step, m.Note)
		}
		if got := strings.Join(strings.Fields(text), " "); got != test.want || err != nil {
			t.Errorf("%s: got %q, %v, want %q", test.name, got, err, test.want)
		}
	}
}
