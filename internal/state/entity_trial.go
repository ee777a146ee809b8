package state

import (
	"maps"
	"slices"

	"incusd/api"
)

// A Trial is a change of an entity that some members still have to carry out. If one of them cannot, the whole change
// is taken back by the same command that reports the failure, because the client that asked for the change may be
// gone by then. During a trial the entity takes no other change.
type Trial struct {
	// Revision is the one that is on trial.
	Revision uint64 `json:"revision"`
	// Members has the IDs of the members whose failure takes the change back, in order. A member is removed from the
	// list when it has succeeded, went offline or left the cluster.
	Members []string `json:"members"`
	// Name, Description, Config, Own and Unshown are what the entity goes back to. Own has the member-specific keys of
	// the members whose keys were changed, by member ID.
	Name        string                       `json:"name"`
	Description string                       `json:"description,omitempty"`
	Config      map[string]string            `json:"config,omitempty"`
	Own         map[string]map[string]string `json:"own,omitempty"`
	Unshown     map[string][]string          `json:"unshown,omitempty"`
	// Followed is true if profiles or instances name a volume by its new name now; see follow.
	Followed bool `json:"followed,omitempty"`
}

// A Refusal is a change that was taken back.
type Refusal struct {
	Revision uint64 `json:"revision"`
	// Member is the name of the member that could not carry it out, and Reason says why.
	Member string `json:"member"`
	Reason string `json:"reason"`
}

// maxRefusals is how many refusals an entity keeps. With two, a client finds out what became of its change even if
// another one was refused right after it.
const maxRefusals = 2

// Refused returns why the change with that revision was taken back, if it was.
func (e *Entity) Refused(revision uint64) (Refusal, bool) {
	at := slices.IndexFunc(e.Refusals, func(r Refusal) bool { return r.Revision == revision })
	if at < 0 {
		return Refusal{}, false
	}
	return e.Refusals[at], true
}

// differs reports whether a member has something to do when e takes the place of old.
func (e *Entity) differs(old *Entity, member string) bool {
	return e.Name != old.Name || !maps.Equal(withoutEmpty(e.Config), withoutEmpty(old.Config)) ||
		!maps.Equal(withoutEmpty(e.Members[member].Config), withoutEmpty(old.Members[member].Config))
}

// advance gives e, which takes the place of old, the next revision. It returns the members that have something to do
// for it. The others have nothing to do, so what they reported last holds for the new revision.
func (e *Entity) advance(old *Entity) (concerned []string) {
	e.Revision++
	for _, id := range e.memberIDs() {
		part := e.Members[id]
		if e.differs(old, id) {
			concerned = append(concerned, id)
		} else if part.Revision == old.Revision {
			part.Revision = e.Revision
			e.Members[id] = part
		}
	}
	return concerned
}

// try lets the members carry out a change, by which e takes the place of old. Some members do not keep the others
// from having the change. A member that could not make the entity so far does nothing until it is created once more.
// A member that is offline, or whose disk is missing, carries out the change when it is back.
func (tx *transaction) try(old, e *Entity) {
	if !tx.knows(2) {
		e.Revision++
		return
	}
	ready := slices.ContainsFunc(e.memberIDs(), func(id string) bool { return !e.Members[id].Unmade && e.differs(old, id) })
	if !ready {
		return
	}
	trial := &Trial{Name: old.Name, Description: old.Description, Config: old.Config, Unshown: old.Unshown, Own: map[string]map[string]string{}}
	for _, id := range e.advance(old) {
		if own := old.Members[id].Config; !maps.Equal(withoutEmpty(own), withoutEmpty(e.Members[id].Config)) {
			trial.Own[id] = withoutEmpty(own)
		}
		m, ok := activeMember(tx.Txn, id)
		if ok && !m.Offline && e.Members[id].Status != EntityUnavailable {
			trial.Members = append(trial.Members, id)
		}
	}
	trial.Revision = e.Revision
	if len(trial.Members) > 0 {
		e.Trial = trial
	}
}

// IsTriedBy reports whether a failure of that member takes the present change back.
func (e *Entity) IsTriedBy(member string) bool {
	return e.Trial != nil && slices.Contains(e.Trial.Members, member)
}

