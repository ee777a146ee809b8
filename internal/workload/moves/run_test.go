package moves

import (
	"testing"

	"incusd/internal/state"
)

func TestPlan(t *testing.T) {
	for _, c := range []struct {
		name         string
		phase        state.MovePhase
		member       string
		sourceOnline bool
		want         step
	}{
		{"interrupted on the source", state.MoveCopying, "source", true, stepAbort},
		{"being received", state.MoveCopying, "target", true, stepNone},
		{"source offline", state.MoveCopying, "target", false, stepAbort},
		{"another member's", state.MoveCopying, "other", false, stepNone},
		{"switched", state.MoveStarting, "source", true, stepNone},
		{"switched, source offline", state.MoveStarting, "target", false, stepNone},
		{"done", state.MoveDone, "source", true, stepCleanUp},
		{"cleaned already", state.MoveAborted, "target", true, stepNone},
	} {
		m := &state.Move{Source: "source", Target: "target", Phase: c.phase}
		if c.phase == state.MoveAborted {
			m.Cleaned = []string{"target"}
		}
		if got := plan(m, c.member, c.sourceOnline); got != c.want {
			t.Errorf("%s: got %q, want %q", c.name, got, c.want)
		}
	}
}
