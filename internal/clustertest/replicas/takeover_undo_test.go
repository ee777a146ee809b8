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

// An undoCluster is a replicaCluster whose owner m2 has crashed with an unreplicated write and snapshot, and whose holder cannot start c1.
type undoCluster struct {
	replicaCluster
	m1, m2, m3 *clustertest.Server
	before     *state.Instance
	snapshots  []*state.Snapshot
}

func newUndoCluster(t *testing.T) undoCluster {
	c := undoCluster{replicaCluster: newReplicaCluster(t)}
	c.m1, c.m2, c.m3 = c.Servers()[0], c.Servers()[1], c.Servers()[2]
	c.write("unreplicated")
	expiry := time.Now().Add(1000 * time.Hour)
	post := api.InstanceSnapshotsPost{Name: "late", ExpiresAt: &expiry}
	fixture.Must(t, c.m2.Run(c.Context(), "POST", "/1.0/instances/c1/snapshots", post))
	c.before = fixture.InstanceRow(c.m2, "c1")
	c.snapshots = c.m2.View().Snapshots(c.before.ID)
	failOn(c.m3, "start", errors.New("no such cgroup"))
	c.crash(c.m2)
	return c
}

func (c undoCluster) failTakeover(reason string) {
	c.T.Helper()
	if err := c.post(c.m1, api.ReplicaTakeOver); !errors.Is(err, api.Unavailable) || !strings.Contains(err.Error(), reason) {
		c.T.Fatalf("the takeover: %v", err)
	}
}

func (c undoCluster) requireUndone() {
	c.T.Helper()
	c.requireRoles("m2", "m3")
	c.requireData("c1", "unreplicated")
	if now := fixture.InstanceRow(c.m2, "c1"); now.Root() != c.before.Root() || !reflect.DeepEqual(now.Devices, c.before.Devices) {
		c.T.Errorf("the instance is %+v, and was %+v", now, c.before)
	}
	if now := c.m2.View().Snapshots(c.before.ID); !reflect.DeepEqual(now, c.snapshots) {
		c.T.Errorf("the snapshots are %+v, and were %+v", now, c.snapshots)
	}
	if r := c.replica(); !r.Promotion.Undone || len(c.diverged()) > 0 {
		c.T.Errorf("the promotion is %+v, with the diverged copies %+v", r.Promotion, c.diverged())
	}
}

func (c undoCluster) requireKept() {
	c.T.Helper()
	c.m2.MustStart()
	c.Eventually("the copy is set aside", func() error {
		if d := c.diverged(); len(d) != 1 || !d[0].Available {
			return fmt.Errorf("the diverged copies are %+v", d)
		}
		return nil
	})
	if r := c.replica(); r.Owner != "m3" || r.Promotion.Undone {
		c.T.Errorf("the replica is %+v", r)
	}
}

