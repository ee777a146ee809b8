package random

import (
	"errors"
	"fmt"
	"slices"
	"testing"

	"incusd/api"
)

// evacuate evacuates and restores a member of a healthy cluster. Half of the time a daemon is killed midway through each,
// and the request is repeated.
func (w *world) evacuate(n *node) bool {
	if w.damaged || len(w.nodes) < 2 {
		return false
	}
	items := w.itemsOn(n)
	running := slices.DeleteFunc(slices.Clone(items), func(i *item) bool { return !w.power.isRunning(i) })
	end := w.power.allowExit(running...)
	for _, action := range []string{"evacuate", "restore"} {
		if w.rand.IntN(2) == 0 {
			w.crash.arm(1 + w.rand.IntN(12))
		}
		w.maintain(n, action)
		if left := n.server.Containers.Running(); action == "evacuate" && len(left) > 0 {
			w.t.Fatalf("%s is evacuated, and runs %v", n.name, left)
		}
	}
	w.await(fmt.Sprint("the containers of ", n.name), func() error {
		if at := slices.IndexFunc(running, func(c *item) bool { return !w.power.hosts(n, c.name) }); at >= 0 {
			return fmt.Errorf("%v does not run there", running[at])
		}
		return nil
	})
	end()
	w.hasMoved = true
	for _, i := range items {
		if location := w.locationOf(i, n); location != n.name {
			w.t.Fatalf("%v has stayed on %s", i, location)
		}
		i.settled, i.moved = false, true
		w.identify(i)
	}
	return true
}

func (w *world) maintain(n *node, action string) {
	request := func() error {
		return w.run(w.via(n), "POST", "/1.0/cluster/members/"+n.name+"/state", api.ClusterMemberStatePost{Action: action})
	}
	err := request()
	point := w.crash.disarm()
	if point != "" {
		w.logf("  %s %s, with a daemon killed at %s: %v", action, n.name, point, err)
		w.startAll()
	}
	settled := func() error {
		if err := w.checkIdle(n); err != nil {
			return err
		}
		for _, other := range w.nodes {
			if _, err := w.writeProbe(other); err != nil || len(other.server.View().Moves()) > 0 {
				return errors.Join(err, errors.New("a move has not ended on "+other.name))
			}
		}
		return w.checkDoctor(n, "member_offline", "member_unheard")
	}
	if w.await("the end of the moves", settled); point != "" {
		err = request()
		w.await("the end of the moves", settled)
	}
	w.try(err, "%s %s", action, n.name)
}

func TestEvacuatedContainersAreRecoveredFromAnOlderBackup(t *testing.T) {
	scenario(t, 3, func(w *world) {
		c := w.containerOn(w.nodes[1])
		w.attachVolume(c)
		w.snapshot(c)
		w.backUp()
		w.evacuate(w.nodes[1])
		w.restoreInPlace(w.nodes[0])
		w.repair()
	})
}
