package replicas_test

import (
	"errors"
	"os"
	"testing"
	"time"

	"incusd/api"
	"incusd/internal/clustertest/fixture"
	"incusd/internal/workload/instances"
)

// snapshotWithVolumes takes the snapshot "all", which has the text "first", and replicates it with the text "second".
func (c replicaCluster) snapshotWithVolumes() {
	c.T.Helper()
	post := api.InstanceSnapshotsPost{Name: "all"}
	fixture.Must(c.T, c.Leader().Run(c.Context(), "POST", "/1.0/instances/c1/snapshots-with-volumes", post))
	c.write("second")
	c.mustSync()
}

func (c replicaCluster) restoreWithVolumes() error {
	return c.Owner().Run(c.Context(), "PUT", "/1.0/instances/c1", api.InstancePut{Restore: "all"})
}

func TestRestoreWithVolumesIsReplicatedAndWorksAfterAMove(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c := newReplicaCluster(t)
		m1, m2 := c.Servers()[0], c.Servers()[1]
		c.snapshotWithVolumes()
		fixture.Must(t, c.restoreWithVolumes())
		c.mustSync()
		c.crash(m2)
		fixture.Must(t, c.post(m1, api.ReplicaTakeOver))
		c.requireData("c1", "first")
		m2.MustStart()
		c.requireRoles("m3", "m2")

		c.write("third")
		fixture.Must(t, c.Move(m1, "m1", api.InstancePost{}))
		fixture.Must(t, c.restoreWithVolumes())
		c.requireData("c1", "first")
	})
}

func TestRebuiltVolumeIsReplicated(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c := newReplicaCluster(t)
		m1, m2 := c.Servers()[0], c.Servers()[1]
		const volume = fixture.CustomVolumes + "/data"
		fixture.Must(t, m1.Run(c.Context(), "DELETE", volume+"/snapshots/snap0", nil))
		fixture.Must(t, m1.Run(c.Context(), "PUT", "/1.0/instances/c1/state", api.InstanceStatePut{Action: "stop"}))
		c.mustSync()
		fixture.Must(t, m1.Run(c.Context(), "POST", volume+"/rebuild", nil))
		c.mustSync()
		c.crash(m2)
		fixture.Must(t, c.post(m1, api.ReplicaTakeOver))
		files := c.files("c1")
		root, _ := os.ReadFile(files[0])
		if _, err := os.Stat(files[1]); string(root) != "first" || !errors.Is(err, os.ErrNotExist) {
			t.Errorf("the root has %q, and the volume's file: %v", root, err)
		}
		m2.MustStart()
	})
}

func TestTakeoverDuringARestoreLeavesAConsistentDivergedCopy(t *testing.T) {
	for point, want := range map[string]string{instances.PointSpareFilled: "second", instances.PointRebuilt: "first"} {
		t.Run(point, func(t *testing.T) {
			t.Parallel()
			fixture.Virtual(t, func(t *testing.T) {
				c := newReplicaCluster(t)
				m1 := c.Servers()[0]
				c.snapshotWithVolumes()
				owner := c.crashAt(point, func() { _ = c.restoreWithVolumes() })
				c.crash(owner)
				fixture.Must(t, c.post(m1, api.ReplicaTakeOver))
				c.requireData("c1", "second")
				owner.MustStart()
				c.requireRoles("m3", "m2")
				post := api.DivergedCopyPost{Name: "former"}
				fixture.Must(t, m1.Run(c.Context(), "POST", "/1.0/diverged-copies/"+c.diverged()[0].ID, post))
				c.requireData("former", want)
				c.requireNothingLeft()
			})
		})
	}
}

func TestMoveWaitsForTheCleanupAfterARestore(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c := newReplicaCluster(t)
		m1 := c.Servers()[0]
		fixture.Must(t, m1.Run(c.Context(), "POST", "/1.0/instances/c1/snapshots", api.InstanceSnapshotsPost{Name: "root"}))
		held := c.holdAt(instances.PointRootDeleted)
		fixture.Must(t, m1.Run(c.Context(), "PUT", "/1.0/instances/c1", api.InstancePut{Restore: "root"}))
		<-held.Caught
		moved := c.beginMove("m1", api.InstancePost{})
		fixture.RequirePending(c.Cluster, 5*time.Second, "the move waits for the cleanup", moved)
		held.Release <- nil
		fixture.Must(t, <-moved)
		if location := fixture.InstanceLocation(t, m1, "c1"); location != "m1" {
			t.Errorf("the instance is on %s", location)
		}
	})
}
