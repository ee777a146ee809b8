package replicas_test

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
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
	files, err := filepath.Glob(filepath.Join(s.Dir(), "storage-pools/local/snapshots", pattern))
	if fixture.Must(t, err); len(files) == 0 {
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

func (b replicaCluster) awaitDifferenceWarning(text string) {
	b.T.Helper()
	b.Eventually("the warning says "+text, func() error {
		open := b.Leader().View().OpenWarnings(state.WarnReplicaDiffers)
		if text == "" && len(open) == 0 || text != "" && len(open) == 1 && strings.Contains(open[0].Message, text) {
			return nil
		}
		return fmt.Errorf("the warnings are %+v", open)
	})
}

func (b replicaCluster) awaitRepair() {
	b.T.Helper()
	b.awaitDifferenceWarning("has other content")
	b.Eventually("the replica is repaired", func() error {
		if r := b.replica(); r.VerifiedAt.IsZero() || r.State != api.ReplicaCurrent {
			return fmt.Errorf("it is %+v", r)
		}
		return nil
	})
}

func TestMoveKeepsItsSourceIfTheCopyDiffers(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		b := replicaCluster{fixture.NewMoveCluster(t)}
		m2, m3 := b.Servers()[1], b.Servers()[2]
		b.write("only copy")
		held, done := b.MoveUntil(moves.PointPrecopied, m2, "m3")
		damageMarkers(t, m3, "round-*/marker")
		held.Release <- nil
		requireDiffers(t, <-done, `The copy of data differs from its source: "/marker" has other content`, "the source is intact")
		b.RequireSettled("the copy is deleted")
		b.RequireRunsOn("m2")
		b.requireData("c1", "only copy")

		fixture.Must(t, b.Move(m2, "m3", api.InstancePost{}))
		b.requireData("c1", "only copy")
	})
}

func TestSwitchoverToADamagedReplicaFailsUntilThatIsRepaired(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		b := newReplicaCluster(t)
		m1, m3 := b.Servers()[0], b.Servers()[2]
		fixture.Must(t, m1.Run(b.Context(), "POST", "/1.0/instances/c1/snapshots", api.InstanceSnapshotsPost{Name: "marked"}))
		b.mustSync()
		damageMarkers(t, m3, "*/rootfs/marker")
		requireDiffers(t, b.post(m1, api.ReplicaSwitchOver), `c1/marked differs from its source: "/rootfs/marker"`, "incus replica verify c1")
		b.requireData("c1", "first")

		b.awaitRepair()
		b.requireRoles("m2", "m3")
		b.crash(b.Servers()[1])
		fixture.Must(t, b.post(m1, api.ReplicaTakeOver))
		b.requireData("c1", "first")
		fixture.Must(t, m1.Run(b.Context(), "PUT", "/1.0/instances/c1/state", api.InstanceStatePut{Action: "stop"}))
		fixture.Must(t, m1.Run(b.Context(), "PUT", "/1.0/instances/c1", api.InstancePut{Restore: "marked"}))
		b.requireData("c1", "first")
		b.Servers()[1].MustStart()
	})
}

func TestVerifyRepairsEveryVolumeOfAReplica(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		b := newReplicaCluster(t)
		m1, m3 := b.Servers()[0], b.Servers()[2]
		if r := b.replica(); !r.VerifiedAt.IsZero() {
			t.Fatalf("a new replica: %+v", r)
		}
		damageMarkers(t, m3, "round-*/rootfs/marker")
		damageMarkers(t, m3, "round-*/marker")
		fixture.Must(t, b.post(m1, api.ReplicaVerify))
		if r := b.replica(); r.State != api.ReplicaCurrent || r.VerifiedAt.IsZero() || !strings.Contains(r.Difference, `"/rootfs/marker" has other content. The copy of data`) {
			t.Fatalf("after the repair: %+v", r)
		}
		b.awaitDifferenceWarning("check the disks of m3")
		fixture.Must(t, b.post(m1, api.ReplicaVerify))
		b.awaitDifferenceWarning("")

		snapshot := filepath.Join(m3.Dir(), "storage-pools/local/snapshots", m1.View().Snapshots(fixture.InstanceRow(m1, "c1").ID)[0].ID)
		fixture.Must(t, os.RemoveAll(snapshot))
		fixture.Must(t, b.post(m1, api.ReplicaVerify))
		if _, err := os.Stat(snapshot); err != nil || b.replica().Difference != "The copy of c1/before is missing" {
			t.Fatalf("after the loss of a snapshot: %v, %+v", err, b.replica())
		}

		fixture.Must(t, b.post(m1, api.ReplicaSwitchOver))
		b.requireData("c1", "first")
		b.requireNothingLeft()
	})
}

func TestRepairResumesAfterACrashOfTheOwner(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		b := newReplicaCluster(t)
		m1, m3 := b.Servers()[0], b.Servers()[2]
		damageMarkers(t, m3, "round-*/marker")
		owner := b.crashAt(replication.PointDamaged, func() { _ = b.post(m1, api.ReplicaVerify) })
		if r := b.replica(); r.State != api.ReplicaDamaged {
			t.Fatalf("before the repair: %+v", r)
		}
		b.awaitDifferenceWarning(`"/marker" has other content`)
		owner.MustStart()
		b.awaitRepair()
		b.requireRoles("m2", "m3")
	})
}

func TestReplicaIsVerifiedOnSchedule(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		b := newReplicaCluster(t)
		damageMarkers(t, b.Servers()[2], "round-*/marker")
		for _, s := range b.Servers() {
			s.Kill()
		}
		time.Sleep(25 * time.Hour) // virtual
		for _, s := range b.Servers() {
			s.MustStart()
		}
		b.awaitRepair()
	})
}
