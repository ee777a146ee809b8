package snapshots

import (
	"time"

	"github.com/google/uuid"

	"incusd/api"
	"incusd/internal/state"
)

// CopyOf returns the row for a copy of a snapshot, for Add or AddInitial.
func CopyOf(source *state.Snapshot) state.Snapshot {
	return state.Snapshot{
		ID: uuid.NewString(), Name: source.Name, Description: source.Description, Config: source.Config, Instance: source.Instance,
		CreatedAt: source.CreatedAt, ExpiresAt: source.ExpiresAt, CopiedFrom: source.Parent,
	}
}

// PlanRefresh compares the snapshots of a copy with those of its source. It returns the source's that the copy lacks, and the
// copy's that came from that source and are gone there. The copy's own snapshots stay; if one has a name that is needed,
// PlanRefresh fails with api.Conflict. excludeOlder skips those that are not newer than the copy's newest.
func PlanRefresh(view *state.View, source, target string, excludeOlder bool) (missing, outdated []*state.Snapshot, err error) {
	same := func(parent string, s *state.Snapshot) bool {
		other, ok := view.SnapshotNamed(parent, s.Name)
		return ok && other.CreatedAt.Equal(s.CreatedAt)
	}
	var newest time.Time
	for _, s := range view.Snapshots(target) {
		if s.CopiedFrom == source && !same(source, s) {
			outdated = append(outdated, s)
		} else {
			newest = s.CreatedAt
		}
	}
	for _, s := range view.Snapshots(source) {
		if same(target, s) || excludeOlder && !s.CreatedAt.After(newest) {
			continue
		}
		if own, taken := view.SnapshotNamed(target, s.Name); taken && own.CopiedFrom != source {
			return nil, nil, api.Errorf(api.Conflict, "The source and the copy have different snapshots named %q", s.Name).
				WithHint("rename or delete one of them, or refresh without snapshots")
		}
		missing = append(missing, s)
	}
	return missing, outdated, nil
}
