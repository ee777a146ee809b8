package audit

import (
	"path"
	"slices"
	"strings"

	"incusd/api"
	"incusd/internal/state"
)

// A name is an object of the audit log in its project.
type name struct{ project, object string }

// A fate says what has become of the object that had a name.
type fate struct {
	latest  name
	deleted bool
	// since is the number of the entry that has revealed the fate.
	since uint64
}

// A tracer reads the log backwards, and learns the fates of the names in the earlier entries.
type tracer struct {
	view  *state.View
	fates map[name]fate
	// lastNames has the name in the newest entry of each deleted instance, by ID.
	lastNames map[string]name
}

// Trace returns the entries after a number, the oldest first, with their LatestObject, LatestProject and Deleted. It follows an
// instance by its ID. Other objects, and entries without an ID, are followed through the renames and deletions in the log.
func Trace(view *state.View, after uint64) []api.AuditEntry {
	t := tracer{view: view, fates: map[name]fate{}, lastNames: map[string]name{}}
	stored := view.AuditAfter(after)
	traced := make([]api.AuditEntry, len(stored))
	for n, e := range slices.Backward(stored) {
		t.learn(e)
		then := name{e.Project, e.Object}
		now := t.follow(then)
		traced[n] = *e
		traced[n].Deleted = now.deleted
		if now.latest != then {
			traced[n].LatestProject, traced[n].LatestObject = now.latest.project, now.latest.object
		}
	}
	return traced
}

// learn records the fate that an entry reveals, if any.
func (t tracer) learn(e *api.AuditEntry) {
	then := name{e.Project, e.Object}
	var f fate
	switch {
	case e.InstanceID != "":
		instance, _, _ := strings.Cut(strings.TrimPrefix(e.Object, "instances/"), "/")
		then.object = "instances/" + instance
		f = t.followInstance(e.InstanceID, then)
	case e.Result == api.AuditSuccess && e.Action == "rename":
		f = t.follow(name{e.Project, path.Dir(e.Object) + "/" + e.Detail})
	case e.Result == api.AuditSuccess && (e.Action == "delete" || e.Action == "forget"):
		f = fate{latest: then, deleted: true}
	default:
		return
	}
	f.since = e.Number
	t.fates[then] = f
}

func (t tracer) followInstance(id string, then name) fate {
	if i, ok := t.view.Instance(id); ok {
		return fate{latest: name{i.Project, "instances/" + i.Name}, deleted: i.Phase == state.InstanceDeleting}
	}
	if _, ok := t.lastNames[id]; !ok {
		t.lastNames[id] = then
	}
	return fate{latest: t.lastNames[id], deleted: true}
}

// follow returns the fate of a name. That is the earliest known one of the object or of a parent, such as the instance of a snapshot.
func (t tracer) follow(then name) fate {
	found := fate{latest: then}
	for parent := then.object; parent != ""; parent = parent[:max(strings.LastIndexByte(parent, '/'), 0)] {
		if f, ok := t.fates[name{then.project, parent}]; ok && (found.since == 0 || f.since < found.since) {
			found = f
			found.latest.object += then.object[len(parent):]
		}
	}
	return found
}
