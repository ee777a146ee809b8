package raftstore

import (
	"errors"
	"fmt"
	"time"

	"incusd/api"
	"incusd/internal/state"
)

// An Ancestry says from which recoveries of the cluster a local database comes. Each recovery begins a new incarnation of the
// cluster. Members of an earlier incarnation are fenced, because their entries may differ from those of the
// recovered cluster. Both ends of each connection send their ancestry.
type Ancestry struct {
	// Incarnation is 1 before the first recovery, and one more after each. It is 0 for a local database that is still empty.
	Incarnation int `json:"incarnation,omitempty"`
	// Recovery is the ID of the recovery that began this incarnation; empty for the first incarnation.
	Recovery string `json:"recovery,omitempty"`
	// Before has the IDs of the recoveries that began the incarnations before this one, latest first, as far back as
	// they are remembered. The number of an incarnation only says how often a cluster was recovered. These IDs say
	// from which ancestry it comes.
	Before []string `json:"before,omitempty"`
}

// A relation says how another ancestry relates to one's own.
type relation int

const (
	ancestrySame relation = iota
	// ancestryOlder means that a recovery, which is known here, has ended the other ancestry.
	ancestryOlder
	// ancestryNewer means that the other ancestry comes from this one, by recoveries that are not known here.
	ancestryNewer
	// ancestryDiverged means that neither ancestry comes from the other, or that this cannot be found out.
	ancestryDiverged
)

// relationOf returns the relation of other to l. An empty local database is ancestrySame with every ancestry, because it
// has nothing that could differ.
func (l Ancestry) relationOf(other Ancestry) relation {
	switch {
	case l.Incarnation == 0, other.Incarnation == 0:
		return ancestrySame
	case other.Incarnation < l.Incarnation && l.descendsFrom(other):
		return ancestryOlder
	case other.Incarnation > l.Incarnation && other.descendsFrom(l):
		return ancestryNewer
	case other.Incarnation == l.Incarnation && other.Recovery == l.Recovery:
		return ancestrySame
	}
	return ancestryDiverged
}

// descendsFrom reports whether l is known to come from other, which is of an earlier incarnation. All ancestries of a
// cluster come from its first incarnation.
func (l Ancestry) descendsFrom(other Ancestry) bool {
	if other.Incarnation == 1 {
		return true
	}
	back := l.Incarnation - other.Incarnation - 1
	return other.Recovery != "" && back < len(l.Before) && l.Before[back] == other.Recovery
}

// acceptsRemovalFrom reports whether a removal announced by a member of other is valid for a local database of l. It is
// not valid if a recovery may have ended other, or if other has diverged. A local database of the first incarnation
// accepts it from every ancestry, because all of them come from the first.
func (l Ancestry) acceptsRemovalFrom(other Ancestry) bool {
	if l.Incarnation <= 1 {
		return true
	}
	k := l.relationOf(other)
	return other.Incarnation != 0 && (k == ancestrySame || k == ancestryNewer)
}

// AncestryOf returns the ancestry of the state in view.
func AncestryOf(view *state.View) Ancestry {
	l := Ancestry{Incarnation: view.Cluster().Incarnation}
	began := make(map[int]string)
	for _, r := range view.Recoveries() {
		began[r.Incarnation] = r.ID
	}
	l.Recovery = began[l.Incarnation]
	for n := l.Incarnation - 1; began[n] != ""; n-- {
		l.Before = append(l.Before, began[n])
	}
	return l
}

// ancestry returns the local database's ancestry. While the tables are empty, it is the incarnation that was recorded before.
func (s *Store) ancestry() Ancestry {
	if l := AncestryOf(s.fsm.state.View()); l.Incarnation != 0 {
		return l
	}
	return Ancestry{Incarnation: s.cfg.Incarnation}
}

// fencedBy returns the refusal for a member of an earlier ancestry. It names the latest recovery in view.
func fencedBy(view *state.View) *api.Error {
	r, ok := view.Recovery()
	if !ok {
		return api.Errorf(api.MemberFenced, "This member was fenced by a recovery of its cluster")
	}
	return api.Errorf(api.MemberFenced, "This member was fenced when the cluster was recovered on member %q at %s, as incarnation %d",
		r.Name, r.At.Format(time.RFC3339), r.Incarnation)
}

// refuseSplitBrain returns the refusal for a member of a diverged ancestry.
func refuseSplitBrain(own Ancestry, view *state.View, other Ancestry) *api.Error {
	here := own.String()
	if r, ok := view.Recovery(); ok {
		here = fmt.Sprintf("%s, from the replica of %q at %s", own, r.Name, r.At.Format(time.RFC3339))
	}
	return api.Errorf(api.MemberFenced, "The cluster was recovered twice, independently: here as %s; there as %s", here, other).
		WithHint("both clusters keep running with their data; choose one, copy what you need from the other, and shut that one down: see docs/how-to/quorum-loss.md")
}

// checkAncestry decides about a connection between this member and another one that it knows. newer is set if the
// other ancestry is newer, so that this member must stop. In a split brain both sides only refuse each other, because
// the administrator must decide which of them continues.
func checkAncestry(own Ancestry, view *state.View, other Ancestry) (refusal *api.Error, newer bool) {
	switch own.relationOf(other) {
	case ancestryOlder:
		return fencedBy(view), false
	case ancestryNewer:
		return api.Errorf(api.MemberFenced, "The cluster was recovered as incarnation %d without this member, which is at incarnation %d",
			other.Incarnation, own.Incarnation), true
	case ancestryDiverged:
		return refuseSplitBrain(own, view, other), false
	}
	return nil, false
}

func (l Ancestry) String() string {
	if l.Recovery == "" {
		return fmt.Sprintf("incarnation %d", l.Incarnation)
	}
	return fmt.Sprintf("incarnation %d, recovery %.8s", l.Incarnation, l.Recovery)
}

// RefusedByNewer reports whether err is a refusal by a member of a later ancestry than own. That member has proved its
// key.
func RefusedByNewer(err error, own Ancestry) bool {
	var refused *refusedError
	return errors.As(err, &refused) && own.relationOf(refused.Ancestry) == ancestryNewer
}

// RefusedAsRemoved reports whether err is a refusal by a member that knows this server to be removed. That member has
// proved its key, and a removal announced by its ancestry is valid for own.
func RefusedAsRemoved(err error, own Ancestry) bool {
	var refused *refusedError
	return errors.As(err, &refused) && refused.Removed != nil && own.acceptsRemovalFrom(refused.Ancestry)
}
