package state

import (
	"slices"

	"github.com/hashicorp/go-memdb"

	"incusd/api"
)

// A volume's name is unique on the member that the volume lies on: each member of a cluster may have a volume
// "images" on the pool "local". Members that know only command version 1 find a volume by its name alone. As long as
// there is such a member, a name can be given only once in the whole cluster.

// Volumes returns the volumes of that name in exactly that project: at most one for each member, in the order in
// which the members joined. A volume that is being deleted is among them if its member could not remove it and has no
// other volume of that name.
func (v *View) Volumes(pool, project, name string) []*Entity {
	return v.Named(EntityVolume, project, pool, name)
}

// Named returns the entities of a kind that have that name in that very project, found as by Volumes, Pool and
// Network. pool is empty for what does not lie on a pool.
func (v *View) Named(kind, project, pool, name string) []*Entity {
	var found []*Entity
	for _, e := range entityTable.list(v.txn, "place", place(kind, project, pool, name)) {
		if e.Deleting && !e.HasFailed() {
			continue
		}
		at := slices.IndexFunc(found, func(other *Entity) bool { return other.Home() == e.Home() })
		switch {
		case at < 0:
			found = append(found, e)
		case found[at].Deleting && !e.Deleting:
			found[at] = e
		}
	}
	slices.SortStableFunc(found, func(a, b *Entity) int { return memberNumber(v.txn, a.Home()) - memberNumber(v.txn, b.Home()) })
	return found
}

// memberNumber returns a number that orders members as they joined.
func memberNumber(txn *memdb.Txn, id string) int {
	m, ok := memberTable.get(txn, primary, id)
	if !ok {
		return 0
	}
	return m.Number
}

// Home returns the ID of the member that a volume lies on. It is empty for pools and networks, which all members
// have.
func (e *Entity) Home() string {
	if ids := e.memberIDs(); e.Kind == EntityVolume && len(ids) > 0 {
		return ids[0]
	}
	return ""
}

// nameKey returns a key that is unique among the entities that are not being deleted.
func (e *Entity) nameKey() string {
	if e.Kind == EntityVolume {
		return onMember(e.place(), e.Home())
	}
	return e.place()
}

// onMember returns the key of a volume's place on one member.
func onMember(place, member string) string { return place + separator + member }

// named returns the entity that has this name already. For a volume, member is the one that it is to lie on.
func (tx *transaction) named(kind, project, pool, name, member string) (*Entity, bool) {
	at := place(kind, project, pool, name)
	switch {
	case kind != EntityVolume:
		return entityTable.get(tx.Txn, "name", at)
	case tx.knows(2):
		return entityTable.get(tx.Txn, "name", onMember(at, member))
	}
	for _, e := range entityTable.list(tx.Txn, "place", at) {
		if !e.Deleting {
			return e, true
		}
	}
	return nil, false
}

// fullURL returns the entity's URL for lists of users. In a cluster, that of a volume says on which member it lies.
func (e *Entity) fullURL(txn *memdb.Txn) string {
	if e.Kind != EntityVolume || !clusterOf(txn).Enabled {
		return e.url()
	}
	m, ok := memberTable.get(txn, primary, e.Home())
	if !ok {
		return e.url()
	}
	return api.StorageVolumeURL(e.Pool, e.Name, e.Project, m.Name)
}

// volumeContext adds to an event on which member of a cluster the volume lies, because the volume's URL does not say
// that.
func (tx *transaction) volumeContext(e *Entity, what string, context map[string]any) map[string]any {
	m, ok := memberTable.get(tx.Txn, primary, e.Home())
	if !ok || !clusterOf(tx.Txn).Enabled || !tx.knows(2) {
		return context
	}
	if context == nil {
		context = map[string]any{}
	}
	context["location"] = m.Name
	if what == "created" {
		context["type"] = api.VolumeCustom
	}
	return context
}
