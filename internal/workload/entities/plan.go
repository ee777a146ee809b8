package entities

import (
	"cmp"
	"slices"

	"incusd/internal/base/collect"
	"incusd/internal/localstore"
	"incusd/internal/state"
)

// A verb says what a step does.
type verb int

const (
	doClear     verb = iota + 1 // remove what was created for a database that this server has given up
	doAdopt                     // transfer an entity of such a database to the current one, which has a row for it
	doRemove                    // remove what the cluster has deleted, and report
	doCreate                    // make it, and report
	doChange                    // make it what the row says now, and report
	doStart                     // make it usable after a start; report if that does not work
	doUse                       // make it usable as it is recorded, whatever the row says now
	doReport                    // report that the entity is as the row wants it
	doStepAside                 // give a volume a temporary name, since another volume needs its current name
	doReserve                   // record a volume that a request is about to write, and report
	doAbandon                   // delete a volume that its request has not completed
)

// An entityState is the input of the plan for one entity on this host.
type entityState struct {
	row    *state.Entity       // nil if the cluster wants no such entity on this member
	part   state.EntityMember  // this member's part of the row
	record localstore.Resource // what this member has of it; zero if nothing
	// left is true if it was created for a database that this server has abandoned.
	left bool
	// usable is true if it was created or started by this process.
	usable bool
	// filling is true while a request of this process creates it; see Service.PrepareFill.
	filling bool
}

// A step is one planned action.
type step struct {
	do     verb
	row    *state.Entity       // nil for doClear
	part   state.EntityMember  // this member's part of the row, before the step
	record localstore.Resource // what this member has of it; zero if nothing
	goal   goal                // what is to be there; zero for doClear
	// aside is true if an earlier step has given the volume a temporary name, so that record is out of date.
	aside bool
}

// id returns the ID of the entity.
func (s step) id() string { return cmp.Or(s.goal.ID, s.record.ID) }

// plan returns the ordered steps for the entities of one queue. Removals come first, volumes before their pool. Then
// pools are created before their volumes. plan is a pure function.
func plan(states []entityState, self string) []step {
	var clears, removes, rest []step
	for _, t := range states {
		if t.left {
			if t.row != nil && isAdoptable(t.record) {
				clears = append(clears, step{do: doAdopt, record: t.record, goal: goalOf(t.row, t.part, self)})
			} else if t.record.Retention != localstore.RetentionKeep {
				clears = append(clears, step{do: doClear, record: t.record})
			}
			continue
		}
		if t.row == nil {
			continue // a missing row is no reason to remove anything
		}
		do, any := decide(t)
		s := step{do: do, row: t.row, part: t.part, record: t.record, goal: goalOf(t.row, t.part, self)}
		switch {
		case !any:
		case do == doRemove:
			removes = append(removes, s)
		default:
			rest = append(rest, s)
		}
	}
	slices.SortStableFunc(clears, func(x, y step) int { return byKind(y.record.Kind, x.record.Kind) })
	slices.SortStableFunc(removes, func(x, y step) int { return byKind(y.goal.Kind, x.goal.Kind) })
	slices.SortStableFunc(rest, func(x, y step) int { return byKind(x.goal.Kind, y.goal.Kind) })
	return slices.Concat(clears, removes, inRenameOrder(rest))
}

// byKind compares kinds by the order in which they are created.
func byKind(a, b string) int { return cmp.Compare(orderOf(a), orderOf(b)) }

// decide returns the step for one entity in the cluster state, or false if there is nothing to do.
func decide(t entityState) (verb, bool) {
	row, part, record := t.row, t.part, t.record
	settled := part.Revision == row.Revision
	switch {
	case row.Deleting:
		return doRemove, !(settled && part.Status == state.EntityErrored)
	case part.NoData:
		return 0, false
	case row.Filling && !record.Done && t.filling:
		return doReserve, !settled
	case row.Filling && !record.Done:
		return doAbandon, true
	case settled && part.Status == state.EntityErrored:
		// There is no retry until one is requested. Until then the entity works as it did before the change.
		return doStart, record.Done && !t.usable
	case settled && part.Status == state.EntityUnavailable && part.NotCreated && !record.Done:
		return doCreate, true // the disk of a former member was not there
	case !record.Done && isLeftByJoin(row, part):
		return doCreate, true
	case settled && part.NotCreated && record.Done:
		return doReport, true
	case settled && part.Status == state.EntityUnavailable && record.Done && record.Revision < row.Revision:
		return doChange, true // its disk was not there when the change was created
	case settled && part.Status != state.EntityPending:
		found := record.Mark != "" && !record.Used // starting it notes that it is in use
		return doStart, !t.usable || found || part.Status == state.EntityUnavailable || part.Reason != ""
	case record.ID == "" || !record.Done:
		return doCreate, true
	case record.Revision == row.Revision:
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
	if s.do == doClear || s.do == doAdopt || s.do == doRemove {
		return nil
	}
	return driverOf(s.goal.Kind).needs(s.goal.record(), s.do == doCreate || s.do == doChange)
}

// interfaces returns the names under which queues hold interfaces.
func interfaces(names []string) []string {
	return collect.Map(names, func(name string) string { return "interface " + name })
}
