package replicas_test

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"testing"
	"time"

	"incusd/api"
	"incusd/internal/clustertest/fixture"
	"incusd/internal/state"
	"incusd/internal/workload/replication"
)

// requireKept requires exactly one diverged copy, with that cause.
func (c replicaCluster) requireKept(cause string) {
	c.T.Helper()
	if all := c.diverged(); len(all) != 1 || all[0].Cause != cause {
		c.T.Fatalf("the diverged copies are %+v", all)
	}
}

func TestRepairKeepsTheHoldersVersion(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c := newReplicaCluster(t)
		m1, m3 := c.Servers()[0], c.Servers()[2]
		damageMarkers(t, m3, "round-*/rootfs/marker") // without checksums, the owner's files may as well be the damaged ones
		damageMarkers(t, m3, "round-*/marker")
		fixture.Must(t, c.post(m1, api.ReplicaVerify))
		c.requireKept(api.DivergedByRepair)
		c.awaitDifferenceWarning("check the disks of m2 and m3; the version of m3 is in")
		c.Eventually("the copy has a warning", func() error { return fixture.CheckEqual(len(m1.View().OpenWarnings(state.WarnDiverged)), 1) })

		fixture.Must(t, c.post(m1, api.ReplicaVerify))
		c.recoverKept("m3")
		c.requireData("kept", "Xirst")
		for _, file := range c.files("kept") {
			fixture.Must(t, os.WriteFile(file, []byte("not shared"), 0o600))
		}
		fixture.Must(t, c.post(m1, api.ReplicaSwitchOver))
		c.requireData("c1", "first")
	})
}

func TestRepairKeepsTheOnlyIntactCopyOfASnapshot(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c := newReplicaCluster(t)
		m1, m2 := c.Servers()[0], c.Servers()[1]
		c.snapshotWithVolumes()
		damageMarkers(t, m2, "*/rootfs/marker")
		damageMarkers(t, m2, "*/marker")
		fixture.Must(t, c.post(m1, api.ReplicaVerify))
		c.recoverKept("m3")
		c.requireData("kept", "second")
		volume := fixture.CustomVolumes + "/" + fixture.InstanceRow(m1, "kept").Devices["data"]["source"]
		fixture.Must(t, m1.Run(c.Context(), "PUT", "/1.0/instances/kept", api.InstancePut{Restore: "all"}))
		fixture.Must(t, m1.Do(c.Context(), "PUT", volume, map[string]string{"restore": "all"}, nil))
		c.requireData("kept", "first")
	})
}

func TestReplicaIsNotRepairedUnlessItCanBeKept(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c := newReplicaCluster(t)
		m1, m3 := c.Servers()[0], c.Servers()[2]
		damageMarkers(t, m3, "round-*/marker")
		full := func() {
			held := &fixture.HeldPoint{Point: replication.PointKept, Caught: make(chan struct{}), Release: make(chan error, 1)}
			held.Release <- api.Errorf(api.DiskFull, "No space left")
			c.Hold.Store(held)
		}
		held := &fixture.HeldPoint{Point: replication.PointKept, Caught: make(chan struct{}), Release: make(chan error)}
		c.Hold.Store(held)
		go func() {
			<-held.Caught
			full() // for the scheduled verification that follows
			held.Release <- api.Errorf(api.DiskFull, "No space left")
		}()
		requireDiffers(t, c.post(m1, api.ReplicaVerify), "not repaired", "No space left", "check the disks of m2 and m3")
		requireVersion := func() error {
			files, _ := filepath.Glob(filepath.Join(m3.Dir(), "storage-pools/local/snapshots/round-*/marker"))
			if len(files) != 1 || len(m3.View().DivergedCopies()) > 0 {
				return fmt.Errorf("m3 has %v and %v", files, m3.View().DivergedCopies())
			}
			text, err := os.ReadFile(files[0])
			return errors.Join(err, fixture.CheckEqual(string(text), "Xirst"))
		}
		c.Advance(time.Minute)
		c.Settles(time.Minute, "the holder has its version, and no partial copy", requireVersion)
		if r := c.replica(); r.State == api.ReplicaDamaged { // it would have no failover
			t.Errorf("the replica is %+v", r)
		}

		c.configure(state.ReplicationTarget, "m1")
		c.requireRoles("m2", "m1")
		c.Settles(time.Minute, "the former holder has its version", requireVersion)
	})
}

func TestCopyOfAReplicaIsRepeatedAfterACrash(t *testing.T) {
	for _, point := range []string{replication.PointKept, replication.PointDamaged} {
		t.Run(point, func(t *testing.T) {
			fixture.Virtual(t, func(t *testing.T) {
				c := newReplicaCluster(t)
				m1, m3 := c.Servers()[0], c.Servers()[2]
				damageMarkers(t, m3, "round-*/marker")
				c.crashAt(point, func() { _ = c.post(m1, api.ReplicaVerify) }).MustStart()
				c.Eventually("the replica is repaired", func() error { return c.post(m1, api.ReplicaVerify) })
				c.requireKept(api.DivergedByRepair)
				fixture.Must(t, m1.Run(c.Context(), "DELETE", "/1.0/diverged-copies/"+c.diverged()[0].ID, nil))
				c.requireNothingLeft()
			})
		})
	}
}
