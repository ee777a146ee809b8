package backups

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"incusd/api"
	"incusd/internal/base/collect"
	"incusd/internal/config/schema"
	"incusd/internal/controller"
	"incusd/internal/controller/warnings"
	"incusd/internal/server/operations"
	"incusd/internal/state"
)

const (
	// The cluster state is backed up every stateInterval, and after a batch of other backups, which a pause of batchPause ends.
	// These backups are at least minStateInterval apart. A batch that does not end is interrupted after maxBatch.
	// An urgent revocation is backed up regardless of minStateInterval.
	stateInterval    = 24 * time.Hour
	minStateInterval = 10 * time.Minute
	batchPause       = 2 * time.Minute
	maxBatch         = time.Hour
)

// Run follows the schedules until ctx ends. It looks at the start of each minute.
func (s *Service) Run(ctx context.Context) {
	jobs := controller.NewQueue(s.cfg.Log, "scheduled backup work failed; retrying", s.wake)
	defer jobs.Wait()
	var watcher sync.WaitGroup
	defer watcher.Wait()
	watcher.Go(func() { s.watch(ctx) })
	controller.Loop{Wake: s.wake, Retry: 5 * time.Second}.Run(ctx, s.cfg.Env, func(ctx context.Context, pass *controller.Pass) error {
		pass.RepeatNextMinute(s.cfg.Now())
		pass.Pause(time.Second) // every recorded backup wakes the loop
		defer jobs.Prune()
		if !hasWork(s.cfg.Store.Local().View) {
			return nil
		}
		view, err := s.cfg.ReadWithin(ctx, storeTimeout)
		if err != nil {
			return err
		}
		for job, subjects := range s.dueBackups(view.View) {
			jobs.Want(ctx, pass, job, nil, func(ctx context.Context) (time.Time, error) { return s.backUpAll(ctx, subjects) })
		}
		if r, ok := view.DefaultBackupRepository(); ok && len(s.dueImages(view.View, r)) > 0 {
			s.want(ctx, pass, jobs, r, "back up images", s.backUpDueImages)
		}
		if !isCoordinator(view.View, s.cfg.Store.ID()) {
			return nil
		}
		for _, r := range view.BackupRepositories() {
			s.coordinate(ctx, pass, jobs, view.View, r)
		}
		return s.report(ctx, view.View)
	})
}

// watch wakes Run whenever the default repository changes or access is revoked, whichever member has served that request, until
// ctx ends.
func (s *Service) watch(ctx context.Context) {
	version := func(view *state.View) string {
		revoked := view.Cluster().Revocations.Urgent
		if r, ok := view.DefaultBackupRepository(); ok {
			return fmt.Sprint(revoked, r.ID, r.DefaultSince, r.Inventoried, r.Paused)
		}
		return fmt.Sprint(revoked)
	}
	for ctx.Err() == nil {
		seen := version(s.cfg.Store.Local().View)
		s.wake.Notify()
		s.cfg.Await(ctx, controller.AllTables, func(view *state.View) bool { return version(view) != seen })
	}
}

func hasWork(view *state.View) bool {
	return len(view.BackupRepositories())+len(view.BackupStatuses()) > 0 ||
		len(view.OpenWarnings(state.WarnBackup))+len(view.OpenWarnings(state.WarnBackupRepository)) > 0
}

// isCoordinator reports whether a member is the first online host. Two members may believe so for a moment, which is harmless.
func isCoordinator(view *state.View, member string) bool {
	first, ok := collect.Find(view.Hosts(), func(m *state.Member) bool { return !m.Offline && !m.Stopping })
	return ok && first.ID == member
}

// isBackupDue reports whether this member has to back up a subject now.
func (s *Service) isBackupDue(schedules Schedules, id string) bool {
	view := schedules.view
	status, ok := view.BackupStatus(id)
	p, _ := view.Subject(id)
	if !ok || p.MemberID != s.cfg.Store.ID() {
		return false
	}
	isUrgent := (status.IsDue || status.Defect != "") && isScheduled(status)
	if !isUrgent && !isDue(status.Schedule, id, status.LastRun, s.cfg.Now()) || schedules.defersToInstance(status) {
		return false
	}
	r, err := view.BackupRepository(status.Repository)
	return err == nil && !r.Paused && !isScheduleBlocked(view, p) && checkReady(view, p) == nil
}

