package backups

import (
	"slices"
	"time"

	"incusd/api"
	"incusd/internal/base/collect"
	"incusd/internal/state"
)

// Before command version 5, the removal of a member left no record of its instances and volumes. Their backups look like those of
// deleted ones, so the audit log has to tell the two apart.

// A history is the evidence about such removals.
type history struct {
	// removals has the forced removals and replacements without recorded losses, the oldest first.
	removals []*state.Removed
	// departures has, by object, the audit entries of the requests after which a name no longer means the same instance or volume.
	departures map[string][]*api.AuditEntry
	// completeSince is the time from which on the audit log has all entries, if isComplete is set.
	completeSince time.Time
	isComplete    bool
}

func readHistory(view *state.View) (h history) {
	h.removals = collect.Filter(view.Tombstones(), func(r *state.Removed) bool {
		return !r.Accounted && !r.Graceful && !r.Witness && r.Awaited == nil
	})
	if len(h.removals) == 0 {
		return h
	}
	h.completeSince, h.isComplete = view.AuditCompleteSince()
	for _, e := range view.AuditAfter(0) {
		if e.Result != api.AuditFailure && slices.Contains([]string{"delete", "forget", "rename", "move", "send"}, e.Action) {
			collect.Put(&h.departures, e.Object, append(h.departures[e.Object], e))
		}
	}
	return h
}

// judge says what has become of a subject without a row, whose latest backup was taken at a time. The cause is api.MissingLost,
// api.MissingUncertain, or "" if it was deleted. member is the first that was removed since. hasNamesake says that the entries with
// its name may be about another subject.
func (h history) judge(project string, s api.BackupSubject, backedUp time.Time, hasNamesake bool) (cause, member string) {
	removal, ok := collect.Find(h.removals, func(r *state.Removed) bool { return r.At.After(backedUp) })
	if !ok {
		return "", ""
	}
	object := "instances/" + s.Name
	if s.Pool != "" {
		object = "storage-pools/" + s.Pool + "/volumes/custom/" + s.Name
	}
	// Entries of other projects count as doubt: a project may have been renamed, and projects may share their volumes.
	entries := collect.Filter(h.departures[object], func(e *api.AuditEntry) bool { return e.Time.After(backedUp) })
	first, hasLeft := collect.Find(entries, func(e *api.AuditEntry) bool { return e.Project == project })
	isDeleted := hasLeft && first.Action == "delete" && first.Time.Before(removal.At)
	switch {
	case isDeleted && (s.Pool == "" || !hasNamesake): // several members may have a volume of one name
		return "", ""
	case len(entries) == 0 && !hasNamesake && h.isComplete && !h.completeSince.After(backedUp):
		return api.MissingLost, removal.Name
	}
	return api.MissingUncertain, removal.Name
}
