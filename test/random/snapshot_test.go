package random

import (
	"fmt"
	"path"
	"slices"
	"time"

	"incusd/api"
)

// recordDelay is how long a pool may take to store a snapshot's record, without which it cannot be recovered.
const recordDelay = 2 * time.Second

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
		time.Sleep(recordDelay)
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

// requireSnapshots fails unless an item has all snapshots of the model.
func (w *world) requireSnapshots(i *item) {
	w.await(fmt.Sprint("list the snapshots of ", i), func() error {
		names, err := w.listSnapshots(i)
		if err == nil && slices.ContainsFunc(i.snapshots, func(s string) bool { return !slices.Contains(names, s) }) {
			return fmt.Errorf("it has %v, want %v", names, i.snapshots)
		}
		return err
	})
}

// discardOrphans discards the snapshots that a recovery skips, if nothing else is left, and reports whether it has.
func (w *world) discardOrphans(n *node, found *api.RecoverResult) bool {
	if len(found.UnknownVolumes) > 0 || len(found.Skipped) == 0 {
		return false
	}
	for _, v := range found.Skipped {
		if v.Type != "snapshot" {
			return false
		}
	}
	for _, v := range found.Skipped {
		w.must(n.api.DiscardUnknown(w.ctx, v.Reference))
		w.counts["(snapshots without a record)"]++
	}
	return true
}
