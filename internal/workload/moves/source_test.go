package moves

import (
	"context"
	"errors"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"incusd/api"
	"incusd/internal/controller"
	"incusd/internal/controller/controllertest"
	"incusd/internal/state"
)

// The expectations in this package are those of docs/reference/moves.md.

func TestRequestReportsTheRecordedOutcomeOfItsMove(t *testing.T) {
	for _, test := range []struct {
		name            string
		phase           state.MovePhase
		failure         error
		isTargetOffline bool
		want            error
		text            string
		wantPhase       state.MovePhase
	}{
		{"started", state.MoveDone, nil, false, nil, "", state.MoveDone},
		{"started, but the reply is lost", state.MoveDone, api.MemberOffline, false, nil, "", state.MoveDone},
		{"transfer fails", state.MoveCopying, api.DiskFull, false, api.DiskFull, "", state.MoveAborted},
		{"cancelled", state.MoveCopying, context.Canceled, false, context.Canceled, "", state.MoveAborted},
		{"target fails before the switch", state.MoveCopying, api.MemberOffline, true, api.MemberOffline, "", state.MoveAborted},
		{"target fails after it", state.MoveStarting, api.MemberOffline, true, api.OutcomeUnknown, "went offline", state.MoveStarting},
		{"start hangs", state.MoveStarting, nil, false, api.OutcomeUnknown, "has not reported its start", state.MoveStarting},
		{"start fails", state.MoveAborted, nil, false, api.Conflict, "no such device", state.MoveAborted},
	} {
		synctest.Test(t, func(t *testing.T) {
			rows, members := controllertest.Cluster()
			members[1].Offline = test.isTargetOffline
			rows.AddInstance("web", "id-1")
			m := &state.Move{ID: "move", Source: "id-1", Target: "id-2", Phase: test.phase, Volumes: []state.MovedVolume{{Parent: "web"}}}
			if test.phase == state.MoveAborted {
				m.Failure = test.text
			}
			rows.Add("move", m)
			s := &Service{cfg: Config{Env: controller.Env{Store: rows.Store(t), Now: time.Now}}}
			err := s.conclude(t.Context(), m, test.failure)
			if !errors.Is(err, test.want) || err != nil && !strings.Contains(err.Error(), test.text) {
				t.Errorf("%s: got %v, want %v with %q", test.name, err, test.want, test.text)
			}
			if now, _ := s.cfg.Store.Local().Move(m.ID); now.Phase != test.wantPhase {
				t.Errorf("%s: the phase is %s, want %s", test.name, now.Phase, test.wantPhase)
			}
		})
	}
}
