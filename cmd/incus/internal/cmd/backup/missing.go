package backup

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"incusd/api"
	"incusd/client"
	"incusd/cmd/incus/internal/cli"
)

// A step restores one instance or volume that a restored cluster lacks.
type step struct {
	version
	project string
	// isNew is true if the cluster has no record of the subject.
	isNew bool
	// predecessor is the ID of a record without data that has the name of a new subject. The user has to choose between the two.
	predecessor string
	// isAfterState is true if the backup is later than the cluster state, whose settings a record keeps.
	isAfterState bool
}

// The phases of "incus backup restore --missing". An instance starts as soon as it has data, so its volumes come first.
const (
	fillVolume = iota
	fillInstance
	createVolume
	createInstance
	// An instance creates the volumes in its backup on its own member. This phase is for those that remain.
	createIncludedVolume
)

func (s step) phase() int {
	isVolume := s.subject.Pool != ""
	switch {
	case !s.isNew && isVolume:
		return fillVolume
	case !s.isNew:
		return fillInstance
	case s.isIncluded():
		return createIncludedVolume
	case isVolume:
		return createVolume
	}
	return createInstance
}

// planMissing returns the steps in their order. Each subject comes from the newest backup that contains it. A subject without a record
// is restored only if that backup is later than the cluster state; otherwise it was deleted on purpose.
func planMissing(cat *catalog) (steps []step) {
	type fullName struct{ project, pool, name string }
	records, emptyRecords := map[string]api.BackupStatus{}, map[fullName]string{}
	for _, s := range cat.statuses {
		records[s.SubjectID] = s
		if s.LacksData {
			emptyRecords[fullName{s.Project, s.Pool, s.Name}] = s.SubjectID
		}
	}
	restoredFrom := map[string]time.Time{}
	for _, r := range cat.repositories {
		restoredFrom[r.Name] = r.RestoredFrom
	}
	seen := map[string]bool{}
	for _, b := range slices.Backward(cat.backups) {
		if b.Type == api.BackupOfCluster || b.Foreign || b.Defect != "" {
			continue
		}
		stateTime := restoredFrom[b.Repository]
		isAfterState := !stateTime.IsZero() && b.CreatedAt.After(stateTime)
		for _, subject := range contents(b) {
			record, hasRecord := records[subject.SubjectID]
			switch {
			case seen[subject.SubjectID]:
			case record.LacksData && cat.unreadable[record.Repository] == nil: // its own repository may have a newer backup
				steps = append(steps, step{version: version{b, subject}, project: record.Project, isAfterState: isAfterState})
			case !hasRecord && isAfterState:
				predecessor := emptyRecords[fullName{b.Project, subject.Pool, subject.Name}]
				steps = append(steps, step{version: version{b, subject}, project: b.Project, isNew: true, predecessor: predecessor})
				seen[predecessor] = true // its older backups are not used
			}
			seen[subject.SubjectID] = true
		}
	}
	slices.SortStableFunc(steps, func(a, b step) int { return cmp.Compare(a.phase(), b.phase()) })
	return steps
}

// A rebuild executes the steps of planMissing.
type rebuild struct {
	app    *cli.App
	client *client.Client
	// target is the member for what has none. members has the names of all members if target is set.
	target  string
	members []string
}

func restoreMissing(ctx context.Context, a *cli.App, c *client.Client, repository, target string, allProjects bool) error {
	r := rebuild{app: a, client: c, target: target}
	if err := r.checkTarget(ctx); err != nil {
		return err
	}
	if err := r.awaitSurvey(ctx, allProjects); err != nil {
		return err
	}
	cat, err := readPartialCatalog(ctx, c, repository, allProjects)
	if err != nil {
		return err
	}
	failed, contested := map[string]bool{}, map[string]bool{} // by subject ID
	for _, s := range planMissing(cat) {
		if s.predecessor != "" {
			if !contested[s.predecessor] {
				a.PrintError(s.explainRecreation(a))
			}
			failed[s.predecessor], contested[s.predecessor] = true, true
		} else if err := r.run(ctx, s); err != nil && ctx.Err() != nil {
			return err
		} else if err != nil {
			failed[s.subject.SubjectID] = true
			a.PrintError(fmt.Errorf("Restore of %s: %w", describe(s.project, s.subject), err))
		}
	}
	statuses, err := c.BackupStatuses(ctx, allProjects)
	if err != nil {
		return err
	}
	for _, s := range statuses {
		isMissing := s.LacksData || s.DataUnknown || contested[s.SubjectID]
		if isMissing && !failed[s.SubjectID] {
			a.PrintError(cat.explainMissing(s))
		}
		failed[s.SubjectID] = isMissing
	}
	return r.conclude(cat, failed)
}

// surveyTimeout limits the wait for a restored server that is still setting up its pools.
const surveyTimeout = 2 * time.Minute

