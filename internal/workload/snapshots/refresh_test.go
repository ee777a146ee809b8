package snapshots

import (
	"errors"
	"strings"
	"testing"
	"time"

	"incusd/api"
	"incusd/internal/controller/controllertest"
	"incusd/internal/state"
)

// The expectations in this package are those of docs/reference/snapshots.md.

func TestRefreshDeletesOnlySnapshotsThatCameFromItsSource(t *testing.T) {
	day := func(n int) time.Time { return time.Date(2026, 1, n, 0, 0, 0, 0, time.UTC) }
	originals := []*state.Snapshot{{ID: "a", Name: "a", CreatedAt: day(2)}, {ID: "b", Name: "b", CreatedAt: day(4)}}
	type has = []state.Snapshot
	for _, test := range []struct {
		name         string
		copy         has
		excludeOlder bool
		want         string // +ADDED -DELETED OLD>NEW
	}{
		{"no snapshots", nil, false, "+a +b"},
		{"copied before", has{{Name: "a", CreatedAt: day(2), CopiedFrom: "source"}}, false, "+b"},
		{"imported before", has{{Name: "a", CreatedAt: day(2), ImportedFrom: []string{"source"}}}, false, "+b"},
		{"copied, and gone from the source", has{{Name: "x", CopiedFrom: "source"}}, false, "+a +b -x"},
		{"imported, and gone from the source", has{{Name: "x", ImportedFrom: []string{"source"}}}, false, "+a +b -x"},
		{"replaced on the source", has{{Name: "a", CopiedFrom: "source"}}, false, "+a +b -a"},
		{"of other origins", has{{Name: "x"}, {Name: "y", Run: day(1)}, {Name: "z", CopiedFrom: "other"}}, false, "+a +b"},
		{"namesake by the schedule", has{{Name: "a", Run: day(1)}}, false, "+a +b a>a-local"},
		{"namesake by @startup", has{{Name: "a", Startup: true}}, false, "+a +b a>a-local"},
		{"namesake from another source", has{{Name: "a", CopiedFrom: "other"}}, false, "+a +b a>a-local"},
		{"the new name is taken too", has{{Name: "a", Run: day(1)}, {Name: "a-local"}}, false, "+a +b a>a-local2"},
		{"namesake by a user", has{{Name: "a"}}, false, "refused"},
		{"older ones are added", has{{Name: "b", CreatedAt: day(4), CopiedFrom: "source"}}, false, "+a"},
		{"older ones are excluded", has{{Name: "b", CreatedAt: day(4), CopiedFrom: "source"}}, true, ""},
		{"a user's snapshot excludes", has{{Name: "x", CreatedAt: day(3)}}, true, "+b"},
		{"a scheduled one does not", has{{Name: "x", CreatedAt: day(5), Run: day(5)}}, true, "+a +b"},
	} {
		rows, _ := controllertest.Cluster()
		rows.AddInstance("copy", controllertest.Member)
		for _, s := range test.copy {
			s.ID, s.Parent, s.Project, s.Phase = "copy-"+s.Name, "copy", api.DefaultProject, state.SnapshotCreated
			rows.Add("snapshot", s)
		}
		plan, err := PlanRefresh(rows.View(t), "source", originals, "copy", test.excludeOlder)
		var steps []string
		for _, s := range plan.Missing {
			steps = append(steps, "+"+s.Name)
		}
		for _, s := range plan.Outdated {
			steps = append(steps, "-"+s.Name)
		}
		for _, d := range plan.displaced {
			steps = append(steps, d.snapshot.Name+">"+d.name)
		}
		if errors.Is(err, api.Conflict) {
			steps, err = []string{"refused"}, nil
		}
		if got := strings.Join(steps, " "); got != test.want || err != nil {
			t.Errorf("%s: got %q and %v, want %q", test.name, got, err, test.want)
		}
	}
}
