package exports

import (
	"slices"

	"github.com/google/uuid"

	"incusd/internal/state"
	"incusd/internal/workload/exports/format"
)

// maxOrigins bounds the origins of a snapshot, which grow with every export and import.
const maxOrigins = 8

// originOf returns the origin for an archive of an instance or volume with these snapshots.
func originOf(view *state.View, parent string, snaps []*state.Snapshot) format.Origin {
	origin := format.Origin{ID: parent, Snapshots: map[string][]string{}, Addresses: view.OverlayAddresses(parent)}
	for _, snap := range snaps {
		if ids := snap.Origins(); len(ids) > 0 {
			origin.Snapshots[snap.Name] = ids
		}
	}
	return origin
}

// markImported records where imported snapshots come from, so that a refresh can tell them from the copy's own.
func markImported(snaps []state.Snapshot, origin format.Origin) {
	const uuidLength = 36
	for n := range snaps {
		ids := slices.Concat([]string{origin.ID}, origin.Snapshots[snaps[n].Name])
		ids = slices.DeleteFunc(ids, func(id string) bool { return len(id) != uuidLength || uuid.Validate(id) != nil })
		if len(ids) > maxOrigins { // the last one is the source of a copy that was restored again and again
			ids = slices.Delete(ids, maxOrigins-1, len(ids)-1)
		}
		if len(ids) == 0 {
			ids = []string{state.UnknownOrigin}
		}
		snaps[n].ImportedFrom = ids
	}
}