// dueBackups returns the subjects that this member has to back up, the longest waiting first. Each project has a job per repository,
// and the jobs run concurrently, so neither a slow project nor a failed repository keeps the others from their backups.
func (s *Service) dueBackups(view *state.View) map[controller.Job][]*state.BackupStatus {
	schedules := SchedulesOf(view)
	due := collect.Filter(view.BackupStatuses(), func(status *state.BackupStatus) bool { return s.isBackupDue(schedules, status.Subject) })
	for _, id := range s.retries.IDs() {
		if !s.isBackupDue(schedules, id) {
			s.retries.Delete(id)
		}
	}
	slices.SortStableFunc(due, func(a, b *state.BackupStatus) int { return a.LastRun.Compare(b.LastRun) })
	jobs := map[controller.Job][]*state.BackupStatus{}
	for _, status := range due {
		if !time.Now().Before(s.retries.Get(status.Subject).At) {
			p, _ := view.Subject(status.Subject)
			job := controller.Job{Kind: "backup", ID: status.Repository + "/" + p.Project}
			jobs[job] = append(jobs[job], status)
		}
	}
	return jobs
}

// backUpAll takes the backups that are still due. After a failure of the repository it leaves the rest for a minute later.
func (s *Service) backUpAll(ctx context.Context, subjects []*state.BackupStatus) (next time.Time, err error) {
	for _, status := range subjects {
		view := s.cfg.Store.Local().View
		p, _ := view.Subject(status.Subject)
		r, missing := view.BackupRepository(status.Repository)
		current, ok := view.BackupStatus(p.ID)
		if missing != nil || !ok || current.Repository != r.Name || !s.isBackupDue(SchedulesOf(view), p.ID) {
			continue
		}
		failure := s.backUpOnSchedule(ctx, r, p)
		if now, ok := s.cfg.Store.Local().BackupStatus(p.ID); failure == nil && (!ok || now.Snapshot != current.Snapshot) {
			s.retries.Delete(p.ID)
			continue
		}
		// A backup whose outcome could not be recorded is still due, and must not be repeated at once either.
		s.retries.Set(p.ID, s.retries.Get(p.ID).Next())
		if failure != nil {
			err = fmt.Errorf("back up the %s in project %q: %w", p, p.Project, failure)
		}
		if errors.Is(failure, api.RepositoryFailed) || ctx.Err() != nil {
			return time.Now().Add(time.Minute), err
		}
	}
	return time.Time{}, err
}

// backUpOnSchedule is backUp for a schedule. It skips a subject whose data this member has yet to find, as after a rebuild.
func (s *Service) backUpOnSchedule(ctx context.Context, r *state.BackupRepository, p state.Subject) error {
	if s.cfg.Refills.IsUndecided(s.cfg.Store.Local().View, p) {
		return nil
	}
	unlock, ok := s.locks.TryLock(p.ID)
	if !ok {
		return nil // the requested backup serves the schedule too
	}
	defer unlock()
	ctx, end := s.cfg.Operations.Track(ctx, operations.Work{Description: "Scheduled backup of the " + p.String(), Scheduled: true})
	defer end()
	_, err := s.backUp(ctx, state.BackupRecord{BackupRepositoryRef: r.Ref(), Subject: p.ID, Scheduled: true}, ignoreProgress)
	return err
}