// release removes a member from the trial. When the last one is removed, the change stays for good.
func (e *Entity) release(member string) {
	if e.Trial == nil {
		return
	}
	trial := *e.Trial
	trial.Members = slices.DeleteFunc(slices.Clone(trial.Members), func(id string) bool { return id == member })
	if e.Trial = &trial; len(trial.Members) == 0 {
		e.Trial = nil
	}
}

// releaseAll removes a member that is offline from all trials, so that nothing waits for it.
func (tx *transaction) releaseAll(member string) {
	for _, e := range entityTable.list(tx.Txn, "place") {
		if e.Trial != nil && slices.Contains(e.Trial.Members, member) {
			e = e.Clone()
			e.release(member)
			entityTable.put(tx, e)
		}
	}
}

// takeBack makes the entity what it was before a change that a member could not carry out. The members that may have
// carried it out have to go back. If another entity has the former name by now, takeBack changes nothing and returns
// false.
func (tx *transaction) takeBack(e *Entity, member, reason string) bool {
	t := e.Trial
	if _, taken := tx.named(e.Kind, e.Project, e.Pool, t.Name, e.Home()); taken && t.Name != e.Name {
		return false
	}
	tried := e.Clone()
	e.goBack()
	e.advance(tried)
	tx.noteRefusal(e, t.Revision, member, reason)
	if t.Followed {
		tx.follow(tried, e.Name)
	}
	if e.Name != tried.Name {
		tx.emitEntity(e, "renamed", map[string]any{"old_name": tried.Name})
	} else {
		tx.emitEntity(e, "updated", nil)
	}
	return true
}

// keep takes back the deletion of a volume that its member still needs. It returns false if another volume has its
// name by now.
func (tx *transaction) keep(e *Entity, member, reason string) bool {
	if _, taken := tx.named(e.Kind, e.Project, e.Pool, e.Name, e.Home()); taken || e.Kind != EntityVolume {
		return false
	}
	tx.noteRefusal(e, e.Revision, member, reason)
	e.Deleting = false
	e.Revision++
	e.Members[member] = EntityMember{Config: e.Members[member].Config, Status: EntityCreated, Revision: e.Revision, Mark: e.Members[member].Mark}
	tx.emitEntity(e, "created", nil)
	return true
}

// noteRefusal notes why a change was taken back, for the client that asked for it.
func (tx *transaction) noteRefusal(e *Entity, revision uint64, member, reason string) {
	refusal := Refusal{Revision: revision, Member: member, Reason: ShortReason(reason)}
	if m, ok := memberTable.get(tx.Txn, primary, member); ok {
		refusal.Member = m.Name
	}
	e.Refusals = append(slices.Clone(e.Refusals), refusal)
	e.Refusals = e.Refusals[max(0, len(e.Refusals)-maxRefusals):]
}

// goBack gives the entity the name, description and configuration that it had before the change on trial.
func (e *Entity) goBack() {
	t := e.Trial
	e.Name, e.Description, e.Config, e.Unshown, e.Trial = t.Name, t.Description, t.Config, t.Unshown, nil
	for _, id := range slices.Sorted(maps.Keys(t.Own)) {
		if part, ok := e.Members[id]; ok {
			part.Config = t.Own[id]
			e.Members[id] = part
		}
	}
}

// checkChange refuses to change an entity while another change of it is being carried out. If the change concerns all
// members, it also refuses while one of them has nothing of the entity.
func (tx *transaction) checkChange(e *Entity, all bool) error {
	if e.Trial != nil {
		return api.Errorf(api.PreconditionFail, "Another change of the %s %q is being carried out", e.words(), e.Name).
			WithHint("try again in a moment")
	}
	for _, id := range e.memberIDs() {
		if m, ok := memberTable.get(tx.Txn, primary, id); ok && all && e.Members[id].Unmade {
			return api.Errorf(api.BadRequest, "Cannot update %s global config when not in created state: %s has yet to make it", e.words(), m.Name).
				WithHint("it could not so far: %s; mend that and create it once more", e.Members[id].Reason)
		}
	}
	return nil
}
