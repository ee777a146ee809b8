package state

import (
	"cmp"
	"fmt"
	"maps"
	"slices"

	"incusd/api"
)

const KindEntityReport = "entity.report"

var entityReportCommands = []command{declare(KindEntityReport, applyEntityReport, requireAdmin)}

// EntityReport is the body of "entity.report": a member reports the observed state of an entity. It has no
// effect if the entity or the member's part is gone. A report about an older revision than the row's is recorded with
// its revision, unless the member has reported a newer one or the row is being deleted.
type EntityReport struct {
	ID       string       `json:"id"`
	MemberID string       `json:"member_id"`
	Revision uint64       `json:"revision"`
	Status   EntityStatus `json:"status"`
	// Reason is truncated to MaxReason bytes.
	Reason string `json:"reason,omitempty"`
	// Config, if not nil, has member-specific keys that the member has chosen, and sets them.
	Config map[string]string `json:"config,omitempty"`
	// Gone reports that the member has removed a deleted entity. The row is deleted when the last member has reported
	// this.
	Gone bool `json:"gone,omitempty"`
	// NotCreated has the same meaning as in EntityMember.
	NotCreated bool `json:"unmade,omitempty"`
	// Kept reports that a volume to be removed is still in use, and unchanged. Its deletion is rolled back.
	Kept bool `json:"kept,omitempty"`
	// Failed has the same meaning as in EntityMember.
	Failed bool `json:"failed,omitempty"`
}

func applyEntityReport(tx *transaction, b *EntityReport) (any, error) {
	e, ok := entityTable.get(tx.Txn, primary, b.ID)
	if !ok {
		return nil, nil
	}
	part, ok := e.Members[b.MemberID]
	if ok && b.Failed && !e.Deleting && b.Revision < part.Revision {
		// The member's local database may be on the failed disk, and then never learns of the newer revision.
		current := *b
		current.Revision = part.Revision
		b = &current
	}
	if !ok || part.NoData || b.Revision < part.Revision || b.Revision > e.Revision {
		return nil, nil
	}
	if e.Deleting && b.Revision < e.Revision {
		return nil, nil // an earlier failure would look like a failed removal
	}
	if _, refused := e.RolledBack(b.Revision); refused && b.Status == EntityErrored && b.Revision < e.Revision {
		return nil, nil // the change was taken back because of another member, and this one has nothing to undo
	}
	if !slices.Contains([]EntityStatus{EntityPending, EntityCreated, EntityErrored, EntityUnavailable}, b.Status) {
		return nil, badRequest("%.80q is no status of an entity", b.Status)
	}
	if b.Gone && !e.Deleting {
		return nil, api.Errorf(api.Conflict, "The %s %q is not being deleted", e.kindName(), e.Name)
	}
	e = e.Clone()
	tried := e.AwaitsMember(b.MemberID) && b.Revision == e.PendingChange.Revision
	switch {
	case b.Gone:
		e.removeMember(b.MemberID)
	case tried && b.Status == EntityErrored && tx.rollBack(e, b.MemberID, b.Reason):
	case b.Kept && e.Deleting && tx.undelete(e, b.MemberID, b.Reason):
	default:
		e.Members[b.MemberID] = e.reported(part, b)
		e.Filling = e.Filling && b.Status != EntityCreated
		if tried {
			e.release(b.MemberID)
		}
	}
	tx.storeEntity(e)
	return nil, nil
}

// reported returns a member's part after its report. A member cannot correct a rejected report and would resend it
// forever, so oversized fields are omitted instead.
func (e *Entity) reported(part EntityMember, b *EntityReport) EntityMember {
	next := EntityMember{
		Status: b.Status, Reason: TruncateReason(b.Reason), Revision: b.Revision, NotCreated: b.NotCreated, Mark: part.Mark,
	}
	config := WithoutEmpty(part.Config)
	maps.Copy(config, b.Config)
	next.Config = WithoutEmpty(config)
	if err := checkOwn(next.Config); err != nil {
		next.Config = part.Config
		next.Status = EntityErrored
		next.Reason = TruncateReason("its own keys do not fit into the row: " + err.Error())
	}
	next.Failed = b.Failed && e.Kind == EntityPool && next.Status == EntityUnavailable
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

// storeEntity stores e, or drops it if it was deleted and no member has a part of it.
func (tx *transaction) storeEntity(e *Entity) {
	if e.Deleting && len(e.Members) == 0 {
		entityTable.drop(tx, e)
		return
	}
	entityTable.put(tx, e)
}

// joinEntities gives a new member its part of each pool and network. created holds those that the member has created so
// far. If one of them is now being deleted, the new member must remove it, like the others.
func (tx *transaction) joinEntities(id string, created map[string]EntityMember) error {
	for _, e := range entityTable.list(tx.Txn, "place") {
		part, ok := created[e.ID]
		if e.Kind == EntityVolume || !e.Created || e.Deleting && !ok {
			continue
		}
		if !ok || part.Revision > e.Revision || e.Deleting {
			part = EntityMember{Config: part.Config, Status: EntityPending, Mark: part.Mark}
		}
		if err := checkOwn(part.Config); err != nil {
			return fmt.Errorf("%s %q: %w", e.kindName(), e.Name, err)
		}
		part.Config = WithoutEmpty(part.Config)
		part.Reason = TruncateReason(part.Reason)
		e = e.Clone()
		e.Members[id] = part
		if err := tx.putEntity(e); err != nil {
			return err
		}
	}
	return nil
}

// inheritVolumes transfers the volumes of a former member to its replacement, if that has found their pool on a disk.
// created is the new member's state of each pool.
func (tx *transaction) inheritVolumes(former, id string, created map[string]EntityMember) {
	for _, e := range entitiesOf(tx.Txn, EntityVolume) {
		part, ok := e.Members[former]
		if !ok || tx.lacksPool(created, e.Pool) || e.Deleting || e.Filling {
			continue
		}
		e = e.Clone()
		e.removeMember(former)
		e.release(former)
		e.Members[id] = inherited(part, former)
		if _, taken := entityTable.get(tx.Txn, "name", e.nameKey()); taken && tx.has(featureAwaitedMembers) {
			continue // another predecessor had a volume of that name
		}
		entityTable.put(tx, e)
	}
}

// inherited returns the part of a replacement member. Nothing is created on its host yet, but the former member's disks
// may be present.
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
		e.removeMember(id)
		e.release(id)
		if len(e.Members) == 0 && e.Kind == EntityVolume {
			entityTable.drop(tx, e)
			continue
		}
		tx.storeEntity(e)
	}
}
