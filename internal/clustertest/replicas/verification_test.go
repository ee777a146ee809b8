package replicas_test

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"incusd/api"
	"incusd/internal/clustertest"
	"incusd/internal/clustertest/fixture"
	"incusd/internal/state"
	"incusd/internal/workload/moves"
	"incusd/internal/workload/replication"
)

// damageMarkers changes the first byte of the marker files in a member's checkpoints and snapshots, and keeps their times.
func damageMarkers(t *testing.T, s *clustertest.Server, pattern string) {
	t.Helper()
	synctest.Wait() // the member may still be renaming or deleting checkpoints
	files, err := filepath.Glob(filepath.Join(s.Dir(), "storage-pools/local/snapshots", pattern))
	fixture.Must(t, err)
	if len(files) == 0 {
		t.Fatalf("%s has no %s", s.Host, pattern)
	}
	for _, path := range files {
		info, err := os.Stat(path)
		fixture.Must(t, err)
		file, err := os.OpenFile(path, os.O_WRONLY, 0)
		fixture.Must(t, err)
		_, err = file.WriteString("X")
		fixture.Must(t, errors.Join(err, file.Close(), os.Chtimes(path, info.ModTime(), info.ModTime())))
	}
}

func requireDiffers(t *testing.T, err error, texts ...string) {
	t.Helper()
	for _, text := range texts {
		if !errors.Is(err, api.CopyDiffers) || !strings.Contains(err.Error()+api.AsError(err).Hint, text) {
			t.Fatalf("%v, want copy_differs with %q", err, text)
		}
	}
}

func (c replicaCluster) awaitDifferenceWarning(text string) {
	c.T.Helper()
	c.Eventually("the warning says "+text, func() error {
		open := c.Leader().View().OpenWarnings(state.WarnReplicaDiffers)
		if text == "" && len(open) == 0 || text != "" && len(open) == 1 && strings.Contains(open[0].Message, text) {
			return nil
		}
		return fmt.Errorf("the warnings are %+v", open)
	})
}

func (c replicaCluster) awaitRepair() {
	c.T.Helper()
	c.awaitDifferenceWarning("has other content")
	c.Eventually("the replica is repaired", func() error {
		if r := c.replica(); r.VerifiedAt.IsZero() || r.State != api.ReplicaCurrent {
			return fmt.Errorf("it is %+v", r)
		}
		return nil
	})
}

func TestMoveKeepsItsSourceIfTheCopyDiffers(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c := replicaCluster{fixture.NewMoveCluster(t)}
		m2, m3 := c.Servers()[1], c.Servers()[2]
		c.write("only copy")
		held, done := c.MoveUntil(moves.PointPrecopied, m2, "m3")
		damageMarkers(t, m3, "round-*/marker")
		held.Release <- nil
		requireDiffers(t, <-done, `The copy of data differs from its source: "/marker" has other content`, "the source is intact")
		c.RequireSettled("the copy is deleted")
		c.RequireRunsOn("m2")
		c.requireData("c1", "only copy")

		fixture.Must(t, c.Move(m2, "m3", api.InstancePost{}))
		c.requireData("c1", "only copy")
	})
}

func TestSwitchoverToADamagedReplicaFailsUntilThatIsRepaired(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c := newReplicaCluster(t)
		m1, m3 := c.Servers()[0], c.Servers()[2]
		fixture.Must(t, m1.Run(c.Context(), "POST", "/1.0/instances/c1/snapshots", api.InstanceSnapshotsPost{Name: "marked"}))
		c.mustSync()
		damageMarkers(t, m3, "*/rootfs/marker")
		requireDiffers(t, c.post(m1, api.ReplicaSwitchOver),
			`c1/marked differs from its source: "/rootfs/marker"`, "incus replica verify c1")
		c.requireData("c1", "first")

		c.awaitRepair()
		c.requireRoles("m2", "m3")
		c.crash(c.Servers()[1])
		fixture.Must(t, c.post(m1, api.ReplicaTakeOver))
		c.requireData("c1", "first")
		fixture.Must(t, m1.Run(c.Context(), "PUT", "/1.0/instances/c1/state", api.InstanceStatePut{Action: "stop"}))
		fixture.Must(t, m1.Run(c.Context(), "PUT", "/1.0/instances/c1", api.InstancePut{Restore: "marked"}))
		c.requireData("c1", "first")
		c.Servers()[1].MustStart()
	})
}

func TestVerifyRepairsEveryVolumeOfAReplica(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c := newReplicaCluster(t)
		m1, m3 := c.Servers()[0], c.Servers()[2]
		if r := c.replica(); !r.VerifiedAt.IsZero() {
			t.Fatalf("a new replica: %+v", r)
		}
		damageMarkers(t, m3, "round-*/rootfs/marker")
		damageMarkers(t, m3, "round-*/marker")
		fixture.Must(t, c.post(m1, api.ReplicaVerify))
		if r := c.replica(); r.State != api.ReplicaCurrent || r.VerifiedAt.IsZero() ||
			!strings.Contains(r.Difference, `"/rootfs/marker" has other content. The copy of data`) {
			t.Fatalf("after the repair: %+v", r)
		}
		c.awaitDifferenceWarning("check the disks of m2 and m3")
		fixture.Must(t, c.post(m1, api.ReplicaVerify))
		c.awaitDifferenceWarning("")

		snapshot := filepath.Join(m3.Dir(), "storage-pools/local/snapshots", m1.View().Snapshots(fixture.InstanceRow(m1, "c1").ID)[0].ID)
		fixture.Must(t, os.RemoveAll(snapshot))
		fixture.Must(t, c.post(m1, api.ReplicaVerify))
		if _, err := os.Stat(snapshot); err != nil || c.replica().Difference != "The copy of c1/before is missing" {
			t.Fatalf("after the loss of a snapshot: %v, %+v", err, c.replica())
		}

		c.awaitDifferenceWarning("check the disks of m3.")
		c.requireKept(api.DivergedByRepair) // only the first repair had anything to keep
		fixture.Must(t, m1.Run(c.Context(), "DELETE", "/1.0/diverged-copies/"+c.diverged()[0].ID, nil))

		fixture.Must(t, c.post(m1, api.ReplicaSwitchOver))
		c.requireData("c1", "first")
		c.requireNothingLeft()
	})
}

func TestRepairResumesAfterACrashOfTheOwner(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c := newReplicaCluster(t)
		m1, m3 := c.Servers()[0], c.Servers()[2]
		damageMarkers(t, m3, "round-*/marker")
		owner := c.crashAt(replication.PointDamaged, func() { _ = c.post(m1, api.ReplicaVerify) })
		if r := c.replica(); r.State != api.ReplicaDamaged {
			t.Fatalf("before the repair: %+v", r)
		}
		c.awaitDifferenceWarning(`"/marker" has other content`)
		owner.MustStart()
		c.awaitRepair()
		c.requireRoles("m2", "m3")
	})
}

//test:quick
func TestReplicaIsVerifiedOnSchedule(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c := newReplicaCluster(t)
		damageMarkers(t, c.Servers()[2], "round-*/marker")
		for _, s := range c.Servers() {
			s.Kill()
		}
		c.Advance(25 * time.Hour) // a verification becomes due
		for _, s := range c.Servers() {
			s.MustStart()
		}
		c.awaitRepair()
	})
}
