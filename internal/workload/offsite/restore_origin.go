package offsite

import (
	"context"
	"slices"

	"incusd/api"
	"incusd/internal/state"
)

// hasDiverged reports whether an origin has lived on in another project after the backup. Its later backups then have the data of that
// project, and must not count for the restored subject. If the repository cannot be listed, that is assumed.
func (r *restore) hasDiverged(ctx context.Context, view *state.View, origin string) bool {
	own := []string{r.caller.Project}
	if origin != r.backup.SubjectID || r.backup.Type == api.BackupOfVolume {
		own = append(own, view.Owner(r.caller.Project, state.ProjectFeatureVolumes))
	}
	if p, exists := view.SnapshotParent(origin); exists {
		return !slices.Contains(own, p.Project)
	}
	if loss, isLost := view.LossFor(r.caller.Project, origin); isLost {
		return !slices.Contains(own, loss.Project)
	}
	snapshots, err := r.snapshots(ctx, r.backup.repository)
	if err != nil {
		return true
	}
	isOrigin := func(s api.BackupSubject) bool { return s.SubjectID == origin }
	return slices.ContainsFunc(r.visible(view, r.backup.repository, Caller{}, snapshots), func(b *Backup) bool {
		hasOrigin := isOrigin(b.BackupSubject) || slices.ContainsFunc(b.Volumes, isOrigin)
		return hasOrigin && b.CreatedAt.After(r.backup.CreatedAt) && !slices.Contains(own, b.Project)
	})
}
