package refill

import (
	"testing"
	"time"

	"incusd/api"
	"incusd/internal/controller"
	"incusd/internal/controller/controllertest"
	"incusd/internal/state"
)

func TestRecordIsUndecidedInAViewFromBeforeItsMark(t *testing.T) {
	store := controllertest.NewStore(t)
	env := controller.Env{Store: store, Now: time.Now}
	apply := func(kind string, body any) {
		t.Helper()
		if err := env.Propose(t.Context(), kind, body, nil); err != nil {
			t.Fatal(err)
		}
	}
	apply(state.KindEntityRecover, state.EntityRecover{ID: "p1", Kind: state.EntityPool, Name: "local", Type: "dir", MemberID: store.ID(), Mark: "m0"})
	for _, id := range []string{"lost", "found"} {
		apply(state.KindEntityRecover, state.EntityRecover{
			ID: id, Kind: state.EntityVolume, Project: "default", Pool: "local", Name: id, Type: api.VolumeFilesystem, MemberID: store.ID(),
		})
	}
	before := store.Local().View
	apply(state.KindDataReport, state.DataReport{MemberID: store.ID(), Findings: []state.DataFinding{{ID: "lost", Pool: "local", Missing: true}}})
	s := New(Config{Env: env})
	s.surveyed.Store(&outcome{cluster: before.Cluster().ID})

	for _, view := range []*state.View{before, store.Local().View} {
		for _, id := range []string{"lost", "found"} {
			p, _ := view.Subject(id)
			if got, want := s.IsUndecided(view, p), view == before && id == "lost"; got != want {
				t.Errorf("%s, marked %v: undecided is %v", id, p.IsMarked(), got)
			}
		}
	}
}
