package warnings

import (
	"maps"
	"strings"
	"testing"
	"time"

	"incusd/api"
	"incusd/internal/controller"
	"incusd/internal/controller/controllertest"
	"incusd/internal/state"
)

func TestSyncChangesOnlyTheWarningsThatDiffer(t *testing.T) {
	store := controllertest.NewStore(t)
	env := controller.Env{Store: store, Now: time.Now}
	other := state.Problem{Type: state.WarnSchedule, Member: store.ID(), Entity: "a", Severity: api.WarningLow, Message: "of another type"}
	if err := Raise(t.Context(), env, other); err != nil {
		t.Fatal(err)
	}
	long := strings.Repeat("x", 2*state.MaxReason)
	for _, step := range []struct {
		name      string
		messages  map[string]string // by entity
		undecided string
		proposes  bool
		counts    map[string]int // of the open warnings afterwards
	}{
		{"new problems", map[string]string{"a": "one", "b": long}, "", true, map[string]int{"a": 1, "b": 1}},
		{"the same problems", map[string]string{"a": "one", "b": long}, "", false, map[string]int{"a": 1, "b": 1}},
		{"another message", map[string]string{"a": "two", "b": long}, "", true, map[string]int{"a": 2, "b": 1}},
		{"an undecided entity", nil, "a", true, map[string]int{"a": 2}},
		{"a problem returns", map[string]string{"b": long}, "", true, map[string]int{"b": 2}},
	} {
		observed := Observed{Type: state.WarnImage, Member: store.ID(), Undecided: map[string]bool{step.undecided: true}}
		for entity, message := range step.messages {
			observed.Add(state.Problem{Entity: entity, Severity: api.WarningLow, Message: message})
		}
		before := store.Local().View
		if err := Sync(t.Context(), env, before, observed); err != nil {
			t.Fatal(err)
		}
		after := store.Local().View
		if proposed := after.Index() > before.Index(); proposed != step.proposes || proposed == InSync(before, observed) {
			t.Errorf("%s: proposed: %t; in sync: %t", step.name, proposed, InSync(before, observed))
		}
		counts := map[string]int{}
		for _, problem := range after.OpenWarnings(state.WarnImage) {
			counts[problem.Entity] = Open(after, problem).Count
		}
		if !maps.Equal(counts, step.counts) {
			t.Errorf("%s: got %v, want %v", step.name, counts, step.counts)
		}
	}

	open := Open(store.Local().View, other)
	if open == nil {
		t.Fatal("Sync has resolved a warning of another type")
	}
	if err := Resolve(t.Context(), env, open); err != nil || Open(store.Local().View, other) != nil {
		t.Errorf("the warning is not resolved: %v", err)
	}
}
