package backups

import (
	"context"
	"errors"
	"slices"
	"time"

	"incusd/api"
	"incusd/internal/base/collect"
	"incusd/internal/state"
)

// laterListingTimeout keeps an unreachable second repository from delaying a restore for long.
const laterListingTimeout = 30 * time.Second

// recordOrigin records that a subject continues one of the backup. It fails if another restore has got ahead of this one.
func (r *restore) recordOrigin(ctx context.Context, subject, origin string) error {
	if r.post.Copy {
		return nil
	}
	view, err := r.cfg.ReadWithin(ctx, storeTimeout)
	if err != nil {
		return err
	}
	body := state.LineageAdd{Subject: subject, Origin: origin, BackupTime: r.backup.CreatedAt, Diverged: r.hasDiverged(view.View, origin)}
	if err := r.cfg.ProposeWithin(ctx, storeTimeout, state.KindLineageAdd, body, nil); err != nil {
		return err
	}
	r.recordInherited(ctx, subject)
	return nil
}

// recordInherited records the restored backup as the latest one of a subject that has none, so that an inspection notices if the
// backup disappears. If that fails, the next inspection records it.
func (r *restore) recordInherited(ctx context.Context, subject string) {
	b := r.backup
	if b.Foreign || b.Defect != "" {
		return
	}
	correction := state.BackupCorrection{Subject: subject, Latest: state.BackupOutcome{Snapshot: b.ID, Time: b.CreatedAt, Bytes: b.Size}}
	body := state.BackupCorrect{BackupRepositoryRef: b.repository.Ref(), Corrections: []state.BackupCorrection{correction}}
	if err := r.cfg.ProposeWithin(ctx, storeTimeout, state.KindBackupCorrect, body, nil); err != nil {
		r.cfg.Log.Warn("cannot record the backup of restored data", "subject", subject, "err", err)
	}
}

// recordOverwrite returns the step that follows the overwriting of a subject with the backup of another one. If that other one still
// exists, it keeps its backups to itself.
func (r *restore) recordOverwrite(subject, origin string) step {
	return func(ctx context.Context) error {
		if r.post.Overwrite == "" || subject == origin {
			return nil
		}
		if err := r.recordOrigin(ctx, subject, origin); err != nil && !errors.Is(err, api.Conflict) {
			r.cfg.Log.Warn("cannot record the origin of restored data", "subject", subject, "err", err)
		}
		return nil
	}
}

// hasDiverged reports whether an origin has lived on in another project after the backup. Its later backups then have the data of that
// project, and must not count for the restored subject. If a repository cannot be listed, that is assumed.
func (r *restore) hasDiverged(view *state.View, origin string) bool {
	own := []string{r.caller.Project}
	if origin != r.backup.SubjectID || r.backup.Type == api.BackupOfVolume {
		own = append(own, view.Owner(r.caller.Project, state.ProjectFeatureVolumes))
	}
	if p, exists := view.Subject(origin); exists {
		return !slices.Contains(own, p.Project)
	}
	if loss, isLost := view.LossFor(r.caller.Project, origin); isLost {
		return !slices.Contains(own, loss.Project)
	}
	later, err := r.laterBackups()
	if err != nil {
		return true
	}
	isOrigin := func(s api.BackupSubject) bool { return s.SubjectID == origin }
	return slices.ContainsFunc(later, func(b *Backup) bool {
		hasOrigin := isOrigin(b.BackupSubject) || slices.ContainsFunc(b.Volumes, isOrigin)
		return hasOrigin && !slices.Contains(own, b.Project)
	})
}

// listLater returns the backups in all repositories that are later than the restored one.
func (r *restore) listLater(ctx context.Context) ([]*Backup, error) {
	ctx, cancel := context.WithTimeout(ctx, laterListingTimeout)
	defer cancel()
	view := r.cfg.Store.Local().View // recordOrigin has caught up
	var all []*Backup
	for _, repository := range view.BackupRepositories() {
		snapshots, err := r.snapshots(ctx, repository)
		if err != nil {
			return nil, err
		}
		all = append(all, r.visible(view, repository, Caller{}, snapshots)...)
	}
	return collect.Filter(all, func(b *Backup) bool { return b.CreatedAt.After(r.backup.CreatedAt) }), nil
}
