//go:build !race

// This matrix takes minutes under the race detector; readiness_test.go has a case that runs with it.

package replicas_test

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"reflect"
	"strings"
	"testing"
	"time"

	"incusd/api"
	"incusd/internal/clustertest"
	"incusd/internal/clustertest/fixture"
	"incusd/internal/state"
	"incusd/internal/workload/instances"
	"incusd/internal/workload/replication"
)

// An undoBed is a replicaBed whose owner m2 has crashed with an unreplicated write and snapshot, and whose holder cannot start c1.
type undoBed struct {
	replicaCluster
	m1, m2, m3 *clustertest.Server
	before     *state.Instance
	snapshots  []*state.Snapshot
}

func newUndoBed(t *testing.T) undoBed {
	b := undoBed{replicaCluster: newReplicaCluster(t)}
	b.m1, b.m2, b.m3 = b.Servers()[0], b.Servers()[1], b.Servers()[2]
	b.write("unreplicated")
	expiry := time.Now().Add(1000 * time.Hour)
	fixture.Must(t, b.m2.Run(b.Context(), "POST", "/1.0/instances/c1/snapshots", api.InstanceSnapshotsPost{Name: "late", ExpiresAt: &expiry}))
	b.before = fixture.InstanceRow(b.m2, "c1")
	b.snapshots = b.m2.View().Snapshots(b.before.ID)
	failOn(b.m3, "start", errors.New("no such cgroup"))
	b.crash(b.m2)
	return b
}

func (b undoBed) failTakeover(reason string) {
	b.T.Helper()
	if err := b.post(b.m1, api.ReplicaTakeOver); !errors.Is(err, api.Unavailable) || !strings.Contains(err.Error(), reason) {
		b.T.Fatalf("the takeover: %v", err)
	}
}

func (b undoBed) requireUndone() {
	b.T.Helper()
	b.requireRoles("m2", "m3")
	b.requireData("c1", "unreplicated")
	if now := fixture.InstanceRow(b.m2, "c1"); now.Root() != b.before.Root() || !reflect.DeepEqual(now.Devices, b.before.Devices) {
		b.T.Errorf("the instance is %+v, and was %+v", now, b.before)
	}
	if now := b.m2.View().Snapshots(b.before.ID); !reflect.DeepEqual(now, b.snapshots) {
		b.T.Errorf("the snapshots are %+v, and were %+v", now, b.snapshots)
	}
	if r := b.replica(); !r.Promotion.Undone || len(b.diverged()) > 0 {
		b.T.Errorf("the promotion is %+v, with the diverged copies %+v", r.Promotion, b.diverged())
	}
}

func (b undoBed) requireKept() {
	b.T.Helper()
	b.m2.MustStart()
	b.Eventually("the copy is set aside", func() error {
		if d := b.diverged(); len(d) != 1 || !d[0].Available {
			return fmt.Errorf("the diverged copies are %+v", d)
		}
		return nil
	})
	if r := b.replica(); r.Owner != "m3" || r.Promotion.Undone {
		b.T.Errorf("the replica is %+v", r)
	}
}

