package random

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"incusd/api"
	"incusd/internal/state"
)

// replicate gives a container of a healthy cluster a current replica. The interval is long, so other rounds run only after a
// restart or a change of the roles. It returns the holder, or nil if the container cannot be replicated.
func (w *world) replicate(c *item) *node {
	err := w.run(w.via(c.node), "PATCH", instancePath(c.name), api.InstancePut{Config: api.ConfigMap{state.ReplicationInterval: "24h"}})
	if w.isSharingRefused(err) {
		return nil
	}
	w.change(c, err, "replicate %v", c)
	c.replicated, w.hasReplicas = true, true
	w.try(w.run(w.via(c.node), "POST", instancePath(c.name)+"/replica", api.ReplicaPost{Action: api.ReplicaSync}), "sync %v", c)
	return w.awaitReplica(c, c.node, nil)
}

// afterRepair runs an operation that needs a healthy cluster of some size, which is rare otherwise.
func afterRepair(size int, f func(*world, *item) bool) func(*world) bool {
	return func(w *world) bool {
		if len(w.nodes) < size {
			return false
		}
		w.repair()
		return onContainer(f)(w)
	}
}

// isSharingRefused reports whether a request was refused because a replicated container would share a volume.
func (w *world) isSharingRefused(err error) bool {
	refused := errors.Is(err, api.InUse) && strings.Contains(err.Error(), "cannot share")
	if refused {
		w.logf("  %v", err)
	}
	return refused
}

// awaitReplica waits for a current replica on another node than except, and returns that node.
func (w *world) awaitReplica(c *item, via, except *node) (holder *node) {
	w.t.Helper()
	w.await(fmt.Sprint("the replica of ", c), func() error {
		r, err := via.api.Replica(w.ctx, c.name)
		if err != nil {
			return err
		}
		if holder = w.nodeNamed(r.Holder); r.State != api.ReplicaCurrent || r.NextHolder != "" || holder == except {
			return fmt.Errorf("it is %+v", *r)
		}
		return nil
	})
	return holder
}

// ownsReplicated reports whether the removal of a node, or the loss of its disk, may promote a replica. The model does not
// predict that, so only the scenarios below cover it.
func (w *world) ownsReplicated(n *node) bool {
	return slices.ContainsFunc(w.itemsOn(n), func(i *item) bool { return i.replicated })
}

// awaitVoters waits until the cluster keeps its quorum without any one member.
func (w *world) awaitVoters() {
	w.await("three voters", func() error {
		if voters := slices.DeleteFunc(w.nodes[0].server.View().Members(), func(m *state.Member) bool { return m.Role != state.RoleVoter }); len(voters) < 3 {
			return fmt.Errorf("there are %d", len(voters))
		}
		return nil
	})
}

// relocate records that a container and its volumes have another owner.
func (w *world) relocate(to *node, items ...*item) {
	w.hasMoved = true
	for _, i := range items {
		i.node, i.settled, i.moved = to, false, true
	}
}

func (w *world) switchOver(c *item) bool {
	holder := w.replicate(c)
	if holder != nil {
		w.moveTo(c, holder, w.rand.IntN(2)*(1+w.rand.IntN(20)))
		w.awaitReplica(c, c.node, nil)
	}
	return holder != nil
}

// takeOver cuts the power of a container's member, and promotes the replica. Half of the time a daemon is killed midway.
func (w *world) takeOver(c *item) bool {
	w.awaitVoters()
	owner, holder := c.node, w.replicate(c)
	if holder == nil {
		return false
	}
	moved, running := append(w.volumesOf(c), c), w.power.isRunning(c)
	w.powerOff(owner)
	w.crash.arm(w.rand.IntN(2) * (1 + w.rand.IntN(6)))
	w.await(fmt.Sprint("take over ", c), func() error {
		for _, n := range w.nodes {
			if n != owner && !n.runs() {
				w.logf("  a daemon was killed at %s", w.crash.disarm())
				w.startServer(n)
			}
		}
		r, err := holder.api.Replica(w.ctx, c.name)
		switch {
		case err != nil:
			return err
		case r.Owner != holder.name:
			ctx, cancel := context.WithTimeout(w.ctx, 20*time.Second) // the quorum may be lost until a daemon is started again
			defer cancel()
			err := holder.server.Run(ctx, "POST", instancePath(c.name)+"/replica", api.ReplicaPost{Action: api.ReplicaTakeOver})
			return errors.Join(err, errors.New("it was not promoted before"))
		case r.State == api.ReplicaPromoting || w.power.isRunning(c) != running:
			return fmt.Errorf("it is %+v", *r)
		}
		return nil
	})
	w.crash.disarm()
	w.relocate(holder, moved...)
	if w.rand.IntN(3) > 0 { // otherwise further disasters find the former owner offline
		w.repair()
	}
	return true
}

