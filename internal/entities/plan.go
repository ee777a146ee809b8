package entities

import (
	"cmp"
	"slices"

	"incusd/internal/localstore"
	"incusd/internal/state"
)

// A verb says what a step does.
type verb int

const (
	doClear     verb = iota + 1 // remove what was made for a replica that this server has given up
	doRemove                    // remove what the cluster has deleted, and report
	doMake                      // make it, and report
	doChange                    // make it what the row says now, and report
	doStart                     // make it usable after a start; report if that does not work
	doUse                       // make it usable as it is noted, whatever the row says now
	doReport                    // report that the entity is as the row wants it
	doStepAside                 // give a volume a temporary name, since another volume needs its present name
)

// A thing is all that decides what to do about one entity on this machine.
type thing struct {
	row  *state.Entity      // nil if the cluster wants no such entity on this member
	part state.EntityMember // this member's part of the row
	note localstore.Made    // what this member has of it; zero if nothing
	// left is true if it was made for a replica that this server has given up.
	left bool
	// usable is true if it was made or started since this process began.
	usable bool
}

// A step is one thing to do.
type step struct {
	do   verb
	row  *state.Entity      // nil for doClear
	part state.EntityMember // this member's part of the row, before the step
	note localstore.Made    // what this member has of it; zero if nothing
	goal goal               // what is to be there; zero for doClear
	// aside is true if an earlier step has given the volume a temporary name, so that note is out of date.
	aside bool
}

// id returns the ID of the entity.
func (s step) id() string { return cmp.Or(s.goal.ID, s.note.ID) }

// plan says what to do about the things of one queue, in order. Removals come first, and remove volumes before their
// pool. Then pools are made before the volumes on them. plan is a pure function.
func plan(things []thing, self string) []step {
	var clears, removes, rest []step
	for _, t := range things {
		if t.left {
			clears = append(clears, step{do: doClear, note: t.note})
			continue
		}
		if t.row == nil {
			continue // a missing row is no reason to remove anything
		}
		do, any := decide(t)
		s := step{do: do, row: t.row, part: t.part, note: t.note, goal: goalOf(t.row, t.part, self)}
		switch {
		case !any:
		case do == doRemove:
			removes = append(removes, s)
		default:
			rest = append(rest, s)
		}
	}
	slices.SortStableFunc(clears, func(x, y step) int { return byKind(y.note.Kind, x.note.Kind) })
	slices.SortStableFunc(removes, func(x, y step) int { return byKind(y.goal.Kind, x.goal.Kind) })
	slices.SortStableFunc(rest, func(x, y step) int { return byKind(x.goal.Kind, y.goal.Kind) })
	return slices.Concat(clears, removes, inRenameOrder(rest))
}

// byKind compares kinds by the order in which they are made.
func byKind(a, b string) int { return cmp.Compare(orderOf(a), orderOf(b)) }

// decide says what to do about one thing that the cluster has. It returns false if there is nothing to do.
func decide(t thing) (verb, bool) {
	row, part, note := t.row, t.part, t.note
	settled := part.Revision == row.Revision
	switch {
	case row.Deleting:
		return doRemove, !(settled && part.Status == state.EntityErrored)
	case settled && part.Status == state.EntityErrored:
		// There is no other try until somebody asks for one. Until then the entity works as it was before the change.
		return doStart, note.Done && !t.usable
	case settled && part.Status == state.EntityUnavailable && part.NotCreated && !note.Done:
		return doMake, true // the disk of a former member was not there
	case settled && part.NotCreated && note.Done:
		return doReport, true
	case settled && part.Status == state.EntityUnavailable && note.Done && note.Revision < row.Revision:
		return doChange, true // its disk was not there when the change was made
	case settled && part.Status != state.EntityPending:
		found := note.Mark != "" && !note.Used // starting it notes that it is in use
		return doStart, !t.usable || found || part.Status == state.EntityUnavailable || part.Reason != ""
	case note.ID == "" || !note.Done:
		return doMake, true
	case note.Revision == row.Revision:
		return doReport, true
	}
	return doChange, true
}

// What one queue holds and others may wait for; see queues. Interfaces are held by their names.
const (
	freeDisks = "disks" // held by a pool that is to be removed, since a new pool may need its disk
	freeLinks = "links" // held by a network that is to be removed, since a new one may need its interface, addresses or ports
)

// needs names what the step has to wait for as long as another queue holds it.
func (s step) needs() []string {
	if s.do == doClear || s.do == doRemove {
		return nil
	}
	return driverOf(s.goal.Kind).needs(s.goal.note(), s.do == doMake || s.do == doChange)
}

// interfaces returns the names under which queues hold interfaces.
func interfaces(names []string) []string {
	out := make([]string, len(names))
	for i, name := range names {
		out[i] = "interface " + name
	}
	return out
}