//test:long
func TestTakeoverThatCannotStart(t *testing.T) {
	for name, run := range map[string]func(c undoCluster){
		"is undone, and keeps later settings": func(c undoCluster) {
			c.failTakeover("no such cgroup")
			c.configure("user.note", "kept", state.ReplicationFailover, "auto")
			if err := c.m3.Do(c.Context(), "GET", "/1.0/instances/c1/metadata", nil, nil); !errors.Is(err, api.Conflict) {
				c.T.Errorf("access to files that an undo would discard: %v", err)
			}
			c.Eventually("the autostart has given up", func() error {
				return map[bool]error{true: errors.New("it has not")}[fixture.InstanceRow(c.m3, "c1").Failure == ""]
			})
			if err := c.m3.Run(c.Context(), "POST", "/1.0/instances/c1", api.InstancePost{Name: "c2"}); !errors.Is(err, api.Conflict) {
				c.T.Errorf("a rename, which would end the takeover: %v", err)
			}
			if failure := c.replica().Failure; !strings.Contains(failure, "no such cgroup") {
				c.T.Errorf("the replica shows the failure %q", failure)
			}
			c.m2.MustStart()
			c.requireUndone()
			if fixture.InstanceRow(c.m2, "c1").Config["user.note"] != "kept" {
				c.T.Error("a setting is lost")
			}
			c.awaitFailover(api.FailoverUnprotected, "no such cgroup")
			c.m3.Containers.FailOn(nil)
			c.mustSync()
			c.awaitFailover(api.FailoverProtected, "")
			c.configure(state.ReplicationFailover, "")

			c.crash(c.m2) // the replica is complete again
			fixture.Must(c.T, c.post(c.m1, api.ReplicaTakeOver))
			c.requireData("c1", "unreplicated")
			fixture.Must(c.T, c.m1.Run(c.Context(), "PUT", "/1.0/instances/c1", api.InstancePut{Restore: "late"}))
			c.requireKept()
			fixture.Must(c.T, c.m1.Run(c.Context(), "DELETE", "/1.0/diverged-copies/"+c.diverged()[0].ID, nil))
			c.requireNothingLeft()
		},
		"is undone without touching unknown data in its way": func(c undoCluster) {
			foreign := filepath.Join(c.m3.Dir(), "storage-pools/local/custom/default_data")
			fixture.Must(c.T, os.MkdirAll(foreign, 0o700))
			c.failTakeover("default_data")
			c.m2.MustStart()
			c.requireUndone()
			fixture.Must(c.T, os.Remove(foreign))
			c.requireNothingLeft()
		},
		"is undone while the new owner is down, which later cleans up across a crash": func(c undoCluster) {
			c.crashAt(replication.PointRenamed, func() { _ = c.post(c.m1, api.ReplicaTakeOver) })
			c.m2.MustStart()
			c.Eventually("the former owner runs it", func() error {
				return map[bool]error{true: errors.New("it does not")}[len(c.m2.Containers.Running()) == 0]
			})
			c.crashAt(replication.PointDeactivated, c.m3.MustStart).MustStart()
			c.requireUndone()
			c.requireNothingLeft()
		},
		"is undone with the snapshot before its start": func(c undoCluster) {
			patch := map[string]any{"config": api.ConfigMap{"snapshots.schedule": "@startup"}}
			fixture.Must(c.T, c.m1.Do(c.Context(), "PATCH", "/1.0/profiles/default", patch, nil))
			c.failTakeover("no such cgroup")
			body := map[string]any{"config": api.ConfigMap{"snapshots.schedule": ""}}
			fixture.Must(c.T, c.m1.Do(c.Context(), "PATCH", "/1.0/profiles/default", body, nil))
			if len(c.m3.View().Snapshots(c.before.ID)) < 2 {
				c.T.Fatal("the start has taken no snapshot")
			}
			c.m2.MustStart()
			c.requireUndone()
			c.requireNothingLeft()
		},
		"is kept after a stop": func(c undoCluster) {
			c.failTakeover("no such cgroup")
			fixture.Must(c.T, c.m1.Run(c.Context(), "PUT", "/1.0/instances/c1/state", api.InstanceStatePut{Action: "stop"}))
			c.requireKept()
		},
		"is kept after a successful start": func(c undoCluster) {
			c.failTakeover("no such cgroup")
			c.m3.Containers.FailOn(nil)
			fixture.Must(c.T, c.m1.Run(c.Context(), "PUT", "/1.0/instances/c1/state", api.InstanceStatePut{Action: "start"}))
			c.requireKept()
		},
		"is kept if the container may have run": func(c undoCluster) {
			c.m3.Containers.FailOn(nil)
			c.crashAt(instances.PointStarted, func() { _ = c.post(c.m1, api.ReplicaTakeOver) })
			c.requireKept()
		},
		"is kept if the former owner has lost a volume": func(c undoCluster) {
			c.failTakeover("no such cgroup")
			fixture.Must(c.T, os.RemoveAll(filepath.Join(c.m2.Dir(), "storage-pools/local/containers", c.before.Root())))
			c.requireKept()
		},
		"can be deleted before its volumes exist": func(c undoCluster) {
			fixture.Must(c.T, os.MkdirAll(filepath.Join(c.m3.Dir(), "storage-pools/local/custom/default_data"), 0o700))
			c.failTakeover("default_data")
			fixture.Must(c.T, c.m1.Run(c.Context(), "PUT", "/1.0/instances/c1/state", api.InstanceStatePut{Action: "stop", Force: true}))
			fixture.Must(c.T, c.m1.Run(c.Context(), "DELETE", "/1.0/instances/c1", nil))
			c.m2.MustStart()
			c.Eventually("the recovery", func() error {
				return c.m1.Run(c.Context(), "POST", "/1.0/diverged-copies/"+c.diverged()[0].ID, api.DivergedCopyPost{Name: "c1"})
			})
			c.requireData("c1", "unreplicated")
		},
	} {
		t.Run(name, func(t *testing.T) { fixture.Virtual(t, func(t *testing.T) { run(newUndoCluster(t)) }) })
	}
}
