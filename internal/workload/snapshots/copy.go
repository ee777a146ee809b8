package snapshots

import (
	"context"
	"slices"

	"github.com/google/uuid"

	"incusd/api"
	"incusd/internal/base/collect"
	"incusd/internal/host/storage"
	"incusd/internal/state"
)

// CopyOf returns the row for a copy of a snapshot, for AddInitial or Refresh.
func CopyOf(source *state.Snapshot) state.Snapshot {
	return state.Snapshot{
		ID: uuid.NewString(), Name: source.Name, Description: source.Description, Config: source.Config, Instance: source.Instance,
		CreatedAt: source.CreatedAt, ExpiresAt: source.ExpiresAt, CopiedFrom: source.Parent, Size: source.Size,
	}
}

// Offer returns a parent's snapshots for storage.Source.
func Offer(view *state.View, parent string) []storage.NamedSnapshot {
	return collect.Map(view.Snapshots(parent), func(snap *state.Snapshot) storage.NamedSnapshot {
		return storage.NamedSnapshot{Name: snap.Name, ID: snap.ID}
	})
}

// CheckMissing fails unless all snapshots whose data a transfer did not find have been deleted. view is later than the transfer.
func CheckMissing(view *state.View, missing []string) error {
	for _, id := range missing {
		if snap, ok := view.Snapshot(id); ok && snap.Phase != state.SnapshotDeleting {
			return errNoData(snap)
		}
	}
	return nil
}

// A FillFunc writes a volume and its snapshots. ids maps the IDs of the source's snapshots to those of their copies. It returns
// the source's IDs of those that it has skipped because they were deleted meanwhile.
type FillFunc = func(ids map[string]string) (skipped []string, err error)

// CopyInitial copies snapshots to a parent that is being created in a pool; see AddInitial. row is like CopyOf.
func (s *Service) CopyInitial(ctx context.Context, parent state.Subject, originals []*state.Snapshot, row func(*state.Snapshot) state.Snapshot, by *api.EventRequestor, fill FillFunc) error {
	ids, rows := map[string]string{}, make([]state.Snapshot, len(originals))
	for n, snap := range originals {
		rows[n] = row(snap)
		ids[snap.ID] = rows[n].ID
	}
	if err := s.AddInitial(ctx, parent.ID, rows, by); err != nil {
		return err
	}
	skipped, err := fill(ids)
	for n := 0; n < len(rows) && err == nil; n++ {
		if slices.Contains(skipped, originals[n].ID) {
			err = s.Delete(ctx, parent, &rows[n], nil)
		}
	}
	return err
}
