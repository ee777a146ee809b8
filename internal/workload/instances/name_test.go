package instances

import (
	"testing"

	"incusd/internal/state"
)

func TestHintsNameTheProjectOfAnInstance(t *testing.T) {
	for project, want := range map[string]string{"default": "web", "shop": "web --project shop"} {
		if got := commandTarget(&state.Instance{Name: "web", Project: project}); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}
