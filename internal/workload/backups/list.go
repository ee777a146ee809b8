package backups

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"incusd/api"
	"incusd/internal/base/collect"
	"incusd/internal/config/support"
	"incusd/internal/host/restic"
	"incusd/internal/state"
)

// A Caller is the client of a request.
type Caller struct {
	// Project is that of the request.
	Project string
	// Restricted is set for a client that may use only some projects. MayUse refuses the others, and is called only for such a client.
	Restricted bool
	MayUse     func(project string) error
	Requestor  *api.EventRequestor
}

// permit refuses a restricted client a project that is not its own, or that forbids backups.
func (c Caller) permit(view *state.View, project string) error {
	if !c.Restricted {
		return nil
	}
	return cmp.Or(c.MayUse(project), view.PermitBackup(project))
}

// owner returns the name of the caller's allowance: the project of a restricted client, and "" for all administrators.
func (c Caller) owner() string {
	if c.Restricted {
		return c.Project
	}
	return ""
}

// List returns the backups that a caller may see, oldest first: those of the request's project, or of all projects. An administrator
// also gets those of the cluster state and the images, and those that a subject has brought from another project. The default of each
// subject is chosen among these.
func (s *Service) List(ctx context.Context, view *state.View, r *state.BackupRepository, c Caller, allProjects bool) ([]*Backup, error) {
	if !allProjects {
		if err := c.permit(view, c.Project); err != nil {
			return nil, err
		}
	}
	release, err := s.reads.Wait(ctx, c.owner())
	if err != nil {
		return nil, err
	}
	defer release()
	snapshots, err := s.snapshots(ctx, r)
	if err != nil {
		return nil, err
	}
	backups := collect.Filter(s.visible(view, r, c, snapshots), func(b *Backup) bool {
		project := c.Project
		if b.Type == api.BackupOfVolume {
			project = view.Owner(project, state.ProjectFeatureVolumes)
		}
		return allProjects || b.Project == project || !b.hasSubject() || isOfSubjectIn(view, project, b)
	})
	return backups, s.markDefaults(ctx, backups, time.Now().Add(measureTime))
}

// isOfSubjectIn reports whether a backup counts for an existing or lost subject of a project, as its own or as that of an origin.
func isOfSubjectIn(view *state.View, project string, b *Backup) bool {
	if p, exists := view.FindByOrigin(project, b.SubjectID); exists {
		return !isAfterRestore(b, b.SubjectID, view.RestoredAt(p.ID))
	}
	l, isLost := view.LossFor(project, b.SubjectID)
	return isLost && l.Project == project && !isAfterRestore(b, b.SubjectID, l.RestoredAt)
}

func (s *Service) snapshots(ctx context.Context, r *state.BackupRepository) ([]restic.Snapshot, error) {
	snapshots, err := s.readableSnapshots(ctx, open(r), restic.Filter{})
	if err == nil {
		s.listings.Set(r.ID, snapshots)
	}
	return snapshots, err
}

// readableSnapshots lists a repository. Damaged snapshots cause only a warning in ctx, so that the others can still be restored.
func (s *Service) readableSnapshots(ctx context.Context, r restic.Repository, f restic.Filter) ([]restic.Snapshot, error) {
	snapshots, err := s.cfg.Restic.Snapshots(ctx, r, f)
	if errors.Is(err, restic.ErrDamaged) && len(snapshots) > 0 {
		const warning = "the repository has damaged backups, which are left out and may be the latest ones; see incus backup verify"
		support.Warn(ctx, []string{warning})
		return snapshots, nil
	}
	return snapshots, repositoryError(err)
}

// visible returns the backups that a caller may see, with the current names of their projects. A restricted client sees only those
// that this cluster has written for its projects: a project's name can be reused, but its tag cannot.
func (s *Service) visible(view *state.View, r *state.BackupRepository, c Caller, snapshots []restic.Snapshot) (backups []*Backup) {
	projects := map[string]string{} // by tag
	for _, p := range view.Projects() {
		projects[view.ProjectBackupTag(p.Name)] = p.Name
	}
	delete(projects, "")
	for _, b := range describeAll(view, r, snapshots, s.cfg.Now()) {
		project, isCurrent := projects[b.projectTag]
		isCurrent = isCurrent && !b.Foreign
		if isCurrent {
			b.Project = project
		}
		b.OmittedDisks = stillOmitted(view, b)
		if !c.Restricted || isCurrent && c.permit(view, project) == nil {
			backups = append(backups, b)
		}
	}
	return backups
}

// Find returns the backup with a complete ID, and adds a warning to ctx if it has a defect. It fails with api.NotFound also if the
// caller may not see the backup.
func (s *Service) Find(ctx context.Context, view *state.View, r *state.BackupRepository, c Caller, id string) (*Backup, error) {
	if err := c.permit(view, c.Project); err != nil {
		return nil, err
	}
	release, err := s.reads.Wait(ctx, c.owner())
	if err != nil {
		return nil, err
	}
	defer release()
	snapshots := s.listings.Get(r.ID)
	if !slices.ContainsFunc(snapshots, func(snapshot restic.Snapshot) bool { return snapshot.ID == id }) {
		if snapshots, err = s.snapshots(ctx, r); err != nil {
			return nil, err
		}
	}
	b, ok := collect.Find(s.visible(view, r, c, snapshots), func(b *Backup) bool { return b.ID == id })
	if !ok {
		return nil, errNoBackup(r, id)
	}
	if err := s.markIfTruncated(ctx, b); err != nil {
		return nil, err
	}
	warnOfDefect(ctx, b)
	for _, disk := range b.OmittedDisks {
		support.Warn(ctx, []string{fmt.Sprintf("the backup %.8s is incomplete: it lacks the host path of the disk %+q", b.ID, disk)})
	}
	return b, nil
}

func warnOfDefect(ctx context.Context, b *Backup) {
	if b.Defect != "" {
		support.Warn(ctx, []string{fmt.Sprintf("the backup %.8s is %s", b.ID, b.Defect)})
	}
}

func errNoBackup(r *state.BackupRepository, id string) error {
	return api.Errorf(api.NotFound, "Backup %.64q not found in the repository %q", id, r.Name).WithHint("see incus backup list")
}
