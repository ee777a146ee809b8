package random

import (
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"testing"

	"incusd/api"
)

// move moves an item of a healthy cluster to another member. Half of the time a daemon is killed midway, and started again.
func (w *world) move(i *item) bool {
	to, ok := pick(w, w.nodes, func(n *node) bool { return n != i.node })
	if !ok || w.damaged || i.volume && !w.release(i) {
		return false
	}
	w.moveTo(i, to, w.rand.IntN(2)*(1+w.rand.IntN(30)))
	return true
}

// moveTo moves an item and, unless crashAt is 0, kills the daemon that passes that failpoint from now.
func (w *world) moveTo(i *item, to *node, crashAt int) {
	moved, running := []*item{i}, w.power.isRunning(i)
	path, body := volumePath(to, i.name), any(api.StorageVolumePost{Migration: true, Source: api.StorageVolumeSource{Location: i.node.name}})
	if !i.volume {
		path, body = instancePath(i.name)+"?target="+to.name, api.InstancePost{Migration: true, Refresh: true}
		moved = append(moved, w.volumesOf(i)...)
	}
	end := w.power.allowExit(i)
	w.crash.arm(crashAt)
	err := w.run(w.via(i.node), "POST", path, body)
	point := w.crash.disarm()
	if point == "" && errors.Is(err, api.InUse) { // another container has its volume, too
		w.logf("  move %v: %v", i, err)
	} else if point == "" {
		w.try(err, "move %v to %s", i, to.name)
	} else {
		w.logf("  move %v to %s, with a daemon killed at %s: %v", i, to.name, point, err)
		w.startAll()
	}
	w.await(fmt.Sprint("the end of the move of ", i), func() error {
		if err := w.checkIdle(i.node); err != nil {
			return err
		}
		for _, n := range w.nodes {
			if _, err := w.writeProbe(n); err != nil || len(n.server.View().Moves()) > 0 || w.power.isRunning(i) != running {
				return errors.Join(err, errors.New("it has not ended on "+n.name))
			}
		}
		return w.checkDoctor(to, "member_offline", "member_unheard")
	})
	end()
	if w.locationOf(i, to) == to.name {
		w.relocate(to, moved...)
	} else if err == nil {
		w.t.Fatalf("the move of %v had no effect", i)
	}
	for _, part := range moved {
		w.identify(part)
	}
}

// checkIdle fails while a node has an operation in progress. A request outlives the member that has forwarded it.
func (w *world) checkIdle(n *node) error {
	all, err := n.api.Operations(w.ctx, true)
	for _, op := range all {
		if op.StatusCode == api.Running && op.Class == "task" {
			return fmt.Errorf("%s is still running on %s", op.Description, op.Location)
		}
	}
	return err
}

func (w *world) volumesOf(c *item) []*item {
	instance, _, err := c.node.api.Instance(w.ctx, c.name)
	w.must(err)
	return slices.DeleteFunc(w.itemsOn(c.node), func(i *item) bool { return !i.volume || i.name != instance.Devices["data"]["source"] })
}

func (w *world) locationOf(i *item, via *node) string {
	if i.volume {
		volume, _, err := via.api.StorageVolume(w.ctx, pool, i.name)
		w.must(err)
		return volume.Location
	}
	instance, _, err := via.api.Instance(w.ctx, i.name)
	w.must(err)
	return instance.Location
}

// dropRowsOlderThanMoves follows docs/reference/moves.md: it drops the rows whose data have left their member.
func (w *world) dropRowsOlderThanMoves(anchor *node) {
	if !w.hasMoved || !slices.ContainsFunc(w.nodes, func(n *node) bool { return n.forgotten }) {
		return
	}
	isGone := func(i *item) bool {
		_, err := w.readMarker(i.node, i.name, i.volume)
		return err != nil && !errors.Is(err, fs.ErrNotExist)
	}
	for _, c := range w.listContainers(anchor) {
		if c.marker == "" && c.node.forgotten && isGone(c) && !w.power.hosts(c.node, c.name) {
			w.logf("  forget %v", c)
			w.await(fmt.Sprint("forget ", c), func() error { return w.run(c.node, "DELETE", instancePath(c.name)+"/record", nil) })
		}
	}
	for _, v := range w.listVolumes(anchor) {
		hasLeft := slices.ContainsFunc(w.items, func(i *item) bool { return i.volume && i.moved && i.name == v.name && i.node != v.node })
		if v.marker == "" && v.node.forgotten && (hasLeft || isGone(v)) { // a restore creates a missing volume empty
			w.deleteLeftover(v)
		}
	}
}

// hosts reports whether a node runs the container that it knows by a name.
func (p *powerMonitor) hosts(n *node, name string) bool {
	i, ok := n.server.StaleView().InstanceNamed(api.DefaultProject, name)
	return ok && slices.Contains(n.server.Containers.Running(), i.ID)
}

func TestContainerThatMovedAfterTheBackupIsRecovered(t *testing.T) {
	scenario(t, 2, func(w *world) {
		c := w.containerOn(w.nodes[0])
		w.attachVolume(c)
		w.snapshot(c)
		w.backUp()
		w.moveTo(c, w.nodes[1], 0)
		w.restoreInPlace(w.nodes[0])
		w.repair()
	})
}

// A random cluster is rarely healthy, so this test concentrates moves before a disaster.
func TestMarkersSurviveInterruptedMovesAndARestore(t *testing.T) {
	scenario(t, 3, func(w *world) {
		w.attachVolume(w.containerOn(w.nodes[1]))
		for range 12 {
			i, _ := pick(w, w.items, nil)
			w.move(i)
		}
		w.restoreInPlace(w.nodes[0])
		w.repair()
	})
}
