package state

import "incusd/api"

// reworded returns the text of a rejection that command version 3 has changed: current, or released while an older
// member is in the cluster.
//
// Rejections are stored in the request table, where their length decides which requests are evicted. Members that
// stored different texts could disagree on whether a resent command is a duplicate, so a released text never changes
// unconditionally.
func (tx *transaction) reworded(released, current string) string {
	if tx.supports(3) {
		return current
	}
	return released
}

// entityExists rejects a name that another entity of e's kind has.
func (tx *transaction) entityExists(e *Entity, name string) error {
	if e.Kind == EntityVolume && tx.supports(3) {
		return api.Errorf(api.Conflict, "Volume by that name already exists: %s", name)
	}
	return api.Errorf(api.Conflict, "%s %q already exists", e.kindTitle(), name)
}
