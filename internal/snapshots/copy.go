package snapshots

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"
	"time"

	"github.com/google/uuid"

	"incusd/api"
	"incusd/internal/state"
	"incusd/internal/storage"
)

// CopyOf returns the row for a copy of a snapshot, for AddInitial or Refresh.
func CopyOf(source *state.Snapshot) state.Snapshot {
	return state.Snapshot{
		ID: uuid.NewString(), Name: source.Name, Description: source.Description, Config: source.Config, Instance: source.Instance,
		CreatedAt: source.CreatedAt, ExpiresAt: source.ExpiresAt, CopiedFrom: source.Parent, Size: source.Size,
	}
}

// Offer returns a parent's snapshots for storage.Source.
func Offer(view *state.View, parent string) (offered []storage.NamedSnapshot) {
	for _, snap := range view.Snapshots(parent) {
		offered = append(offered, storage.NamedSnapshot{Name: snap.Name, ID: snap.ID})
	}
	return offered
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
func (s *Service) CopyInitial(ctx context.Context, parent state.SnapshotParent, originals []*state.Snapshot, row func(*state.Snapshot) state.Snapshot, by *api.EventRequestor, fill FillFunc) error {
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

// A RefreshPlan is the difference between the snapshots of a copy and those of its source. The zero plan changes nothing.
type RefreshPlan struct {
	// Missing are the source's snapshots that the copy lacks. Outdated are the copy's that came from the source and are gone there.
	Missing, Outdated []*state.Snapshot
	// common maps the IDs of the source's other snapshots to those of their copies.
	common map[string]string
}

// PlanRefresh compares the snapshots of target with originals, which are those of source, oldest first. The copy's own snapshots
// stay; if one has a name that is needed, PlanRefresh fails with api.Conflict. excludeOlder skips the originals that are not newer
// than the copy's newest.
func PlanRefresh(view *state.View, source string, originals []*state.Snapshot, target string, excludeOlder bool) (RefreshPlan, error) {
	plan, byName := RefreshPlan{common: map[string]string{}}, map[string]*state.Snapshot{}
	for _, s := range originals {
		byName[s.Name] = s
	}
	var newest time.Time
	for _, s := range view.Snapshots(target) {
		if original := byName[s.Name]; original != nil && original.CreatedAt.Equal(s.CreatedAt) {
			if delete(byName, s.Name); s.CopiedFrom == source { // only these are known to have exactly the same content
				plan.common[original.ID] = s.ID
			}
		} else if s.CopiedFrom == source {
			plan.Outdated = append(plan.Outdated, s)
			continue
		}
		newest = s.CreatedAt
	}
	for _, s := range originals {
		if byName[s.Name] == nil || excludeOlder && !s.CreatedAt.After(newest) {
			continue
		}
		if own, taken := view.SnapshotNamed(target, s.Name); taken && own.CopiedFrom != source {
			return plan, api.Errorf(api.Conflict, "The source and the copy have different snapshots named %q", s.Name).
				WithHint("rename or delete one of them, or refresh without snapshots; if the copy has a snapshots.schedule, unset it")
		}
		plan.Missing = append(plan.Missing, s)
	}
	return plan, nil
}

// refreshGrace is how long the steps around fill continue after a cancellation, which may come after the volume was replaced.
const refreshGrace = time.Minute

// Refresh carries out a plan around fill, which also replaces the parent's volume. row is like CopyOf. A failure of fill leaves no
// new snapshot. The outdated ones are deleted last, so the project's limits need room for both.
func (s *Service) Refresh(ctx context.Context, parent state.SnapshotParent, plan RefreshPlan, row func(*state.Snapshot) state.Snapshot, by *api.EventRequestor, fill FillFunc) error {
	request := ctx
	ctx, cancel := context.WithCancel(context.WithoutCancel(request))
	defer cancel()
	defer context.AfterFunc(request, func() { time.AfterFunc(refreshGrace, cancel) })()
	rows, renamed := make([]state.Snapshot, len(plan.Missing)), []int{}
	for n, snap := range plan.Missing {
		rows[n] = row(snap)
		// The provisional name makes it outdated itself, so the next refresh cleans up after a crash.
		if slices.ContainsFunc(plan.Outdated, func(old *state.Snapshot) bool { return old.Name == snap.Name }) {
			rows[n].Name, renamed = "refresh-"+rows[n].ID[:8], append(renamed, n)
		}
	}
	skipped, err := s.addMissing(ctx, parent, plan, rows, by, fill)
	if err == nil {
		err = s.deleteOutdated(ctx, parent, plan, by)
	}
	for _, n := range renamed {
		if err == nil && !slices.Contains(skipped, plan.Missing[n].ID) {
			err = s.Rename(ctx, &rows[n], plan.Missing[n].Name, by)
		}
	}
	return err
}

var errSkipped = errors.New("skipped")

// addMissing records rows, calls fill, and completes or undoes each row.
func (s *Service) addMissing(ctx context.Context, parent state.SnapshotParent, plan RefreshPlan, rows []state.Snapshot, by *api.EventRequestor, fill FillFunc) (skipped []string, err error) {
	defer s.Pin(parent.ID)()
	ids, recorded := map[string]string{}, 0
	for ; recorded < len(rows) && err == nil; recorded++ {
		row := rows[recorded]
		row.Phase, ids[plan.Missing[recorded].ID] = state.SnapshotCreating, row.ID
		err = s.propose(ctx, state.KindSnapshotAdd, state.SnapshotAdd{Parent: parent.ID, Generation: parent.Generation, Snapshots: []state.Snapshot{row}}, by)
	}
	if maps.Copy(ids, plan.common); err == nil {
		skipped, err = fill(ids)
	}
	for n, row := range rows[:recorded] {
		result := err
		if slices.Contains(skipped, plan.Missing[n].ID) {
			result = errSkipped
		}
		if failed := s.write(ctx, parent, row.ID, by, func() error { return result }); failed != errSkipped {
			err = cmp.Or(err, failed)
		}
	}
	return skipped, err
}

func (s *Service) deleteOutdated(ctx context.Context, parent state.SnapshotParent, plan RefreshPlan, by *api.EventRequestor) error {
	for _, snap := range plan.Outdated {
		if err := s.Delete(ctx, parent, snap, by); err != nil && !errors.Is(err, api.NotFound) {
			return err
		}
	}
	return nil
}
