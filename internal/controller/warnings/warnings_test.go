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

func TestAcknowledgementCoversOnlyItsCause(t *testing.T) {
	store := controllertest.NewStore(t)
	env := controller.Env{Store: store, Now: time.Now}
	sync := func(problem state.Problem) error {
		observed := Observed{Type: problem.Type}
		observed.Add(problem)
		return Sync(t.Context(), env, store.Local().View, observed)
	}
	raise := func(problem state.Problem) error { return Raise(t.Context(), env, problem) }
	for _, report := range []func(state.Problem) error{sync, raise} {
		for _, step := range []struct{ kind, message, status string }{
			{state.WarnUnhealthy, "no answer from server1 for 900 ms", api.WarningNew},
			{state.WarnUnhealthy, "no answer from server1 for 1m2.5s", api.WarningAcknowledged},
			{state.WarnUnhealthy, "no answer from server2 for 1m2.5s", api.WarningNew},
			{state.WarnUnhealthy, "the database is corrupt", api.WarningNew},
			{state.WarnUnknownData, "2 volumes", api.WarningNew},
			{state.WarnUnknownData, "3 volumes", api.WarningNew},
		} {
			problem := state.Problem{Type: step.kind, Severity: api.WarningLow, Message: step.message}
			if err := report(problem); err != nil {
				t.Fatal(err)
			}
			w := Open(store.Local().View, problem)
			if string(w.Status) != step.status {
				t.Errorf("%s: the warning is %s", step.message, w.Status)
			}
			acknowledgement := state.WarningStatus{UUID: w.UUID, Status: api.WarningAcknowledged}
			if err := env.Propose(t.Context(), state.KindWarningStatus, acknowledgement, nil); err != nil {
				t.Fatal(err)
			}
		}
	}
}
