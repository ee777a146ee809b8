package snapshots

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"incusd/api"
	"incusd/internal/base/collect"
	"incusd/internal/state"
)

// A RefreshPlan is the difference between the snapshots of a copy and those of its source. The zero plan changes nothing.
type RefreshPlan struct {
	// Missing are the source's snapshots that the copy lacks. Outdated are the copy's that came from the source and are gone there.
	Missing, Outdated []*state.Snapshot
	// displaced are the copy's snapshots that stay, but must give their name to a missing one.
	displaced []displacement
	// common maps the IDs of the source's other snapshots to those of their copies.
	common map[string]string
}

// A displacement is a snapshot of the copy with its new name.
type displacement struct {
	snapshot *state.Snapshot
	name     string
}

// PlanRefresh compares the snapshots of target with originals, which are those of source, oldest first. Only snapshots that
// came from the source, by a copy or in an archive, can be outdated; all others stay. If one of those has a name that is
// needed, it is renamed, unless a user has taken it of the copy: then PlanRefresh fails with api.Conflict. excludeOlder skips
// the originals that are not newer than the copy's newest snapshot, apart from those of its schedule.
func PlanRefresh(view *state.View, source string, originals []*state.Snapshot, target string, excludeOlder bool) (RefreshPlan, error) {
	plan := RefreshPlan{common: map[string]string{}}
	lacking, usedNames := map[string]*state.Snapshot{}, map[string]bool{}
	for _, s := range originals {
		lacking[s.Name], usedNames[s.Name] = s, true
	}
	var newest time.Time
	for _, s := range view.Snapshots(target) {
		usedNames[s.Name] = true
		switch original := lacking[s.Name]; {
		case original != nil && original.CreatedAt.Equal(s.CreatedAt):
			delete(lacking, s.Name)
			// Only a direct copy is known to have exactly the same content. An archive omits device nodes, and can be edited.
			if s.CopiedFrom == source {
				plan.common[original.ID] = s.ID
			}
			newest = s.CreatedAt
		case slices.Contains(s.Origins(), source):
			plan.Outdated = append(plan.Outdated, s)
		case !s.IsScheduled():
			newest = s.CreatedAt
		}
	}
	for _, s := range originals {
		if lacking[s.Name] == nil || excludeOlder && !s.CreatedAt.After(newest) {
			continue
		}
		plan.Missing = append(plan.Missing, s)
		switch other, isTaken := view.SnapshotNamed(target, s.Name); {
		case !isTaken, slices.Contains(other.Origins(), source):
		case other.IsScheduled(), len(other.Origins()) > 0:
			plan.displaced = append(plan.displaced, displacement{other, reserveLocalName(s.Name, usedNames)})
		default:
			return plan, api.Errorf(api.Conflict, "The source and the copy have different snapshots named %q", s.Name).
				WithHint("rename or delete one of them, or refresh without snapshots")
		}
	}
	return plan, nil
}

// reserveLocalName returns the first of NAME-local, NAME-local2 and so on that is not in used, and adds it.
func reserveLocalName(name string, used map[string]bool) string {
	for n := 1; ; n++ {
		suffix := "-local"
		if n > 1 {
			suffix += strconv.Itoa(n)
		}
		stem := strings.ToValidUTF8(name[:min(len(name), api.MaxName-len(suffix))], "")
		if !used[stem+suffix] {
			used[stem+suffix] = true
			return stem + suffix
		}
	}
}

// Rows returns new rows for the missing snapshots; row is like CopyOf. A row whose name is still in use has a provisional
// one. That makes it outdated itself, so the next refresh cleans up after a crash.
func (plan RefreshPlan) Rows(row func(*state.Snapshot) state.Snapshot) []state.Snapshot {
	inUse := collect.Set(collect.Map(plan.Outdated, func(s *state.Snapshot) string { return s.Name }))
	for _, d := range plan.displaced {
		inUse[d.snapshot.Name] = true
	}
	rows := make([]state.Snapshot, len(plan.Missing))
	for n, snap := range plan.Missing {
		rows[n] = row(snap)
		if inUse[snap.Name] {
			rows[n].Name = "refresh-" + rows[n].ID[:8]
		}
	}
	return rows
}

// refreshGrace is how long the steps around fill continue after a cancellation, which may come after the volume was replaced.
const refreshGrace = time.Minute

// Refresh carries out a plan around fill, which also replaces the parent's volume. row is like CopyOf. A failure of fill leaves no
// new snapshot. The outdated ones are deleted last, so the project's limits need room for both.
func (s *Service) Refresh(ctx context.Context, parent state.Subject, plan RefreshPlan, row func(*state.Snapshot) state.Snapshot, by *api.EventRequestor, fill FillFunc) error {
	request := ctx
	ctx, cancel := context.WithCancel(context.WithoutCancel(request))
	defer cancel()
	defer context.AfterFunc(request, func() { time.AfterFunc(refreshGrace, cancel) })()
	rows := plan.Rows(row)
	skipped, err := s.addMissing(ctx, parent, plan, rows, by, fill)
	if err != nil {
		return err
	}
	if err := s.releaseNames(ctx, parent, plan, by); err != nil {
		return err
	}
	for n, original := range plan.Missing {
		if rows[n].Name == original.Name || slices.Contains(skipped, original.ID) {
			continue
		}
		if err := s.Rename(ctx, &rows[n], original.Name, by); err != nil {
			return err
		}
	}
	return nil
}

var errSkipped = errors.New("skipped")

// addMissing records rows, calls fill, and completes or undoes each row.
func (s *Service) addMissing(ctx context.Context, parent state.Subject, plan RefreshPlan, rows []state.Snapshot, by *api.EventRequestor, fill FillFunc) (skipped []string, err error) {
	defer s.Pin(parent.ID)()
	ids, recorded := map[string]string{}, 0
	for ; recorded < len(rows) && err == nil; recorded++ {
		row := rows[recorded]
		row.Phase, ids[plan.Missing[recorded].ID] = state.SnapshotCreating, row.ID
		body := state.SnapshotAdd{Parent: parent.ID, Generation: parent.Generation, Snapshots: []state.Snapshot{row}}
		err = s.cfg.Propose(ctx, state.KindSnapshotAdd, body, by)
	}
	maps.Copy(ids, plan.common)
	if err == nil {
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

// releaseNames deletes the outdated snapshots, and renames the displaced ones. Either may have expired meanwhile.
func (s *Service) releaseNames(ctx context.Context, parent state.Subject, plan RefreshPlan, by *api.EventRequestor) error {
	for _, snap := range plan.Outdated {
		if err := s.Delete(ctx, parent, snap, by); err != nil && !errors.Is(err, api.NotFound) {
			return err
		}
	}
	for _, d := range plan.displaced {
		if err := s.Rename(ctx, d.snapshot, d.name, by); err != nil && !errors.Is(err, api.NotFound) {
			return err
		}
	}
	return nil
}
