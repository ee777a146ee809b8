package random

import (
	"errors"
	"fmt"
	"io/fs"
	"slices"

	"incusd/api"
)

// takeCensus reads the marker of every container and volume, and requires all those of the model. It first deletes what
// the model lacks: the remains of failed requests, and the records that a restore has revived.
func (w *world) takeCensus(anchor *node) {
	found := w.listContainers(anchor)
	found = append(found, w.listVolumes(anchor)...)
	var kept []*item
	for _, want := range slices.Clone(w.items) {
		var got *item
		for _, i := range found { // an interrupted copy, and a salvaged snapshot, have the marker of their source
			if i.marker == want.marker && (got == nil || i.name == want.name || got.isSalvaged() && got.name != want.name) {
				got = i
			}
		}
		switch {
		case got == nil && want.dispensable:
			w.drop(want)
			continue
		case got == nil:
			w.t.Fatalf("%v is lost; the cluster has %v", want, found)
		case got.node != want.node:
			w.t.Fatalf("%v has become %v", want, got)
		case !want.doubtful && !want.node.forgotten && (got.name != want.name || got.setting != want.setting):
			w.t.Fatalf("%v with the setting %q has become %v with %q", want, want.setting, got, got.setting)
		}
		w.power.set(w.power.mayExit, false, []*item{want})
		got.snapshots, got.moved, got.replicated = want.snapshots, want.moved, want.replicated
		*want, want.settled = *got, true
		w.requireSnapshots(want, found)
		kept = append(kept, got)
	}
	if len(kept) == len(found) {
		return
	}
	for _, i := range found {
		if !slices.Contains(kept, i) {
			w.deleteLeftover(i)
		}
	}
	for _, i := range w.items {
		if marker, err := w.readMarker(i.node, i.name, i.volume); err != nil || marker != i.marker {
			w.t.Fatalf("after the leftovers were deleted, %v has the marker %q: %v", i, marker, err)
		}
	}
}

// listed returns the item for a database entry. Its marker is empty if the entry has no data or no marker.
func (w *world) listed(location, name string, volume bool) (*item, error) {
	i := &item{volume: volume, name: name, node: w.nodeNamed(location)}
	if i.node == nil {
		return nil, fmt.Errorf("%s is on %q, which is not a member", name, location)
	}
	var err error
	if i.marker, err = w.readMarker(i.node, name, volume); err != nil {
		w.logf("  read %v: %v", i, err)
		if !errors.Is(err, fs.ErrNotExist) && !i.node.forgotten {
			return nil, fmt.Errorf("read %v: %w", i, err)
		}
	}
	return i, nil
}

func (w *world) listContainers(via *node) (found []*item) {
	w.await("list the containers", func() error {
		list, err := via.api.InstanceList(w.ctx, "", false, false)
		found = nil
		for _, instance := range list {
			c, err := w.listed(instance.Location, instance.Name, false)
			if err != nil {
				return err
			}
			c.setting, found = instance.Config["user.setting"], append(found, c)
		}
		return err
	})
	return found
}

func (w *world) listVolumes(via *node) (found []*item) {
	w.await("list the volumes", func() error {
		list, err := via.api.StorageVolumes(w.ctx, pool, false)
		found = nil
		for _, volume := range list {
			if volume.Type != "custom" {
				continue
			}
			v, err := w.listed(volume.Location, volume.Name, true)
			if err != nil {
				return err
			}
			found = append(found, v)
		}
		return err
	})
	return found
}

func (w *world) deleteLeftover(i *item) {
	w.logf("  delete the leftover %v", i)
	w.await(fmt.Sprint("delete the leftover ", i), func() error {
		if i.volume {
			return errors.Join(w.detach(i.node, i.name), w.run(i.node, "DELETE", volumePath(i.node, i.name), nil))
		}
		instance, _, err := i.node.api.Instance(w.ctx, i.name)
		if errors.Is(err, api.NotFound) { // its creation was rolled back
			return nil
		} else if err != nil {
			return err
		}
		return errors.Join(w.forceStop(i.node, instance), w.run(i.node, "DELETE", instancePath(i.name), nil))
	})
}
