package catalog

import (
	"slices"

	"incusd/internal/state"
	"incusd/internal/storage"
)

// addReplicas adds the keys of the snapshots that a member has in a pool as part of a replica, and of its diverged copies.
func addReplicas(known map[string]bool, view *state.View, member, pool string) {
	addSnapshots := func(ids ...string) {
		for _, id := range ids {
			known[storage.SnapshotVolume(id).Key()] = true
		}
	}
	for _, r := range view.ReplicationsOn(member) {
		for n, v := range r.Volumes {
			if i, _ := view.Instance(r.Instance); r.Activating != nil && r.Owner == member {
				known[placeKey(state.VolumePlace{Project: v.Project, Name: i.PromotedVolumeName(n)})] = true
			}
			if r.Holder == member && v.Pool == pool {
				for _, s := range view.AllSnapshots(v.Parent) {
					addSnapshots(s.ID)
				}
			}
		}
	}
	for _, c := range view.ReplicaCleanups(member) {
		addSnapshots(c.Snapshots...)
	}
	for _, d := range view.DivergedCopiesOn(member) {
		for n, v := range d.Volumes {
			places := []state.VolumePlace{d.Place(n)}
			if d.Phase == state.DivergedPending {
				places = append(places, v.From)
			}
			for _, place := range slices.DeleteFunc(places, func(p state.VolumePlace) bool { return p.Pool != pool }) {
				known[placeKey(place)] = true
			}
			addSnapshots(v.Snapshots...)
		}
	}
}

func placeKey(place state.VolumePlace) string {
	if place.Root != "" {
		return rootKey(place.Root)
	}
	return storage.Volume{Project: place.Project, Name: place.Name}.Key()
}