func TestTakeoverThatCannotStart(t *testing.T) {
	for name, run := range map[string]func(b undoBed){
		"is undone, and keeps later settings": func(b undoBed) {
			b.failTakeover("no such cgroup")
			b.configure("user.note", "kept", state.ReplicationFailover, "auto")
			if err := b.m3.Do(b.Context(), "GET", "/1.0/instances/c1/metadata", nil, nil); !errors.Is(err, api.Conflict) {
				b.T.Errorf("access to files that an undo would discard: %v", err)
			}
			b.m2.MustStart()
			b.requireUndone()
			if fixture.InstanceRow(b.m2, "c1").Config["user.note"] != "kept" {
				b.T.Error("a setting is lost")
			}
			b.awaitFailover(api.FailoverUnprotected, "no such cgroup")
			b.m3.Containers.FailOn(nil)
			b.mustSync()
			b.awaitFailover(api.FailoverProtected, "")
			b.configure(state.ReplicationFailover, "")

			b.crash(b.m2) // the replica is whole again
			fixture.Must(b.T, b.post(b.m1, api.ReplicaTakeOver))
			b.requireData("c1", "unreplicated")
			fixture.Must(b.T, b.m1.Run(b.Context(), "PUT", "/1.0/instances/c1", api.InstancePut{Restore: "late"}))
			b.requireKept()
			fixture.Must(b.T, b.m1.Run(b.Context(), "DELETE", "/1.0/diverged-copies/"+b.diverged()[0].ID, nil))
			b.requireNothingLeft()
		},
		"is undone without touching unknown data in its way": func(b undoBed) {
			foreign := filepath.Join(b.m3.Dir(), "storage-pools/local/custom/default_data")
			fixture.Must(b.T, os.MkdirAll(foreign, 0o700))
			b.failTakeover("default_data")
			b.m2.MustStart()
			b.requireUndone()
			fixture.Must(b.T, os.Remove(foreign))
			b.requireNothingLeft()
		},
		"is undone while the new owner is down, which later cleans up across a crash": func(b undoBed) {
			b.crashAt(replication.PointRenamed, func() { _ = b.post(b.m1, api.ReplicaTakeOver) })
			b.m2.MustStart()
			b.Eventually("the former owner runs it", func() error {
				return map[bool]error{true: errors.New("it does not")}[len(b.m2.Containers.Running()) == 0]
			})
			b.crashAt(replication.PointDeactivated, b.m3.MustStart).MustStart()
			b.requireUndone()
			b.requireNothingLeft()
		},
		"is undone with the snapshot before its start": func(b undoBed) {
			fixture.Must(b.T, b.m1.Do(b.Context(), "PATCH", "/1.0/profiles/default", map[string]any{"config": api.ConfigMap{"snapshots.schedule": "@startup"}}, nil))
			b.failTakeover("no such cgroup")
			fixture.Must(b.T, b.m1.Do(b.Context(), "PATCH", "/1.0/profiles/default", map[string]any{"config": api.ConfigMap{"snapshots.schedule": ""}}, nil))
			if len(b.m3.View().Snapshots(b.before.ID)) < 2 {
				b.T.Fatal("the start has taken no snapshot")
			}
			b.m2.MustStart()
			b.requireUndone()
			b.requireNothingLeft()
		},
		"is kept after a stop": func(b undoBed) {
			b.failTakeover("no such cgroup")
			fixture.Must(b.T, b.m1.Run(b.Context(), "PUT", "/1.0/instances/c1/state", api.InstanceStatePut{Action: "stop"}))
			b.requireKept()
		},
		"is kept after a successful start": func(b undoBed) {
			b.failTakeover("no such cgroup")
			b.m3.Containers.FailOn(nil)
			fixture.Must(b.T, b.m1.Run(b.Context(), "PUT", "/1.0/instances/c1/state", api.InstanceStatePut{Action: "start"}))
			b.requireKept()
		},
		"is kept if the container may have run": func(b undoBed) {
			b.m3.Containers.FailOn(nil)
			b.crashAt(instances.PointStarted, func() { _ = b.post(b.m1, api.ReplicaTakeOver) })
			b.requireKept()
		},
		"is kept if the former owner has lost a volume": func(b undoBed) {
			b.failTakeover("no such cgroup")
			fixture.Must(b.T, os.RemoveAll(filepath.Join(b.m2.Dir(), "storage-pools/local/containers", b.before.Root())))
			b.requireKept()
		},
		"can be deleted before its volumes exist": func(b undoBed) {
			fixture.Must(b.T, os.MkdirAll(filepath.Join(b.m3.Dir(), "storage-pools/local/custom/default_data"), 0o700))
			b.failTakeover("default_data")
			fixture.Must(b.T, b.m1.Run(b.Context(), "PUT", "/1.0/instances/c1/state", api.InstanceStatePut{Action: "stop", Force: true}))
			fixture.Must(b.T, b.m1.Run(b.Context(), "DELETE", "/1.0/instances/c1", nil))
			b.m2.MustStart()
			b.Eventually("the recovery", func() error {
				return b.m1.Run(b.Context(), "POST", "/1.0/diverged-copies/"+b.diverged()[0].ID, api.DivergedCopyPost{Name: "c1"})
			})
			b.requireData("c1", "unreplicated")
		},
	} {
		t.Run(name, func(t *testing.T) { fixture.Virtual(t, func(t *testing.T) { run(newUndoBed(t)) }) })
	}
}
