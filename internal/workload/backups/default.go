package backups

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"incusd/api"
	"incusd/internal/host/restic"
	"incusd/internal/state"
)

// This file decides which backups have a defect, and which one is the default of each subject.

// measureTime is how long a list spends on backups that cannot be a default; see markDefaults.
const measureTime = 10 * time.Second

// isInFuture reports whether a wrong clock has dated a backup, or whether this member's clock is behind.
func isInFuture(b *Backup, now time.Time) bool { return b.CreatedAt.Sub(now) > maxLockSkew }

// contents returns the IDs of the subjects that a backup contains.
func (b *Backup) contents() []string {
	ids := []string{b.SubjectID}
	for _, v := range b.Volumes {
		ids = append(ids, v.SubjectID)
	}
	return ids
}

// inOrderTaken returns a copy of backups in the order in which they were taken.
func inOrderTaken(backups []*Backup) []*Backup {
	return slices.SortedStableFunc(slices.Values(backups), func(a, b *Backup) int {
		return cmp.Or(cmp.Compare(a.serial, b.serial), a.CreatedAt.Compare(b.CreatedAt))
	})
}

// describeAll returns the backups among all snapshots of a repository, with the defects that need no further read.
func describeAll(view *state.View, r *state.BackupRepository, snapshots []restic.Snapshot, now time.Time) []*Backup {
	backups := parseSnapshots(snapshots)
	origin, writers := view.Cluster().BackupOrigin, writersOf(view)
	epochs := map[string]epoch{origin: ownEpoch(backups, origin, writers)}
	tooLarge := map[string]bool{}
	for _, m := range r.Maintenance.Misfits {
		tooLarge[m.Snapshot] = tooLarge[m.Snapshot] || m.Applies(view)
	}
	for _, b := range backups {
		if _, isKnown := epochs[b.origin]; !isKnown {
			epochs[b.origin] = latestEpoch(backups, b.origin)
		}
		switch {
		case !epochs[b.origin].includes(b):
			b.Defect = api.BackupDiverged
		case isInFuture(b, now):
			b.Defect = api.BackupInFuture
		case tooLarge[b.ID]:
			b.Defect = api.BackupTooLarge
		}
		b.repository, b.Repository = r, r.Name
		b.Foreign = b.origin != origin || b.Defect == api.BackupDiverged
		b.Predecessor = !b.Foreign && b.epoch.writer != writers[len(writers)-1]
	}
	return backups
}

// markDefaults sets the DefaultFor of one repository's backups. The default of a subject is the latest backup that contains it and
// has no defect. That of another cluster is the default only if this cluster has none.
//
// To tell whether a backup is truncated can take seconds, and in a copied repository that applies to every backup. Unless the
// deadline is zero, markDefaults therefore examines after it only the backups that would become a default.
func (s *Service) markDefaults(ctx context.Context, backups []*Backup, deadline time.Time) error {
	hasDefault := map[string]bool{}
	ordered := inOrderTaken(backups)
	for _, foreign := range []bool{false, true} {
		for _, b := range slices.Backward(ordered) {
			if b.Foreign != foreign {
				continue
			}
			subjects := slices.DeleteFunc(b.contents(), func(id string) bool { return hasDefault[id] })
			if len(subjects) > 0 || deadline.IsZero() && !foreign || time.Now().Before(deadline) || s.measured.Get(b.ID) != nil {
				if err := s.markIfTruncated(ctx, b); err != nil {
					return err
				}
			}
			if b.Defect != "" {
				continue
			}
			b.DefaultFor = subjects
			for _, id := range subjects {
				hasDefault[id] = true
			}
		}
	}
	return nil
}

// markIfTruncated sets the defect of a backup from which restic has removed data.
func (s *Service) markIfTruncated(ctx context.Context, b *Backup) error {
	if b.snapshot.Original == "" {
		return nil
	}
	isTruncated := s.measured.Get(b.ID)
	if isTruncated == nil {
		result, err := s.cfg.Restic.IsTruncated(ctx, open(b.repository), b.snapshot)
		switch {
		case errors.Is(err, restic.ErrDamaged), errors.Is(err, api.NotFound): // it must not keep the others from being restored
			result = true
		case err != nil:
			return repositoryError(err)
		default:
			s.measured.Set(b.ID, &result)
		}
		isTruncated = &result
	}
	if *isTruncated {
		b.Defect = api.BackupTruncated
	}
	return nil
}
