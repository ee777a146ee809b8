package backup

import (
	"context"
	"errors"
	"maps"
	"slices"
	"strings"
	"time"

	"incusd/api"
	"incusd/client"
	"incusd/cmd/incus/internal/cli"
	"incusd/internal/shared/backupchoice"
)

// A catalog has the backups in some repositories, and the instances and volumes that exist.
type catalog struct {
	repositories []api.BackupRepository
	statuses     []api.BackupStatus
	// backups has the oldest first.
	backups []api.OffsiteBackup
	// unreadable has the error of each repository that could not be listed.
	unreadable map[string]error
}

// findRepositories returns the repository with a name, or all if name is empty. It never returns none.
func findRepositories(ctx context.Context, c *client.Client, name string) ([]api.BackupRepository, error) {
	if name != "" {
		r, _, err := c.BackupRepository(ctx, name)
		if err != nil {
			return nil, err
		}
		return []api.BackupRepository{*r}, nil
	}
	all, err := c.BackupRepositories(ctx)
	if err == nil && len(all) == 0 {
		err = api.Errorf(api.NotFound, "There is no backup repository").WithHint("an administrator adds one with incus backup repo add")
	}
	return all, err
}

// readPartialCatalog reads one repository, or all if repository is empty. It succeeds if it can list at least one.
func readPartialCatalog(ctx context.Context, c *client.Client, repository string, allProjects bool) (*catalog, error) {
	repositories, err := findRepositories(ctx, c, repository)
	if err != nil {
		return nil, err
	}
	cat := &catalog{repositories: repositories, backups: []api.OffsiteBackup{}, unreadable: map[string]error{}}
	if cat.statuses, err = c.BackupStatuses(ctx, allProjects); err != nil {
		return nil, err
	}
	for _, r := range repositories {
		backups, err := c.OffsiteBackups(ctx, r.Name, allProjects)
		if err != nil {
			cat.unreadable[r.Name] = err
		}
		if len(cat.unreadable) == len(repositories) || errors.Is(err, context.Canceled) {
			return nil, err
		}
		cat.backups = append(cat.backups, backups...)
	}
	slices.SortStableFunc(cat.backups, func(a, b api.OffsiteBackup) int { return a.CreatedAt.Compare(b.CreatedAt) })
	return cat, nil
}

// readCatalog is readPartialCatalog for a command that must not miss a backup.
func readCatalog(ctx context.Context, c *client.Client, repository string, allProjects bool) (*catalog, error) {
	cat, err := readPartialCatalog(ctx, c, repository, allProjects)
	if err != nil {
		return nil, err
	}
	return cat, cat.checkComplete()
}

// checkComplete returns the error of the first unreadable repository.
func (cat *catalog) checkComplete() error {
	if len(cat.unreadable) == 0 {
		return nil
	}
	name := slices.Min(slices.Collect(maps.Keys(cat.unreadable)))
	cause := api.AsError(cat.unreadable[name])
	return api.Errorf(cause.Reason, "Cannot list the backups in %q: %v", name, cause).WithHint("use another repository with --repo NAME")
}

// statusOf returns the status of a subject, or else of the one that was restored from it. The status is empty if neither exists.
func statusOf(statuses []api.BackupStatus, subject api.BackupSubject) api.BackupStatus {
	if n := slices.IndexFunc(statuses, func(s api.BackupStatus) bool { return s.SubjectID == subject.SubjectID }); n >= 0 {
		return statuses[n]
	}
	if n := slices.IndexFunc(statuses, func(s api.BackupStatus) bool { return isOwn(s, subject) }); n >= 0 {
		return statuses[n]
	}
	return api.BackupStatus{BackupSubject: subject}
}

func sameName(a, b api.BackupSubject) bool { return a.Name == b.Name && a.Pool == b.Pool }

// namesakes returns the existing instances or volumes with the name of wanted.
func namesakes(statuses []api.BackupStatus, wanted api.BackupSubject) []api.BackupStatus {
	return filter(statuses, func(s api.BackupStatus) bool { return sameName(s.BackupSubject, wanted) })
}

// findExisting returns the instance or volume with the name of wanted, or nil. member chooses among the volumes of several members.
func findExisting(statuses []api.BackupStatus, wanted api.BackupSubject, member string) (*api.BackupStatus, error) {
	found := namesakes(statuses, wanted)
	if len(found) > 1 {
		found = filter(found, func(s api.BackupStatus) bool { return s.Location == member })
		if member == "" {
			return nil, api.Errorf(api.BadRequest, "Several members have a volume %s", label(wanted)).
				WithHint("choose one with --target MEMBER")
		}
	}
	if len(found) == 0 {
		return nil, nil
	}
	return &found[0], nil
}

// contents returns the subject of a backup, followed by the volumes that it includes.
func contents(b api.OffsiteBackup) []api.BackupSubject {
	return append([]api.BackupSubject{b.BackupSubject}, b.Volumes...)
}

// A version is an instance or a volume as one backup has it.
type version struct {
	backup  api.OffsiteBackup
	subject api.BackupSubject
}

func (v version) Backup() *api.OffsiteBackup { return &v.backup }

func (v version) SubjectID() string { return v.subject.SubjectID }

