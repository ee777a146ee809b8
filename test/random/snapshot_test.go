package random

import (
	"fmt"
	"path"
	"slices"
	"strings"

	"incusd/api"
)

// itemPath returns the path of an item, or of a resource below it.
func itemPath(i *item, below string) string {
	if i.volume {
		return volumePath(i.node, i.name+below)
	}
	return instancePath(i.name + below)
}

func (w *world) snapshot(i *item) bool {
	name := w.unique("snap")
	err := w.run(w.via(i.node), "POST", itemPath(i, "/snapshots"), map[string]string{"name": name})
	if w.change(i, err, "snapshot %v as %s", i, name) {
		i.snapshots = append(i.snapshots, name)
	}
	return true
}

// restoreSnapshot keeps the item's marker, which all its snapshots have.
func (w *world) restoreSnapshot(i *item) bool {
	if len(i.snapshots) == 0 {
		w.snapshot(i)
	}
	name, ok := pick(w, i.snapshots, nil)
	if ok && (i.volume && w.release(i) || !i.volume && w.ensureStopped(i)) {
		var put any = api.InstancePut{Restore: name, DiskOnly: true}
		if i.volume {
			put = map[string]string{"restore": name}
		}
		w.change(i, w.run(w.via(i.node), "PUT", itemPath(i, ""), put), "restore %v to %s", i, name)
	}
	return true
}

// deleteSnapshots also deletes those that the model lacks: a copy's, and the results of failed requests.
func (w *world) deleteSnapshots(i *item) bool {
	names, err := w.listSnapshots(i)
	if err != nil {
		return w.try(err, "list the snapshots of %v", i)
	}
	for _, name := range names {
		i.snapshots = slices.DeleteFunc(i.snapshots, func(s string) bool { return s == name })
		if !w.change(i, w.run(w.via(i.node), "DELETE", itemPath(i, "/snapshots/"+name), nil), "delete %s of %v", name, i) {
			return false
		}
	}
	return true
}

func (w *world) listSnapshots(i *item) (names []string, err error) {
	if i.volume {
		list, err := i.node.api.WithTarget(i.node.name).StorageVolumeSnapshots(w.ctx, pool, i.name)
		for _, s := range list {
			names = append(names, path.Base(s.Name))
		}
		return names, err
	}
	list, err := i.node.api.InstanceSnapshots(w.ctx, i.name)
	for _, s := range list {
		names = append(names, s.Name)
	}
	return names, err
}

// isSalvaged reports whether incus admin recover --salvage has named an item.
func (i *item) isSalvaged() bool { return strings.HasPrefix(i.name, "recovered-") }

// requireSnapshots fails unless each snapshot of the model is the item's, or was salvaged: it has lost its record, and with it
// its name and parent. found are the items of the cluster.
func (w *world) requireSnapshots(i *item, found []*item) {
	w.await(fmt.Sprint("list the snapshots of ", i), func() error {
		names, err := w.listSnapshots(i)
		kept := slices.DeleteFunc(slices.Clone(i.snapshots), func(s string) bool { return !slices.Contains(names, s) })
		salvaged := 0
		for _, other := range found {
			if err == nil && other.isSalvaged() && other.marker == i.marker {
				var theirs []string
				theirs, err = w.listSnapshots(other)
				salvaged += len(slices.DeleteFunc(theirs, func(s string) bool { return slices.Contains(kept, s) }))
			}
		}
		if err == nil && len(kept)+salvaged < len(i.snapshots) {
			err = fmt.Errorf("it has %v and %d salvaged ones, want %v", names, salvaged, i.snapshots)
		}
		if err == nil {
			w.counts["(salvaged snapshots)"] += len(i.snapshots) - len(kept)
			i.snapshots = kept
		}
		return err
	})
}
