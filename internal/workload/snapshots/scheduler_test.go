package snapshots

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"incusd/internal/base/allowance"
	"incusd/internal/controller"
	"incusd/internal/controller/controllertest"
	"incusd/internal/state"
)

// A scenario has an instance with a snapshot every 15 minutes, which is the same in every time zone.
type scenario struct {
	controllertest.Rows
	instance *state.Instance
	schedule *state.SnapshotSchedule
	// failures is the number of runs that fail. editedAt, unless it is zero, is the minute of a change of the configuration.
	failures, editedAt int
}

// play returns the minutes in which the scheduler has started a run, and whether its warning is open at the end.
func (s *scenario) play(t *testing.T, minutes int) (runs []int, warns bool) {
	s.instance.Config["snapshots.schedule"] = s.schedule.Schedule
	begun := time.Now()
	service := New(Config{Env: controller.Env{Store: s.Store(t), Now: time.Now, Log: slog.New(slog.DiscardHandler)}})
	view := func() *state.View { return service.cfg.Store.Local().View }
	sched := scheduler{Service: service, tasks: new(sync.WaitGroup), slots: &allowance.Limiter{Total: 1}}
	sched.takers.Instance = func(ctx context.Context, id string, req Request) error {
		runs = append(runs, int(time.Since(begun).Minutes()))
		if len(runs) <= s.failures {
			return errors.New("no space left on device")
		}
		parent, _ := view().Subject(id)
		_, err := service.Create(ctx, parent, req, func(string) error { return nil })
		return err
	}
	for minute := range minutes {
		if minute > 0 && minute == s.editedAt {
			s.instance.Config["user.edited"] = "true"
			service.cfg.Store = s.Store(t)
		}
		sched.pass(t.Context(), view())
		sched.tasks.Wait()
		time.Sleep(time.Minute)
	}
	return runs, len(view().OpenWarnings(state.WarnSchedule)) > 0
}

func TestSchedulerRunsCatchesUpAndRetries(t *testing.T) {
	for _, test := range []struct {
		name    string
		minutes int
		want    []int
		warns   bool
		change  func(*scenario)
	}{
		{"on time", 40, []int{15, 30}, false, func(*scenario) {}},
		{"missed runs", 40, []int{0, 15, 30}, false, func(s *scenario) { s.schedule.LastRun = time.Now().Add(-24 * time.Hour) }},
		{"clock set back by 3 hours", 200, []int{195}, false, func(s *scenario) { s.schedule.LastRun = time.Now().Add(3 * time.Hour) }},
		{"clock set back by more", 20, []int{0, 15}, false, func(s *scenario) { s.schedule.LastRun = time.Now().Add(4 * time.Hour) }},
		{"two failures", 40, []int{15, 16, 18, 30}, false, func(s *scenario) { s.failures = 2 }},
		{"lasting failure", 200, []int{15, 16, 18, 22, 30, 46, 78, 138, 198}, true, func(s *scenario) { s.failures = 99 }},
		{"an edit ends the backoff", 29, []int{15, 16, 18, 22, 24}, false, func(s *scenario) { s.failures, s.editedAt = 4, 24 }},
		{"invalid schedule", 20, nil, true, func(s *scenario) { s.schedule.Schedule = "often" }},
		{"another owner", 20, nil, false, func(s *scenario) { s.instance.MemberID = "id-2" }},
		{"during a move", 20, nil, false, func(s *scenario) {
			s.Add("move", state.Move{ID: "move", Phase: state.MoveCopying, Volumes: []state.MovedVolume{{Parent: "web"}}})
		}},
	} {
		synctest.Test(t, func(t *testing.T) {
			s := &scenario{schedule: &state.SnapshotSchedule{Parent: "web", Schedule: "@15minutes", LastRun: time.Now()}}
			s.Rows, _ = controllertest.Cluster()
			s.instance = s.AddInstance("web", controllertest.Member)
			s.Add("snapshot-schedule", s.schedule)
			test.change(s)
			if got, warns := s.play(t, test.minutes); !slices.Equal(got, test.want) || warns != test.warns {
				t.Errorf("%s: runs in the minutes %v, want %v; warning: %t", test.name, got, test.want, warns)
			}
		})
	}
}