// isIncluded reports whether the subject is a volume in the backup of an instance.
func (v version) isIncluded() bool { return v.subject.SubjectID != v.backup.SubjectID }

// volumeID selects the subject within its backup. It is empty for the backup's own subject.
func (v version) volumeID() string {
	if v.isIncluded() {
		return v.subject.SubjectID
	}
	return ""
}

// request returns the request that restores the version under a name.
func (v version) request(name string) api.OffsiteRestorePost {
	return api.OffsiteRestorePost{Name: name, VolumeID: v.volumeID()}
}

// history returns the versions that a name means, oldest first: those of its current bearers under any name, and those that carry it.
func (cat *catalog) history(wanted api.BackupSubject) (versions []version) {
	current := map[string]bool{}
	for _, status := range namesakes(cat.statuses, wanted) {
		for _, id := range append([]string{status.SubjectID}, status.Origins...) {
			current[id] = true
		}
	}
	for _, b := range cat.backups {
		for _, subject := range contents(b) {
			if current[subject.SubjectID] || sameName(subject, wanted) {
				versions = append(versions, version{b, subject})
			}
		}
	}
	return versions
}

// resolve returns the existing instance or volume that a name means on a member, or nil, and the versions to choose from. Each member
// can have a volume of one name. If the member has none, the name means a deleted volume rather than that of another member, unless id
// selects a backup. member and id may be empty.
func (cat *catalog) resolve(wanted api.BackupSubject, member, id string) (*api.BackupStatus, []version, error) {
	existing, err := findExisting(cat.statuses, wanted, member)
	history := cat.history(wanted)
	if err != nil || wanted.Pool == "" || member == "" || strings.HasPrefix(member, "@") {
		return existing, history, err
	}
	isElsewhere := func(s api.BackupStatus) bool { // any member may claim a record without data
		return s.Location != "" && s.Location != member && !s.LacksData
	}
	if existing != nil && isElsewhere(*existing) {
		existing = nil
	}
	local := filter(history, func(v version) bool { return !isElsewhere(statusOf(cat.statuses, v.subject)) })
	if id == "" && len(local) > 0 {
		history = local
	}
	return existing, history, nil
}

// choose returns the version in the backup whose ID begins with prefix, or without a prefix the default version. existing may be nil.
func choose(history []version, wanted api.BackupSubject, existing *api.BackupStatus, prefix string) (version, error) {
	history = filter(history, func(v version) bool { return strings.HasPrefix(v.backup.ID, prefix) })
	switch {
	case len(history) == 0 && prefix == "":
		return version{}, api.Errorf(api.NotFound, "There is no backup of the %s", describe("", wanted)).WithHint("see incus backup list")
	case len(history) == 0:
		return version{}, api.Errorf(api.NotFound, "The %s has no backup %q", describe("", wanted), prefix).
			WithHint("see incus backup list")
	case prefix != "" && history[0].backup.ID != history[len(history)-1].backup.ID:
		return version{}, errAmbiguousID(prefix)
	}
	var lineage []string
	if existing != nil {
		lineage = append([]string{existing.SubjectID}, existing.Origins...)
	}
	chosen := backupchoice.Default(history, lineage)
	// An origin in another cluster has gone on since the restore, so it is no substitute for the subject's own backups.
	own := filter(history, func(v version) bool {
		return existing != nil && v.SubjectID() == existing.SubjectID && !v.backup.Foreign
	})
	if chosen.backup.Foreign && len(own) > 0 {
		chosen = backupchoice.Default(own, lineage)
	}
	if prefix == "" && chosen.backup.Defect != "" {
		return version{}, api.Errorf(api.Conflict, "The %s has no usable backup; the latest one is %s",
			describe("", wanted), printable(chosen.backup.Defect)).
			WithHint("to use it anyway, give its ID, %s; see incus backup list", shortID(chosen.backup))
	}
	return chosen, nil
}

// warnOfLater warns if the default version of a subject is not the latest one of that subject, or of existing, which may be nil.
func (cat *catalog) warnOfLater(a *cli.App, existing *api.BackupStatus, chosen version) {
	isWanted := func(s api.BackupSubject) bool {
		return s.SubjectID == chosen.subject.SubjectID || existing != nil && isOwn(*existing, s)
	}
	for _, b := range slices.Backward(cat.backups) {
		if b.Defect != "" && b.CreatedAt.After(chosen.backup.CreatedAt) && slices.ContainsFunc(contents(b), isWanted) {
			a.Warnf("the later %s is %s, and is not used", describeBackup(a, b), printable(b.Defect))
			return
		}
	}
	status := statusOf(cat.statuses, chosen.subject)
	if status.LastBackupAt.Sub(chosen.backup.CreatedAt) > time.Second {
		a.Warnf("the cluster has recorded a later backup, of %s, which is in another repository or is missing",
			a.FormatTime(status.LastBackupAt))
	} else if status.Problem != "" {
		a.Warnf("%s", printable(status.Problem))
	}
}

func errAmbiguousID(prefix string) error {
	return api.Errorf(api.BadRequest, "Several backups have an ID that begins with %q", prefix).
		WithHint("give more of the ID; incus backup list --format yaml shows all of it")
}
