package backups

import (
	"cmp"
	"maps"
	"slices"
	"strconv"
	"time"

	"incusd/api"
	"incusd/internal/base/collect"
	"incusd/internal/config/schedule"
	"incusd/internal/config/schema"
	"incusd/internal/host/restic"
	"incusd/internal/state"
)

// expired returns the IDs of the backups that the retention deletes. A backup with a defect neither counts nor expires. The default
// backup of an existing or lost subject stays too: that of an instance may be the last one with a volume that was detached afterwards.
// While a subject's backups may be too large for its volume, none of them expires, because only the earlier ones may fit.
func (in *inspection) expired(r *state.BackupRepository, now time.Time) (ids []string) {
	groups := map[restic.Keep][]restic.Snapshot{}
	isNeeded := map[string]bool{}
	awaited := in.awaitedSubjects()
	mayNotFit := func(id string) bool { return openMisfit(in.view, r, id) != nil }
	hadOwnRules := map[string]bool{} // at the latest backup of the default schedule
	for _, b := range in.backups {
		if b.defaultMark != "" {
			hadOwnRules[b.SubjectID] = slices.Contains(b.snapshot.Tags, tagOwnRules)
		}
	}
	for _, b := range in.backups {
		if b.Defect == "" && !slices.ContainsFunc(b.contents(), mayNotFit) {
			keep := retentionOf(in.view, r, b)
			_, exists := in.view.Subject(b.SubjectID)
			if b.defaultMark == defaultMark(r) && !exists && !awaited[b.SubjectID] && !hadOwnRules[b.SubjectID] {
				keep = retentionOfDeleted(in.view, r, b, now)
			}
			groups[keep] = append(groups[keep], b.snapshot)
		}
		isNeeded[b.ID] = slices.ContainsFunc(b.DefaultFor, func(id string) bool {
			_, exists := in.view.Subject(id)
			return exists || awaited[id]
		})
	}
	for keep, snapshots := range groups {
		ids = append(ids, keep.Expired(snapshots, now)...)
	}
	for _, b := range in.incomplete {
		if retentionOf(in.view, r, b) != (restic.Keep{}) {
			ids = append(ids, b.ID)
		}
	}
	return slices.DeleteFunc(ids, func(id string) bool { return isNeeded[id] })
}

// awaitedSubjects returns the IDs without a row whose default backups a restore may need: those of the lost subjects, and the origins
// of each existing or lost subject that has no default of its own.
func (in *inspection) awaitedSubjects() map[string]bool {
	hasDefault, awaited := map[string]bool{}, map[string]bool{}
	for _, b := range in.backups {
		maps.Copy(hasDefault, collect.Set(b.DefaultFor))
	}
	for _, p := range in.subjects() {
		if p.loss != nil {
			awaited[p.ID] = true
		}
		if !hasDefault[p.ID] {
			maps.Copy(awaited, collect.Set(p.origins))
		}
	}
	return awaited
}

// usesOtherRepository reports whether backups.repository sends the backups of a subject elsewhere than to r. The default repository
// stands in for one that does not exist.
func usesOtherRepository(view *state.View, r *state.BackupRepository, p state.Subject) bool {
	status, ok := view.BackupStatus(p.ID)
	isReplaced := ok && status.Repository == r.Name && r.IsDefault()
	return cmp.Or(p.Config[api.BackupsRepository], r.Name) != r.Name && !isReplaced
}

// defaultMark returns the value of tagDefault. It changes if the repository is removed and added again, so the default retention
// leaves alone the backups that a repository already had.
func defaultMark(r *state.BackupRepository) string {
	return strconv.FormatInt(max(r.AddedAt.UnixMilli(), 0), 10)
}

// retentionOf returns the policy for a backup of this cluster. That of a subject applies only to the backups that were taken in its
// current project, and only if it uses no other repository. A subject without one has the default retention, for the backups of the
// default schedule alone. The zero value keeps everything.
func retentionOf(view *state.View, r *state.BackupRepository, b *Backup) restic.Keep {
	if b.Type == api.BackupOfCluster {
		keep, _ := schedule.ParseKeep(setting(r, schema.RepositoryClusterKeep))
		return restic.Keep(keep)
	}
	p, exists := view.Subject(b.SubjectID)
	if !exists || b.projectTag != view.ProjectBackupTag(p.Project) || usesOtherRepository(view, r, p) {
		return restic.Keep{}
	}
	rules := p.Config[api.BackupsKeep]
	if rules == "" && b.defaultMark == defaultMark(r) {
		rules = setting(r, schema.RepositoryDefaultKeep)
	}
	keep, _ := schedule.ParseKeep(rules)
	if view.IsRestricted(p.Project) { // a tenant, or an intruder with its certificate, must not erase its history
		minimum, _ := schedule.ParseKeep(setting(r, schema.RepositoryTenantKeep))
		keep = keep.Union(minimum)
	}
	return restic.Keep(keep)
}

// retentionOfDeleted returns the policy for a backup that the default schedule has taken of a deleted subject. No new backups displace
// it, so only the rule "last" applies once it is older than the longest rule reaches back. The latest backup always stays.
func retentionOfDeleted(view *state.View, r *state.BackupRepository, b *Backup, now time.Time) restic.Keep {
	keep, _ := schedule.ParseKeep(setting(r, schema.RepositoryDefaultKeep))
	if b.projectTag != view.ProjectBackupTag(b.Project) || view.IsRestricted(b.Project) { // a former project may have been restricted
		minimum, _ := schedule.ParseKeep(setting(r, schema.RepositoryTenantKeep))
		keep = keep.Union(minimum)
	}
	if keep == (schedule.Keep{}) {
		return restic.Keep{}
	}
	days := max(keep.Hourly/24+1, keep.Daily, 7*keep.Weekly, 31*keep.Monthly, 366*keep.Yearly)
	if b.CreatedAt.AddDate(0, 0, days).Before(now) {
		return restic.Keep{Last: max(keep.Last, 1)}
	}
	return restic.Keep(keep)
}
