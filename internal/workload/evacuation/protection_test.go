package evacuation

import (
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"incusd/internal/state"
)

func TestMaintenanceWaitsForProtectionWhileThatMayHelp(t *testing.T) {
	type row = *state.Replication
	const briefly, forARound = 15 * time.Second, 5 * time.Minute
	for _, test := range []struct {
		name   string
		waits  time.Duration
		note   string
		change func(scenario, row)
	}{
		{"protected", 0, "", func(scenario, row) {}},
		{"stopped", 0, "", func(s scenario, _ row) { s.web.Running = false }},
		{"manual, complete replica", 0, "", func(_ scenario, r row) { r.Protection = state.Protection{} }},
		{"manual, first round", forARound, "not complete", func(_ scenario, r row) { r.Protection, r.Last = state.Protection{}, nil }},
		{"first round", forARound, "not complete", func(_ scenario, r row) { r.Last = nil }},
		{"first round fails", briefly, "no space", func(_ scenario, r row) { r.Last, r.Failure = nil, "no space" }},
		{"not armed", briefly, "not armed", func(_ scenario, r row) { r.Protection.Armed = false }},
		{"holder is offline", briefly, "offline", func(s scenario, _ row) { s.members[1].Offline = true }},
		{"paused", 0, state.FailoverPaused, func(s scenario, _ row) { s.Set(state.FailoverPaused, "true") }},
		{"holder is evacuated, and is being replaced", forARound, `round to "m3"`, func(s scenario, r row) {
			s.members[1].Maintenance, r.NextHolder = state.MaintenanceEvacuated, "id-3"
		}},
		{"holder is evacuated, and has no successor", 0, "stays on the evacuated member", func(s scenario, _ row) {
			s.members[1].Maintenance = state.MaintenanceEvacuated
		}},
	} {
		synctest.Test(t, func(t *testing.T) {
			s := newScenario()
			test.change(s, s.Protect(s.web, "id-2"))
			w := protectionWait{noSuccessor: map[string]string{"web": "no member has room"}, stalled: map[string]time.Time{}}
			view, begun := s.View(t), time.Now()
			awaited, notes := w.review(view, []string{"web"}, begun)
			for len(awaited) > 0 && time.Since(begun) < protectionTimeout {
				time.Sleep(time.Second)
				awaited, notes = w.review(view, []string{"web"}, time.Now())
			}
			waited, note := time.Since(begun), strings.Join(notes, "\n")
			if waited != test.waits || !strings.Contains(note, test.note) || test.note == "" && note != "" {
				t.Errorf("%s: %q after %s, want %q after %s", test.name, note, waited, test.note, test.waits)
			}
		})
	}
}