// awaitSurvey waits until the server knows which of its records lack data, or for surveyTimeout.
func (r *rebuild) awaitSurvey(ctx context.Context, allProjects bool) error {
	notify := sync.OnceFunc(func() { r.app.Noticef("Waiting for the server to set up and examine its storage pools") })
	for deadline := time.Now().Add(surveyTimeout); time.Now().Before(deadline); {
		statuses, err := r.client.BackupStatuses(ctx, allProjects)
		if err != nil || !slices.ContainsFunc(statuses, func(s api.BackupStatus) bool { return s.DataUnknown }) {
			return err
		}
		notify()
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-time.After(time.Second):
		}
	}
	return nil
}

func (r *rebuild) checkTarget(ctx context.Context) error {
	if r.target == "" {
		return nil
	}
	_, err := cli.WithTarget(ctx, r.client, r.target)
	if err == nil {
		r.members, err = cli.MemberNames(ctx, r.client, nil)
	}
	if err == nil && !slices.Contains(r.members, r.target) {
		err = api.Errorf(api.NotFound, "Cluster member %q not found", r.target).WithHint("see incus cluster list")
	}
	return err
}

// run executes a step unless it has become needless. It reads the records again, because an earlier step may have filled, created or
// renamed a volume, or taken a record over.
func (r *rebuild) run(ctx context.Context, s step) error {
	c := r.client.WithProject(s.project)
	statuses, err := c.BackupStatuses(ctx, false)
	if s.isNew && errors.Is(err, api.NotFound) {
		return api.Errorf(api.NotFound, "Its project is newer than the backup of the cluster state").
			WithHint("run incus project create %s, set up its profiles, and repeat this command", s.project)
	}
	if err != nil {
		return err
	}
	record := statusOf(statuses, s.subject)
	if s.isNew && len(namesakes(statuses, s.subject)) > 0 || !s.isNew && !record.LacksData {
		return nil
	}
	if !slices.Contains(r.members, record.Location) {
		c = c.WithTarget(r.target)
	}
	name := describe(s.project, record.BackupSubject)
	if err := restore(ctx, r.app, c, s.backup, s.request(record.Name), name); err != nil {
		return err
	}
	if s.isAfterState && s.subject.Pool == "" {
		r.app.Warnf(`the %s has the settings and disks of the cluster state, which is older than its backup; `+
			`to get those of the backup, run "incus backup restore %s%s"`, name, record.Name, api.ProjectFlag(s.project))
	}
	return nil
}

// explainRecreation returns the error for a step with a predecessor.
func (s step) explainRecreation(a *cli.App) error {
	name := label(s.subject) + api.ProjectFlag(s.project)
	err := api.Errorf(api.Conflict, "The %s is not restored: after the backup of the cluster state, another one took its name, "+
		"whose data are in the %s", describe(s.project, s.subject), describeBackup(a, s.backup))
	if s.subject.Pool != "" {
		return err.WithHint(`to get those data, run "incus backup restore --volume %s %s"; for the earlier volume, omit the ID`,
			name, shortID(s.backup))
	}
	return err.WithHint(`to get the newer instance, run "incus delete %s", which deletes no backup, and repeat this command; `+
		`for the earlier one, run "incus backup restore %[1]s"`, name)
}

// explainMissing returns the error for a record without data that had no step.
func (cat *catalog) explainMissing(s api.BackupStatus) error {
	name := describe(s.Project, s.BackupSubject)
	if s.DataUnknown || statusOf(cat.statuses, s.BackupSubject).DataUnknown {
		return api.Errorf(api.Unavailable, "The %s is not restored, because the server had not yet looked for its data", name).
			WithHint("incus storage list shows whether its pool is ready")
	}
	if cat.unreadable[s.Repository] != nil {
		return api.Errorf(api.RepositoryFailed, "The %s is not restored, because its repository %q cannot be read", name, s.Repository).
			WithHint("to use the backups in another repository, add --repo NAME")
	}
	err := api.Errorf(api.NotFound, "The %s has no data and no backup", name)
	if slices.ContainsFunc(cat.history(s.BackupSubject), func(v version) bool { return v.backup.Project == s.Project }) {
		return err.WithHint("another one of that name has backups; incus backup restore fills the record from them if you name it")
	}
	if s.Pool != "" {
		return err.WithHint("import an export of it, delete it, or leave it empty with: incus storage volume create %s %s%s",
			s.Pool, s.Name, api.ProjectFlag(s.Project))
	}
	return err.WithHint("import an export of it, or delete it")
}

// conclude reports the outcome. failed says by subject ID what is still missing.
func (r *rebuild) conclude(cat *catalog, failed map[string]bool) error {
	missing := 0
	for _, isMissing := range failed {
		if isMissing {
			missing++
		}
	}
	err := cat.checkComplete()
	if missing > 0 {
		if err != nil {
			r.app.PrintError(err)
		}
		err = api.Errorf(api.NotFound, "Instances and volumes that are still missing: %d", missing).
			WithHint("fix the causes above, and repeat the command")
	}
	if err == nil {
		r.app.Infof("No instance or volume is missing.")
	}
	for _, repository := range cat.repositories {
		if repository.Paused {
			r.app.Infof("Nothing is backed up to %s while it is paused. When all is restored, and unless this is a drill: "+
				"incus backup repo resume %[1]s", repository.Name)
		}
	}
	return err
}
