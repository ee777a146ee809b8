package localstore

import "testing"

func TestHookRunSurvivesARestart(t *testing.T) {
	s := mustOpen(t, newPath(t))
	for _, id := range []string{"rollout-1", "rollout-2", ""} {
		must(t, s.SetHookRun(id))
		s = reopened(t, s)
		if got, err := s.HookRun(); got != id || err != nil {
			t.Errorf("got %q, %v, want %q", got, err, id)
		}
	}
}
