package offsite

import (
	"fmt"
	"time"

	"incusd/api"
	"incusd/internal/config/schedule"
	"incusd/internal/config/schema"
	"incusd/internal/state"
)

// overdueAfter is how long scheduled work may be late before that is a problem.
const overdueAfter = 6 * time.Hour

// Subjects returns all instances and custom volumes.
func Subjects(view *state.View) (subjects []state.SnapshotParent) {
	add := func(id string) {
		if p, ok := view.SnapshotParent(id); ok {
			subjects = append(subjects, p)
		}
	}
	for _, i := range view.Instances("") {
		if i.Phase == state.InstanceCreated {
			add(i.ID)
		}
	}
	for _, v := range view.Entities(state.EntityVolume) {
		if !v.Deleting && !v.Filling {
			add(v.ID)
		}
	}
	return subjects
}

// Status says how a subject is backed up. A restricted client does not see a failure that may name the repository or a host path.
func (s *Service) Status(view *state.View, p state.SnapshotParent, restricted bool) api.BackupStatus {
	out := api.BackupStatus{
		Type: api.BackupOfInstance, Project: p.Project, BackupSubject: api.BackupSubject{SubjectID: p.ID, Name: p.Name}, Location: "none",
		Repository: p.Config[api.BackupsRepository], Schedule: p.Config[api.BackupsSchedule],
		Excluded: state.ExcludesBackups(p.Config), LacksData: view.LacksData(p.ID), DataUnknown: s.cfg.Refills.IsUndecided(view, p),
	}
	if name := view.MemberName(p.MemberID); name != "" && view.Cluster().Enabled {
		out.Location = name
	}
	if p.Volume != nil {
		out.Type, out.Pool = api.BackupOfVolume, p.Pool
	} else {
		for _, attached := range view.ReplicaVolumesOf(p.Instance)[1:] {
			if row, ok := view.Entity(attached.Parent); ok && isIncluded(row) {
				out.VolumeIDs = append(out.VolumeIDs, row.ID)
			}
		}
	}
	if status, ok := view.BackupStatus(p.ID); ok {
		shown := *status
		if restricted && shown.Failure != "" && !shown.IsPublic {
			shown.Failure = "an administrator can see the cause"
		}
		out.LastBackupAt, out.Problem = status.Time, SubjectProblem(view, &shown, s.cfg.Now())
	}
	return out
}

// isDue reports whether a schedule has a run after last and not after now. id spreads the runs of its aliases.
func isDue(text, id string, last, now time.Time) bool {
	parsed, _ := schedule.ParseSchedule(text, id) // it was validated, and an invalid one is never due
	return parsed.Due(last, now)
}

func isOverdue(text, id string, last, now time.Time) bool {
	deadline := now.Add(-overdueAfter)
	return last.Before(deadline) && isDue(text, id, last, deadline)
}

// SubjectProblem says why the backups of a subject fail or are overdue; "" if they do not. A paused repository has its own warning.
func SubjectProblem(view *state.View, status *state.BackupStatus, now time.Time) string {
	p, _ := view.SnapshotParent(status.Subject)
	r, missing := view.BackupRepository(status.Repository)
	switch {
	case status.Repository == "":
		return fmt.Sprintf("%s is set, but %s is not", api.BackupsSchedule, api.BackupsRepository)
	case missing != nil:
		return fmt.Sprintf("the backup repository %q does not exist", status.Repository)
	case status.Schedule != "" && view.PermitBackup(p.Project) != nil:
		return "the project does not allow backups; an administrator can set restricted.backups=allow"
	case r.Paused:
		return ""
	case status.Failure != "":
		return "the latest backup has failed: " + status.Failure
	case !isOverdue(status.Schedule, status.Subject, status.LastRun, now):
		return ""
	case status.Time.IsZero():
		return "the first backup is overdue"
	}
	return "a backup is overdue; the latest is from " + status.Time.Format(time.RFC3339)
}

// RepositoryProblems says what an administrator has to do about a repository, the most urgent first.
func RepositoryProblems(r *state.BackupRepository, now time.Time) []string {
	problems := []string{}
	add := func(applies bool, format string, args ...any) {
		if applies {
			problems = append(problems, fmt.Sprintf(format, args...))
		}
	}
	m := r.Maintenance
	add(m.Damage != "", "a check has found damage; after a repair, run incus backup verify %s: %s", r.Name, m.Damage)
	add(r.Paused, "it is paused, so nothing is backed up; resume with: incus backup repo resume %s", r.Name)
	if !r.Paused {
		add(r.Cluster.Failure != "", "the latest backup of the cluster state has failed: %s", r.Cluster.Failure)
		add(m.Failure != "", "the latest maintenance has failed: %s", m.Failure)
		add(m.Failure == "" && isOverdue(setting(r, schema.RepositoryMaintenance), r.ID, m.LastRun, now.Add(-24*time.Hour)),
			"its maintenance is overdue")
	}
	add(!r.KitConfirmed, "store its recovery kit outside the cluster, and then run: incus backup repo confirm %s", r.Name)
	return problems
}
