package backups

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"incusd/api"
	"incusd/internal/controller/controllertest"
	"incusd/internal/host/restic"
	"incusd/internal/state"
)

// The expectations for defaults, retention and schedules are those of docs/reference/backups.md.

// A scenario has the instance web with the backups 0 to 3: from 6:00 and 18:00 yesterday and today. It is 20:00.
type scenario struct {
	controllertest.Rows
	now        time.Time
	web        *state.Instance
	repository *state.BackupRepository
	status     *state.BackupStatus
	backups    []restic.Snapshot
}

func newScenario(change func(*scenario)) *scenario {
	s := &scenario{now: time.Date(2026, 1, 7, 20, 0, 0, 0, time.UTC)}
	s.Rows, _ = controllertest.Cluster()
	s.web = s.AddInstance("web", controllertest.Member)
	s.repository = &state.BackupRepository{ID: "offsite", Name: "offsite", Config: map[string]string{}}
	s.status = &state.BackupStatus{Subject: "web", Repository: "offsite", Schedule: "0 6,18 * * *", LastRun: s.ago(2)}
	s.Add("backup-repository", s.repository)
	s.Add("backup-status", s.status)
	for n, hours := range []time.Duration{38, 26, 14, 2} {
		tags := []string{"cluster=cluster-1", "project-id=cluster-1", "type=" + api.BackupOfInstance, fmt.Sprint("serial=", n)}
		s.backups = append(s.backups, restic.Snapshot{ID: fmt.Sprint(n), Host: "web", Time: s.ago(hours), Tags: tags})
	}
	change(s)
	return s
}

func (s *scenario) ago(hours time.Duration) time.Time { return s.now.Add(-hours * time.Hour) }

// tag adds tags to some backups. They override earlier tags with the same key.
func (s *scenario) tag(tags string, backups ...int) {
	for _, n := range backups {
		s.backups[n].Tags = append(s.backups[n].Tags, strings.Fields(tags)...)
	}
}

// restrict puts web and its backups into a restricted project, with a value of restricted.backups.
func (s *scenario) restrict(backups string) {
	config := map[string]string{"restricted": "true", "restricted.backups": backups}
	s.Add("project", state.Project{Name: "shop", BackupTag: "shop", Config: config})
	s.web.Project = "shop"
	s.tag("project-id=shop", 0, 1, 2, 3)
}

// editedRepository reports a snapshot as truncated if its Original says so.
type editedRepository struct{ Restic }

func (editedRepository) IsTruncated(_ context.Context, _ restic.Repository, s restic.Snapshot) (bool, error) {
	return s.Original == "truncated", nil
}

func (s *scenario) list(t *testing.T) []*Backup {
	t.Helper()
	backups := describeAll(s.View(t), s.repository, s.backups, s.now)
	if err := New(Config{Restic: editedRepository{}}).markDefaults(t.Context(), backups, time.Time{}); err != nil {
		t.Fatal(err)
	}
	return backups
}

func TestDefaultIsTheLatestBackupWithoutADefect(t *testing.T) {
	misfit := func(size string) func(*scenario) {
		return func(s *scenario) {
			s.web.Devices["root"]["size"] = size
			s.repository.Maintenance.Misfits = []state.BackupMisfit{{Snapshot: "3", Subject: "web", Size: 1 << 30}}
		}
	}
	for _, test := range []struct {
		name, subject, want string
		lastDefect          string
		change              func(*scenario)
	}{
		{"latest", "web", "3", "", func(*scenario) {}},
		{"taken last, with an earlier date", "web", "3", "", func(s *scenario) { s.backups[3].Time = s.ago(100) }},
		{"20 minutes ahead", "web", "3", "", func(s *scenario) { s.backups[3].Time = s.now.Add(20 * time.Minute) }},
		{"21 minutes ahead", "web", "2", api.BackupInFuture, func(s *scenario) { s.backups[3].Time = s.now.Add(21 * time.Minute) }},
		{"all have a defect", "web", "", api.BackupInFuture, func(s *scenario) { s.now = s.ago(100) }},
		{"copied", "web", "3", "", func(s *scenario) { s.backups[3].Original = "copied" }},
		{"truncated", "web", "2", api.BackupTruncated, func(s *scenario) { s.backups[3].Original = "truncated" }},
		{"too large", "web", "2", api.BackupTooLarge, misfit("1GiB")},
		{"size was raised", "web", "3", "", misfit("2GiB")},
		{"diverged", "web", "2", api.BackupDiverged, func(s *scenario) { s.tag("cluster=drill origin=cluster-1 epoch=1", 3) }},
		{"own before foreign", "web", "2", "", func(s *scenario) { s.tag("cluster=other", 3) }},
		{"only foreign", "web", "3", "", func(s *scenario) { s.tag("cluster=other", 0, 1, 2, 3) }},
		{"detached volume", "data", "1", "", func(s *scenario) { s.tag("volume=data/local/data", 0, 1) }},
	} {
		backups, got := newScenario(test.change).list(t), ""
		for _, b := range backups {
			if slices.Contains(b.DefaultFor, test.subject) {
				got += b.ID
			}
		}
		if got != test.want || backups[3].Defect != test.lastDefect {
			t.Errorf("%s: the default is %q, want %q; the last backup has the defect %q", test.name, got, test.want, backups[3].Defect)
		}
	}
}
