package backups

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"incusd/api"
	"incusd/internal/base/collect"
	"incusd/internal/config/schedule"
	"incusd/internal/config/schema"
	"incusd/internal/shared/textfmt"
	"incusd/internal/state"
)

// overdueAfter is how long scheduled work may be late before that is a problem.
const overdueAfter = 6 * time.Hour

// Subjects returns all instances and custom volumes.
func Subjects(view *state.View) (subjects []state.Subject) {
	add := func(id string) {
		if p, ok := view.Subject(id); ok {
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

// includedVolumes returns the IDs of the custom volumes that a backup of an instance includes.
func includedVolumes(view *state.View, i *state.Instance) (ids []string) {
	for _, attached := range view.AttachedVolumes(i) {
		if row, ok := view.Entity(attached.Parent); ok && isIncluded(row) {
			ids = append(ids, row.ID)
		}
	}
	return ids
}

// isScheduled reports whether a subject has a repository, and a schedule that ever runs. status may be nil.
func isScheduled(status *state.BackupStatus) bool {
	if status == nil || status.Repository == "" {
		return false
	}
	parsed, _ := schedule.ParseSchedule(status.Schedule, status.Subject)
	return parsed.Runs()
}

// isScheduleBlocked reports whether restricted.backups suspends the schedule of a subject. It does while a member of release 0.5.0
// would let a tenant set that schedule.
func isScheduleBlocked(view *state.View, p state.Subject) bool {
	return !view.Has(state.FeatureDefaultBackups) && view.PermitBackup(p.Project) != nil
}

// Schedules says how the subjects of one view are backed up.
type Schedules struct {
	view *state.View
	// included returns the IDs of the volumes that the scheduled backups of an instance include.
	included func() map[string]bool
}

// SchedulesOf returns the Schedules of a view. Their first use may examine all instances.
func SchedulesOf(view *state.View) Schedules {
	return Schedules{view: view, included: sync.OnceValue(func() map[string]bool {
		included := map[string]bool{}
		for _, status := range collect.Filter(view.BackupStatuses(), isScheduled) {
			// An instance that lacks data has no backups, which must not leave its other volumes without any.
			if i, ok := view.Instance(status.Subject); ok && view.CheckData(i.ID) == nil {
				maps.Copy(included, collect.Set(includedVolumes(view, i)))
			}
		}
		return included
	})}
}

// defersToInstance reports whether the default schedule skips a volume, because the backups of an instance include it.
func (sc Schedules) defersToInstance(status *state.BackupStatus) bool {
	_, isInstance := sc.view.Instance(status.Subject)
	return status.IsDefault && !isInstance && sc.included()[status.Subject]
}

func (sc Schedules) isUnprotected(p state.Subject) bool {
	status, _ := sc.view.BackupStatus(p.ID)
	return len(sc.view.BackupRepositories()) > 0 && !state.ExcludesBackups(p.Config) && !isScheduled(status) && !sc.included()[p.ID]
}

// Unprotected returns the subjects that are not excluded, and that no schedule backs up. There are none without a repository.
func Unprotected(view *state.View) []state.Subject {
	return collect.Filter(Subjects(view), SchedulesOf(view).isUnprotected)
}

// Statuses says how some subjects are backed up. A restricted client does not see a failure that may name the repository or a host path.
func (s *Service) Statuses(view *state.View, subjects []state.Subject, restricted bool) []api.BackupStatus {
	schedules := SchedulesOf(view)
	statuses := make([]api.BackupStatus, len(subjects))
	for n, p := range subjects {
		statuses[n] = s.status(schedules, p, restricted)
	}
	return statuses
}

func (s *Service) status(schedules Schedules, p state.Subject, restricted bool) api.BackupStatus {
	view := schedules.view
	out := api.BackupStatus{
		Type: api.BackupOfInstance, Project: p.Project, BackupSubject: api.BackupSubject{SubjectID: p.ID, Name: p.Name}, Location: "none",
		Repository: p.Config[api.BackupsRepository], Schedule: p.Config[api.BackupsSchedule], Keep: p.Config[api.BackupsKeep],
		Unprotected: schedules.isUnprotected(p), OmittedDisks: OmittedDisks(view, p),
		Excluded: state.ExcludesBackups(p.Config), LacksData: view.LacksData(p.ID), DataUnknown: s.cfg.Refills.IsUndecided(view, p),
	}
	if name := view.MemberName(p.MemberID); name != "" && view.Cluster().Enabled {
		out.Location = name
	}
	out.Origins = view.Origins(p.ID)
	if p.Volume != nil {
		out.Type, out.Pool = api.BackupOfVolume, p.Pool
	} else {
		out.VolumeIDs = includedVolumes(view, p.Instance)
	}
	status, ok := view.BackupStatus(p.ID)
	if !ok {
		return out
	}
	shown := *status
	if restricted && shown.Failure != "" && !shown.IsPublic {
		shown.Failure = "an administrator can see the cause"
	}
	out.LastBackupAt, out.Problem = status.LastBackup(), schedules.Problem(&shown, s.cfg.Now())
	if schedules.defersToInstance(status) {
		out.LastBackupAt = status.LastBackupAnywhere()
		return out
	}
	out.Repository, out.Schedule = cmp.Or(status.Repository, out.Repository), cmp.Or(status.Schedule, out.Schedule)
	if r, err := view.BackupRepository(status.Repository); err == nil && status.IsDefault {
		out.DefaultSchedule, out.Keep = true, cmp.Or(out.Keep, setting(r, schema.RepositoryDefaultKeep))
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

// Problem says why the backups of a subject fail, are overdue or cannot be restored; "" if all is well. A paused repository has
// its own warning.
func (sc Schedules) Problem(status *state.BackupStatus, now time.Time) string {
	view := sc.view
	p, _ := view.Subject(status.Subject)
	if state.ExcludesBackups(p.Config) {
		return ""
	}
	if problem := scheduleProblem(view, p, status, now); problem != "" && !sc.defersToInstance(status) {
		return problem
	}
	for _, r := range view.BackupRepositories() {
		if m := openMisfit(view, r, p.ID); m != nil {
			return fmt.Sprintf("the backup %.8s in %q is %s, and later ones may be too; raise the size of the volume or root disk",
				m.Snapshot, r.Name, api.BackupTooLarge)
		}
		if defect := status.In(r.Name).Defect; defect != "" && !r.Paused {
			return fmt.Sprintf("a new backup in %q is due: %s", r.Name, defect)
		}
	}
	return ""
}

// openMisfit returns the latest misfit of an existing subject that neither a larger size nor a later trial has ended; nil if there is none.
func openMisfit(view *state.View, r *state.BackupRepository, subject string) *state.BackupMisfit {
	for _, m := range slices.Backward(r.Maintenance.Misfits) {
		if m.Subject == subject && !m.Resolved && m.Applies(view) {
			if _, exists := view.Subject(subject); exists {
				return &m
			}
		}
	}
	return nil
}

// scheduleProblem says why the backups to a subject's own repository fail or are overdue.
func scheduleProblem(view *state.View, p state.Subject, status *state.BackupStatus, now time.Time) string {
	r, missing := view.BackupRepository(status.Repository)
	switch {
	case status.Repository+status.Schedule == "":
		return ""
	case status.Repository == "":
		return fmt.Sprintf("%s is set, but %s is not", api.BackupsSchedule, api.BackupsRepository)
	case missing != nil:
		return fmt.Sprintf("the backup repository %q does not exist", status.Repository)
	case status.Schedule != "" && isScheduleBlocked(view, p):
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
func RepositoryProblems(view *state.View, r *state.BackupRepository, now time.Time) []string {
	problems := []string{}
	add := func(applies bool, format string, args ...any) {
		if applies {
			problems = append(problems, fmt.Sprintf(format, args...))
		}
	}
	m := r.Maintenance
	add(m.Damage != "", "a check has found damage; after a repair, run incus backup verify %s: %s", r.Name, m.Damage)
	add(r.Vanished > 0, "%s vanished; incus backup verify %s names them; if that is intended, run: incus backup repo acknowledge %[2]s",
		textfmt.Count(r.Vanished, "backup"), r.Name)
	add(r.Superseded, "it is paused, because a cluster that was rebuilt or recovered from this one uses it; shut this cluster down, "+
		"or shut the other one down and run: incus backup repo resume %s", r.Name)
	add(r.Paused && !r.Superseded, "it is paused, so nothing is backed up; resume with: incus backup repo resume %s", r.Name)
	if !r.Paused {
		add(r.Cluster.Failure != "", "the latest backup of the cluster state has failed: %s", r.Cluster.Failure)
		add(r.Cluster.Defect != "", "a new backup of the cluster state is due: %s", r.Cluster.Defect)
		add(m.Failure != "", "the latest maintenance has failed: %s", m.Failure)
		add(m.Failure == "" && isOverdue(setting(r, schema.RepositoryMaintenance), r.ID, m.LastRun, now.Add(-24*time.Hour)),
			"its maintenance is overdue")
		if late := overdueImages(view, r, now); len(late) > 0 {
			add(true, "it lacks %s, such as %.12s; incus backup create --all shows the cause",
				textfmt.Count(len(late), "image"), late[0].Fingerprint)
		}
	}
	isUnsaved := func(i *state.Image) bool { return r.IsDefault() && !view.HasRecordedBackup(r, i.Fingerprint) }
	if lost := collect.Filter(lostImages(view), isUnsaved); len(lost) > 0 {
		add(true, "it lacks %s that no member has either, such as %.12s; import or delete each",
			textfmt.Count(len(lost), "image"), lost[0].Fingerprint)
	}
	add(!r.KitConfirmed, "store its recovery kit outside the cluster, and then run: incus backup repo confirm %s --kit FILE", r.Name)
	return problems
}
