package backups

import (
	"testing"
	"time"

	"incusd/internal/controller"
	"incusd/internal/state"
)

func TestBackupIsDueAfterAMissedRunOrADefect(t *testing.T) {
	for _, test := range []struct {
		name           string
		isMissed, want bool
		change         func(*scenario)
	}{
		{"up to date", false, false, func(*scenario) {}},
		{"at the next run", false, true, func(s *scenario) { s.now = s.now.Add(10 * time.Hour) }},
		{"defect", false, true, func(s *scenario) { s.status.Defect = "missing" }},
		{"defect without a schedule", false, false, func(s *scenario) { s.status.Defect, s.status.Schedule = "missing", "@never" }},
		{"first one", false, true, func(s *scenario) { s.status.IsDue = true }},
		{"missed", true, true, func(*scenario) {}},
		{"stopped", true, true, func(s *scenario) { s.web.Running = false }},
		{"another owner", true, false, func(s *scenario) { s.web.MemberID = "id-2" }},
		{"being created", true, false, func(s *scenario) { s.web.Phase = state.InstanceCreating }},
		{"paused repository", true, false, func(s *scenario) { s.repository.Paused = true }},
		{"unknown repository", true, false, func(s *scenario) { s.status.Repository = "other" }},
		{"tenant with permission", true, true, func(s *scenario) { s.restrict("allow") }},
		{"tenant that may not request backups", true, true, func(s *scenario) { s.restrict("") }},
	} {
		s := newScenario(test.change)
		if test.isMissed {
			s.status.LastRun = s.ago(100)
		}
		env := controller.Env{Store: s.Store(t), Now: func() time.Time { return s.now }}
		if got := New(Config{Env: env}).isBackupDue(SchedulesOf(s.View(t)), "web"); got != test.want {
			t.Errorf("%s: got %t", test.name, got)
		}
	}
}

func TestClusterStateIsDueDailyAndAfterABatch(t *testing.T) {
	const minute, hour = time.Minute, time.Hour
	for _, test := range []struct {
		name                string
		stateAge, backupAge time.Duration
		outcome             state.BackupOutcome
		want                bool
	}{
		{name: "within a day", stateAge: 23 * hour, backupAge: 30 * hour},
		{name: "after a day", stateAge: 24 * hour, backupAge: 30 * hour, want: true},
		{name: "dated far in the future", stateAge: -100 * hour, want: true},
		{name: "during a batch", stateAge: 30 * minute, backupAge: minute},
		{name: "after a batch", stateAge: 30 * minute, backupAge: 3 * minute, want: true},
		{name: "after a batch, but too soon", stateAge: 9 * minute, backupAge: 3 * minute},
		{name: "during a batch, an hour after the last one", stateAge: hour, backupAge: minute, want: true},
		{name: "failed", outcome: state.BackupOutcome{Failure: "no space"}, want: true},
		{name: "defect", outcome: state.BackupOutcome{Defect: "missing"}, want: true},
	} {
		s := newScenario(func(s *scenario) {
			s.repository.Cluster = test.outcome
			s.repository.Cluster.Time, s.status.Time = s.now.Add(-test.stateAge), s.now.Add(-test.backupAge)
		})
		if got := isStateDue(s.View(t), s.repository, s.now); got != test.want {
			t.Errorf("%s: got %t", test.name, got)
		}
	}
}
