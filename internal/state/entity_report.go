package state

import (
	"cmp"
	"fmt"
	"maps"
	"slices"

	"incusd/api"
)

// EntityReport is the body of "entity.report", version 1: a member reports what became of an entity on it. It has no
// effect if the entity or the member's part is gone. A report about an older revision than the row's is noted with
// its revision, unless the member has reported a newer one or the row is being deleted.
type EntityReport struct {
	ID       string `json:"id"`
	MemberID string `json:"member_id"`
	Revision uint64 `json:"revision"`
	Status   string `json:"status"`
	// Reason is cut to MaxReason bytes.
	Reason string `json:"reason,omitempty"`
	// Config, if not nil, has member-specific keys that the member has chosen, and sets them.
	Config map[string]string `json:"config,omitempty"`
	// Gone says that nothing of a deleted entity is left on the member. The row goes when the last member has
	// reported this.
	Gone bool `json:"gone,omitempty"`
	// Unmade has the same meaning as in EntityMember.
	Unmade bool `json:"unmade,omitempty"`
	// Kept says that a volume which the member was to remove is still needed, and unchanged. Its deletion is taken
	// back.
	Kept bool `json:"kept,omitempty"`
}

// needs returns the command version that every member must know for the fields that are set.
func (b *EntityReport) needs() int {
	if b.Unmade || b.Kept {
		return 2
	}
	return 1
}

func applyEntityReport(tx *transaction, b *EntityReport) (any, error) {
	e, ok := entityTable.get(tx.Txn, primary, b.ID)
	if !ok {
		return nil, nil
	}
	part, ok := e.Members[b.MemberID]
	if !ok || b.Revision < part.Revision || b.Revision > e.Revision {
		return nil, nil
	}
	if e.Deleting && b.Revision < e.Revision {
		return nil, nil // an earlier failure would look like a failed removal
	}
	if _, refused := e.Refused(b.Revision); refused && b.Status == EntityErrored && b.Revision < e.Revision {
		return nil, nil // the change was taken back because of another member, and this one has nothing to undo
	}
	if !slices.Contains([]string{EntityPending, EntityCreated, EntityErrored, EntityUnavailable}, b.Status) {
		return nil, badRequest("%.80q is no status of an entity", b.Status)
	}
	if b.Gone && !e.Deleting {
		return nil, api.Errorf(api.Conflict, "The %s %q is not being deleted", e.words(), e.Name)
	}
	e = e.Clone()
	tried := e.IsTriedBy(b.MemberID) && b.Revision == e.Trial.Revision
	switch {
	case b.Gone:
		e.leave(b.MemberID)
	case tried && b.Status == EntityErrored && tx.takeBack(e, b.MemberID, b.Reason):
	case b.Kept && e.Deleting && tx.keep(e, b.MemberID, b.Reason):
	default:
		e.Members[b.MemberID] = e.reported(part, b)
		if tried {
			e.release(b.MemberID)
		}
	}
	tx.keepEntity(e)
	return nil, nil
}

// reported returns a member's part after its report. A member could not put a refused report right, and would send it
// again without end. So what does not fit is left out.
func (e *Entity) reported(part EntityMember, b *EntityReport) EntityMember {
	next := EntityMember{Status: b.Status, Reason: ShortReason(b.Reason), Revision: b.Revision, Unmade: b.Unmade, Mark: part.Mark}
	config := withoutEmpty(part.Config)
	maps.Copy(config, b.Config)
	next.Config = withoutEmpty(config)
	if err := checkOwn(next.Config); err != nil {
		next.Config, next.Status, next.Reason = part.Config, EntityErrored, ShortReason("its own keys do not fit into the row: "+err.Error())
	}
	if e.sizeWith(b.MemberID, next) > MaxEntityRow {
		next.Config, next.Reason = part.Config, ""
	}
	return next
}

// sizeWith returns the size of the row if one member had another part.
func (e *Entity) sizeWith(id string, part EntityMember) int {
	c := e.Clone()
	c.Members[id] = part
	return c.size()
}

// keepEntity stores e, or drops it if it was deleted and no member has a part of it any more.
func (tx *transaction) keepEntity(e *Entity) {
	if e.Deleting && len(e.Members) == 0 {
		entityTable.drop(tx, e)
		return
	}
	entityTable.put(tx, e)
}

// joinEntities gives a new member its part of each pool and network. made is what the member has made of them so far.
// If one of these is being deleted by now, the new member has to remove it, like the others.
func (tx *transaction) joinEntities(id string, made map[string]EntityMember) error {
	for _, e := range entityTable.list(tx.Txn, "place") {
		part, ok := made[e.ID]
		if e.Kind == EntityVolume || !e.Made || e.Deleting && !ok {
			continue
		}
		if !ok || part.Revision > e.Revision || e.Deleting {
			part = EntityMember{Config: part.Config, Status: EntityPending, Mark: part.Mark}
		}
		if err := checkOwn(part.Config); err != nil {
			return fmt.Errorf("%s %q: %w", e.words(), e.Name, err)
		}
		part.Config, part.Reason = withoutEmpty(part.Config), ShortReason(part.Reason)
		e = e.Clone()
		e.Members[id] = part
		if err := tx.putEntity(e); err != nil {
			return err
		}
	}
	return nil
}

// inheritVolumes gives the volumes of a former member to the member that takes its place, if that one has found their
// pool on a disk. made is what the new member has of each pool.
func (tx *transaction) inheritVolumes(former, id string, made map[string]EntityMember) {
	for _, e := range entitiesOf(tx.Txn, EntityVolume) {
		part, ok := e.Members[former]
		pool, there := entityTable.get(tx.Txn, "name", place(EntityPool, "", "", e.Pool))
		if !ok || !there || made[pool.ID].Mark == "" || e.Deleting {
			continue
		}
		e = e.Clone()
		e.leave(former)
		e.release(former)
		e.Members[id] = inherited(part, former)
		entityTable.put(tx, e)
	}
}

// inherited returns the part of a member that takes the place of a former one. Nothing is made on its machine yet,
// but the former member's disks may be there.
func inherited(part EntityMember, former string) EntityMember {
	return EntityMember{Config: part.Config, Status: EntityPending, Mark: cmp.Or(part.Mark, former)}
}

// leaveEntities drops the parts of a member that has left, and the volumes that were on it.
func (tx *transaction) leaveEntities(id string) {
	for _, e := range entityTable.list(tx.Txn, "place") {
		if _, ok := e.Members[id]; !ok {
			continue
		}
		e = e.Clone()
		e.leave(id)
		e.release(id)
		if len(e.Members) == 0 && e.Kind == EntityVolume {
			entityTable.drop(tx, e)
			continue
		}
		tx.keepEntity(e)
	}
}