// loseHolder kills the holder of a replica, and waits for its successor.
func (w *world) loseHolder(c *item) bool {
	w.awaitVoters()
	holder := w.replicate(c)
	if holder != nil {
		w.powerOff(holder)
		w.awaitReplica(c, c.node, holder)
	}
	return holder != nil
}

// recoverDiverged turns the diverged copies into containers, which the census then deletes as leftovers.
func (w *world) recoverDiverged(anchor *node) {
	w.await("recover the diverged copies", func() error {
		all, err := anchor.api.DivergedCopies(w.ctx, false)
		for _, d := range all {
			w.logf("  recover the diverged copy of %s on %s", d.Instance, d.Location)
			w.counts["(diverged copies)"]++
			err = errors.Join(err, w.run(anchor, "POST", "/1.0/diverged-copies/"+d.ID, api.DivergedCopyPost{Name: w.unique("recovered-old")}))
		}
		return err
	})
}

// discardFormerReplicas follows docs/reference/replicas.md. The owners have recovered their data before.
func (w *world) discardFormerReplicas(n *node) {
	for _, v := range w.scan(n).Skipped {
		if w.hasReplicas && v.Type == api.RecoverSnapshot && (strings.Contains(v.Note, "former replica") || strings.Contains(v.Note, "assigns it to another member")) {
			w.logf("  discard %s on %s: %s", v.Reference, n.name, v.Note)
			w.counts["(discarded parts of replicas)"]++
			if err := n.api.DiscardUnknown(w.ctx, v.Reference); !errors.Is(err, api.NotFound) { // it may have become the holder
				w.must(err)
			}
		}
	}
}

// replicatedWithVolume replicates the container of a node, with a volume and a snapshot.
func (w *world) replicatedWithVolume(n *node) (c *item, holder *node) {
	c = w.containerOn(n)
	w.attachVolume(c)
	w.snapshot(c)
	return c, w.replicate(c)
}

func TestBackupOlderThanASwitchoverDeletesNothingOnTheNewOwner(t *testing.T) {
	scenario(t, 2, func(w *world) {
		c, holder := w.replicatedWithVolume(w.nodes[0])
		w.backUp()
		w.moveTo(c, holder, 0)
		w.awaitReplica(c, holder, nil)
		w.restoreInPlace(w.nodes[0])
		w.repair()
		w.replicate(c)
		w.restoreSnapshot(c)
	})
}

func TestReplicaIsSalvagedAfterARestoreWithoutItsOwner(t *testing.T) {
	scenario(t, 2, func(w *world) {
		owner := w.nodes[1]
		c, holder := w.replicatedWithVolume(owner)
		w.backUp()
		w.powerOff(owner)
		w.restoreInPlace(holder)
		found := w.mustImport(holder, true).UnknownVolumes
		if len(found) != 2 {
			w.t.Fatalf("salvaged %+v", found)
		}
		for _, v := range found {
			if marker, err := w.readMarker(holder, v.Name, v.Type == api.RecoverCustom); marker == "" || (marker == c.marker) != strings.Contains(v.Note, `instance "`+c.name) {
				w.t.Errorf("%+v has the marker %q: %v", v, marker, err)
			}
		}
	})
}

func TestReplacedHolderKeepsItsReplicaAndALostDiskPromotesIt(t *testing.T) {
	scenario(t, 3, func(w *world) {
		owner := w.nodes[1]
		c, holder := w.replicatedWithVolume(owner)
		w.changeServer(holder)
		w.repair()
		holder = w.awaitReplica(c, owner, nil)

		moved := append(w.volumesOf(c), c)
		w.changeServer(owner)
		w.unmount(owner)
		owner.unmounted, owner.diskLost = "", true
		w.relocate(holder, moved...)
		w.repair()
		w.restoreSnapshot(c)
	})
}
