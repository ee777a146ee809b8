package backups

import (
	"context"
	"fmt"
	"slices"
	"time"

	"incusd/api"
	"incusd/internal/base/collect"
	"incusd/internal/host/restic"
	"incusd/internal/state"
)

// This file keeps the inventory of a repository, by which an inspection notices vanished backups; see state.BackupSeries.

// changesPerCommand keeps a command far below the size limit.
const changesPerCommand = 500

// A vanishedBackup is in the inventory, but not in the repository.
type vanishedBackup struct {
	state.RecordedBackup
	label string
}

func (v vanishedBackup) String() string {
	return fmt.Sprintf("%.8s of %s, from %s", v.ID, v.label, time.Unix(v.Time, 0).UTC().Format(time.RFC3339))
}

// compareInventory sets in.vanished, and returns the changes of the inventory. listed has all snapshots of the repository, and isDeleted
// the short IDs of the backups that are given up.
func (in *inspection) compareInventory(
	r *state.BackupRepository, listed []restic.Snapshot, isDeleted map[string]bool,
) (changes []state.BackupSeriesChange) {
	isListed, isRewritten, isRecorded := map[string]bool{}, map[string]bool{}, map[string]bool{}
	for _, s := range listed {
		isListed[state.ShortBackupID(s.ID)] = true
		isRewritten[state.ShortBackupID(s.Original)] = true // "restic tag" and "restic copy" change the ID
	}
	for _, series := range in.view.BackupInventory(r) {
		for _, b := range series.Backups {
			isRecorded[b.ID] = true
			switch {
			case isDeleted[b.ID], !isListed[b.ID] && isRewritten[b.ID]:
				changes = append(changes, state.BackupSeriesChange{Subject: series.Subject, Drop: []string{b.ID}})
			case !isListed[b.ID]:
				in.vanished = append(in.vanished, vanishedBackup{b, series.Label})
			}
		}
	}
	for _, b := range in.backups {
		if id := state.ShortBackupID(b.ID); !isRecorded[id] {
			change := state.BackupSeriesChange{Add: []state.RecordedBackup{{ID: id, Time: b.CreatedAt.Unix()}}}
			if b.Type != api.BackupOfCluster {
				change.Subject, change.Label = b.SubjectID, fmt.Sprintf("the %s %q in project %q", b.Type, b.Name, b.Project)
			}
			changes = append(changes, change)
		}
	}
	return changes
}

// updateInventory proposes body with the changes, in as many commands as they need.
func (s *Service) updateInventory(ctx context.Context, body state.BackupInventoryUpdate, changes []state.BackupSeriesChange) error {
	for {
		n := min(len(changes), changesPerCommand)
		body.Changes, changes = mergeChanges(changes[:n]), changes[n:]
		body.Partial = body.Initial && len(changes) > 0
		if err := s.cfg.ProposeWithin(ctx, storeTimeout, state.KindBackupInventory, body, nil); err != nil || len(changes) == 0 {
			return err
		}
	}
}

// mergeChanges returns one change per subject, because each change rewrites its subject's row.
func mergeChanges(changes []state.BackupSeriesChange) (merged []state.BackupSeriesChange) {
	for _, c := range changes {
		n := slices.IndexFunc(merged, func(other state.BackupSeriesChange) bool { return other.Subject == c.Subject })
		if n < 0 {
			merged = append(merged, c)
			continue
		}
		merged[n].Add, merged[n].Drop = append(merged[n].Add, c.Add...), append(merged[n].Drop, c.Drop...)
	}
	return merged
}

// takeInventory records the backups that a repository has when it is added or resumed after a rebuild, or when the cluster is upgraded.
// It opens no window, which would delay the first backups.
func (s *Service) takeInventory(ctx context.Context, ref state.BackupRepositoryRef, _ func(string)) error {
	view, r, err := s.findWritable(ctx, ref)
	if err != nil {
		return err
	}
	snapshots, err := s.snapshots(ctx, r)
	if err != nil {
		return err
	}
	own := collect.Filter(describeAll(view, r, snapshots, s.cfg.Now()), func(b *Backup) bool { return !b.Foreign })
	in := &inspection{view: view, backups: own}
	return s.updateInventory(ctx, state.BackupInventoryUpdate{BackupRepositoryRef: ref, Initial: true}, in.compareInventory(r, snapshots, nil))
}

// Acknowledge gives up the backups that have vanished from a repository, and returns their number. It blocks while it lists the
// repository.
func (s *Service) Acknowledge(ctx context.Context, ref state.BackupRepositoryRef, progress func(string)) (count int, err error) {
	err = s.inWindow(ctx, ref, progress, func(w *window) error {
		in, err := w.inspect(ctx, nil)
		if err != nil || len(in.vanished) == 0 {
			return err
		}
		count = len(in.vanished)
		_, err = w.inspect(ctx, collect.Map(in.vanished, func(v vanishedBackup) string { return v.ID }))
		return err
	})
	return count, err
}
