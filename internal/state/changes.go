package state

import "slices"

// maxChanges is the minimum number of entity changes that a view retains. A reader that lags further must scan all
// entities.
const maxChanges = 4096

// changes holds the IDs of recently changed entities, so that a reader need not scan all entities. It is not replicated
// state: each member collects its own since its start.
type changes struct {
	// tables is different for each store and after each restore. Changes of different tables cannot be compared.
	tables *byte
	// ids ends with the latest change. Views share a prefix of this slice, which is immutable.
	ids []string
	// count is how many changes there were in these tables.
	count uint64
}

func noChanges() changes { return changes{tables: new(byte)} }

// with returns c with more changes at its end. It must be called only once for each c.
func (c changes) with(more []string) changes {
	if len(c.ids)+len(more) > 2*maxChanges {
		c.ids = slices.Clone(c.ids[max(0, len(c.ids)-maxChanges):])
	}
	c.ids = append(c.ids, more...)
	c.count += uint64(len(more))
	return c
}

// ChangedEntities returns the IDs of the entities that were created, changed or deleted after old, an earlier view, in
// order. An ID may appear more than once. known is false if old is nil, too old, or a view of other tables: then any
// entity may have changed. The list is shared and must not be changed.
func (v *View) ChangedEntities(old *View) (ids []string, known bool) {
	if old == nil {
		return nil, false
	}
	return v.changes.since(old.changes)
}

func (c changes) since(old changes) (ids []string, known bool) {
	n := c.count - old.count
	if old.tables != c.tables || n > uint64(len(c.ids)) {
		return nil, false
	}
	return c.ids[uint64(len(c.ids))-n:], true
}

// WatchEntity returns a channel that is closed when that entity is changed after v. A new view has the change, and
// the channel of WatchEntities closes, only when the rest of the entry is applied. A restore closes only the channels
// of WatchEntities and WatchMembers.
func (v *View) WatchEntity(id string) <-chan struct{} {
	changed, _, err := v.txn.FirstWatch(entityTable.name, primary, id)
	must(err)
	return changed
}
