package random

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"incusd/api"
)

// The tests in this file restore a backup that is older than a move within a member.

// restoreAfter snapshots an item, backs up, posts a change of the item, and restores the backup on the first of two members. The
// second one rejoins with local records that are newer than the rows.
func (w *world) restoreAfter(i *item, change any) {
	w.must(w.run(i.node, "POST", "/1.0/storage-pools", api.StoragePoolsPost{Name: "other", Driver: "dir"}))
	w.must(w.run(i.node, "POST", "/1.0/projects", api.ProjectsPost{Name: "other"}))
	w.snapshot(i)
	w.backUp()
	w.must(w.run(i.node, "POST", itemPath(i, ""), change))
	w.restoreInPlace(w.nodes[0])
	w.startAll()
	w.rejoin(w.nodes[0], w.nodes[1])
	w.cluster.Advance(2 * time.Second)
}

func (w *world) requireVolumeMarker(v *item, at api.RecoverVolume) {
	w.t.Helper()
	conn, err := v.node.api.WithProject(at.Project).WithTarget(v.node.name).StorageVolumeFiles(w.ctx, at.Pool, at.Name)
	w.must(err)
	var marker string
	if err := withSFTP(conn, readInto(&marker, "/marker")); marker != v.marker {
		w.t.Fatalf("%s has the marker %q (%v), want %q", at.Name, marker, err, v.marker)
	}
}

// importOne runs a recovery that must find one instance or volume with a number of snapshots.
func (w *world) importOne(n *node, salvage bool, snapshots int) api.RecoverVolume {
	w.t.Helper()
	found := w.mustImport(n, salvage)
	if len(found.UnknownVolumes) != 1 || found.UnknownVolumes[0].SnapshotCount != snapshots {
		w.t.Fatalf("recovered %+v, want one with %d snapshots", found, snapshots)
	}
	return found.UnknownVolumes[0]
}

func TestDeletingTheOutdatedRowOfAVolumeKeepsItsData(t *testing.T) {
	for name, c := range map[string]struct {
		member                int
		pool, project, suffix string
	}{
		"pool":    {member: 1, pool: "other"},
		"project": {member: 1, pool: pool, project: "other"},
		"name":    {member: 0, suffix: "-new"},
	} {
		for _, deleteFirst := range []bool{true, false} {
			t.Run(fmt.Sprint(name, ",deleteFirst=", deleteFirst), func(t *testing.T) {
				scenario(t, 2, func(w *world) {
					n := w.nodes[c.member]
					v := w.itemsOn(n)[1]
					w.restoreAfter(v, api.StorageVolumePost{Name: v.name + c.suffix, Pool: c.pool, Project: c.project})
					if deleteFirst {
						w.deleteLeftover(v)
						w.requireVolumeMarker(v, w.importOne(n, false, 1))
						return
					}
					moved := w.importOne(n, false, 0)
					if !strings.Contains(moved.Note, "older snapshots") {
						w.t.Errorf("the note is %q", moved.Note)
					}
					w.deleteLeftover(v)
					w.requireVolumeMarker(v, moved)
					w.requireVolumeMarker(v, w.importOne(n, true, 1))
				})
			})
		}
	}
}

func TestInstanceInAnotherPoolIsRecoveredAfterItsOutdatedRowIsDeleted(t *testing.T) {
	scenario(t, 2, func(w *world) {
		n := w.nodes[1]
		c := w.containerOn(n)
		w.ensureStopped(c)
		w.restoreAfter(c, api.InstancePost{Name: c.name, Migration: true, Pool: "other"})
		if skipped := w.scan(n).Skipped; len(skipped) != 1 || !strings.Contains(skipped[0].Note, "the only copy") {
			w.t.Errorf("skipped %+v", skipped)
		}
		w.deleteLeftover(c)
		w.importOne(n, false, 1)
		w.requireMarker(n, c.name, c.marker)
	})
}
