package entities

import (
	"slices"

	"incusd/api"
	"incusd/internal/raftstore"
	"incusd/internal/state"
)

// An Unfinished describes an entity that a member has not reconciled yet.
type Unfinished struct {
	ID string
	// Kind is one of state's Entity kinds.
	Kind, Name string
	Member     *state.Member
	// Errored is true if the member failed to create the entity, or it is degraded. Reason says why.
	Errored bool
	Reason  string
	// Failed is true if the entity is a pool whose disk has failed.
	Failed bool
	// Retries is true if the entity is a network that the member creates or starts as soon as it can.
	Retries bool
}

// AllUnfinished lists all of them by kind and name, each with its members in the order in which they joined. It leaves
// out entities that are only defined, are being removed, or are being written by a request.
func AllUnfinished(view *raftstore.View) []Unfinished {
	var out []Unfinished
	for _, kind := range kinds() {
		for _, e := range view.Entities(kind) {
			if e.Created && !e.Deleting && !e.Filling {
				out = slices.Concat(out, unfinishedOf(view, e))
			}
		}
	}
	return out
}

func unfinishedOf(view *raftstore.View, e *state.Entity) []Unfinished {
	var out []Unfinished
	for _, m := range view.Members() {
		part, ok := e.Members[m.ID]
		if !ok || part.NoData { // records without data have a list of their own
			continue
		}
		switch status := partStatus(e, part); {
		case status == api.EntityErrored, status == api.EntityUnavailable, status == api.EntityCreated && part.Reason != "":
			out = append(out, Unfinished{
				ID: e.ID, Kind: e.Kind, Name: e.Name, Member: m, Errored: true, Reason: part.Reason, Failed: part.Failed,
				Retries: isLeftByJoin(e, part),
			})
		case status == api.EntityPending:
			out = append(out, Unfinished{ID: e.ID, Kind: e.Kind, Name: e.Name, Member: m})
		}
	}
	return out
}
