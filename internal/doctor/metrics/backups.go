package metrics

import (
	"time"

	"incusd/api"
	"incusd/internal/state"
	"incusd/internal/workload/backups"
)

// addBackups adds the instances and volumes of the whole cluster that have a repository, a schedule or backups. Every member reports them,
// so they outlive a failed owner.
func (s *samples) addBackups(view *state.View, shows func(project string) bool, now time.Time) {
	schedules := backups.SchedulesOf(view)
	for _, status := range view.BackupStatuses() {
		p, ok := view.Subject(status.Subject)
		if !ok || !shows(p.Project) {
			continue
		}
		kind, subject, member := api.BackupOfInstance, p.Name, ""
		if p.Volume != nil { // several members may have a volume of that name
			kind, subject, member = api.BackupOfVolume, p.Pool+"/"+p.Name, view.MemberName(p.MemberID)
		}
		labels := []string{"project", p.Project, "type", kind, "subject", subject, "member", member}
		if last := status.LastBackup(); !last.IsZero() {
			s.gauge("incus_backup_last_success_timestamp_seconds", "Time of the latest successful backup of an instance or volume.",
				float64(last.Unix()), labels...)
		}
		s.gauge("incus_backup_failing", "1 if the backups of an instance or volume fail or are overdue.",
			one(schedules.Problem(status, now) != ""), labels...)
	}
}

func (s *samples) addBackupRepositories(view *state.View, now time.Time) {
	for _, r := range view.BackupRepositories() {
		s.gauge("incus_backup_repository_problems", "Number of problems of a backup repository that need an administrator.",
			float64(len(backups.RepositoryProblems(view, r, now))), "repository", r.Name)
	}
}