// want starts work on a repository as a whole, unless it is running. A change of the settings, of the connection or of one of
// the causes ends a backoff.
func (s *Service) want(
	ctx context.Context, pass *controller.Pass, jobs *controller.Queue, r *state.BackupRepository, kind string,
	work func(context.Context, state.BackupRepositoryRef, func(string)) error, causes ...any,
) {
	job := controller.Job{Kind: kind, ID: r.Name}
	version := fmt.Sprint(r.ID, r.Hash(), r.Connection.URL, r.Connection.Environment, causes)
	jobs.Want(ctx, pass, job, version, func(ctx context.Context) (time.Time, error) {
		description := fmt.Sprintf("Scheduled job %q of the repository %q", kind, r.Name)
		ctx, end := s.cfg.Operations.Track(ctx, operations.Work{Description: description, Scheduled: true})
		defer end()
		err := work(ctx, r.Ref(), ignoreProgress)
		if err == nil {
			return time.Now().Add(time.Minute), nil
		}
		return time.Now().Add(controller.ScheduleBackoff(jobs.TryingFor(job))), err
	})
}

// coordinate starts the coordinator's work that is due on a repository.
func (s *Service) coordinate(
	ctx context.Context, pass *controller.Pass, jobs *controller.Queue, view *state.View, r *state.BackupRepository,
) {
	now := s.cfg.Now()
	if len(lostImages(view)) > 0 {
		s.want(ctx, pass, jobs, r, "restore images", s.restoreImages)
	}
	if !r.Paused && !r.Inventoried && view.Has(state.FeatureBackupInventory) {
		s.want(ctx, pass, jobs, r, "list the repository", s.takeInventory)
	}
	if !r.Paused && isStateDue(view, r, now) {
		s.want(ctx, pass, jobs, r, "back up the cluster state", s.backUpState, view.Cluster().Revocations.Urgent)
	}
	if !r.Paused && isDue(setting(r, schema.RepositoryMaintenance), r.ID, r.Maintenance.LastRun, now) {
		s.want(ctx, pass, jobs, r, "maintain the repository", s.maintain)
	}
}

// isStateDue reports whether a repository needs a backup of the cluster state.
func isStateDue(view *state.View, r *state.BackupRepository, now time.Time) bool {
	age := now.Sub(r.Cluster.Time).Abs() // a wrong clock may have written a time in the future
	if age >= stateInterval || r.Cluster.Failure+r.Cluster.Defect != "" {
		return true
	}
	if revoked := view.Cluster().Revocations; r.Revocations < revoked.Urgent || r.Revocations < revoked.Count && age >= minStateInterval {
		return true
	}
	var latest time.Time
	for _, status := range view.BackupStatuses() {
		if taken := status.In(r.Name).Time; taken.After(latest) {
			latest = taken
		}
	}
	return latest.After(r.Cluster.Time) && age >= minStateInterval && (now.Sub(latest) >= batchPause || age >= maxBatch)
}

// report makes the warnings match the problems of all subjects and repositories.
func (s *Service) report(ctx context.Context, view *state.View) error {
	now := s.cfg.Now()
	subjects, repositories := warnings.Observed{Type: state.WarnBackup}, warnings.Observed{Type: state.WarnBackupRepository}
	schedules := SchedulesOf(view)
	for _, status := range view.BackupStatuses() {
		if problem := schedules.Problem(status, now); problem != "" {
			p, _ := view.Subject(status.Subject)
			message := fmt.Sprintf("Backups of the %s: %s", p, problem)
			subjects.Add(state.Problem{Project: p.Project, Entity: p.ID, Severity: api.WarningHigh, Message: message})
		}
	}
	for _, r := range view.BackupRepositories() {
		if problems := RepositoryProblems(view, r, now); len(problems) > 0 {
			severity := api.WarningHigh
			if len(problems) == 1 && !r.KitConfirmed {
				severity = api.WarningModerate
			}
			message := fmt.Sprintf("Backup repository %q: %s", r.Name, strings.Join(problems, "; "))
			repositories.Add(state.Problem{Entity: r.ID, Severity: severity, Message: message})
		}
	}
	ctx, cancel := context.WithTimeout(ctx, storeTimeout)
	defer cancel()
	return errors.Join(warnings.Sync(ctx, s.cfg.Env, view, repositories), warnings.Sync(ctx, s.cfg.Env, view, subjects))
}
