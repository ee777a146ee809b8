package replicas_test

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"incusd/api"
	"incusd/internal/clustertest"
	"incusd/internal/clustertest/fixture"
	"incusd/internal/state"
	"incusd/internal/workload/replication"
)

// These tests cover the cases in which the replica is the last copy of a volume.

// attachLogs gives c1 the replicated volume "logs" in the pool "fast".
func (b replicaCluster) attachLogs() {
	b.T.Helper()
	owner := b.Owner()
	fixture.Must(b.T, owner.Do(b.Context(), "POST", "/1.0/storage-pools/fast/volumes/custom", api.StorageVolumesPost{Name: "logs"}, nil))
	b.setLogsDevice("c1", api.ConfigMap{"type": "disk", "pool": "fast", "source": "logs", "path": "/var/log"})
	fixture.Must(b.T, os.WriteFile(filepath.Join(owner.Dir(), "storage-pools/fast/custom/default_logs/marker"), []byte("logs"), 0o600))
	b.mustSync()
}

func (b replicaCluster) setLogsDevice(instance string, device api.ConfigMap) {
	b.T.Helper()
	fixture.Must(b.T, b.Leader().Do(b.Context(), "PATCH", "/1.0/instances/"+instance, map[string]any{"devices": map[string]api.ConfigMap{"logs": device}}, nil))
}

// requireLogs requires that a member has the marker of "logs" in a directory of the pool, once the cleanups have had time.
func (b replicaCluster) requireLogs(s *clustertest.Server, dir string) {
	b.T.Helper()
	time.Sleep(time.Minute)
	if found, _ := filepath.Glob(filepath.Join(s.Dir(), "storage-pools/fast", dir, "marker")); len(found) != 1 {
		b.T.Fatalf("%s has the volume in %q, want %s", s.Host, found, dir)
	}
}

// failPool restarts a member without one of its pools.
func (b replicaCluster) failPool(s *clustertest.Server, pool string) {
	b.crash(s)
	losePool(b.T, s, pool)
	s.MustStart()
	b.awaitUnavailable(s, pool)
}

func losePool(t *testing.T, s *clustertest.Server, pool string) {
	fixture.Must(t, os.RemoveAll(filepath.Join(s.Dir(), "storage-pools", pool)))
}

func TestReplacementWithoutOneOfThePoolsPromotesTheWholeReplica(t *testing.T) {
	for _, lost := range []string{"local", "fast"} {
		t.Run(lost, func(t *testing.T) {
			fixture.Virtual(t, func(t *testing.T) {
				b := newReplicaCluster(t)
				m1, m2, m3 := b.Servers()[0], b.Servers()[1], b.Servers()[2]
				b.attachLogs()
				b.crash(m2)
				losePool(t, m2, lost)
				fixture.Must(t, os.RemoveAll(filepath.Join(m2.Dir(), "database")))
				m2.MustStart()
				put := api.ClusterPut{Cluster: api.Cluster{Enabled: true}, ServerAddress: m2.Address(), ClusterToken: fixture.ReplacementToken(m1, "m2"), DiscardMissing: true}
				fixture.Must(t, m2.Run(b.Context(), "PUT", "/1.0/cluster", put))
				b.requireLogs(m3, "custom/default_logs")
				b.requireData("c1", "first")
				if len(m3.Containers.Running()) != 1 || fixture.InstanceRow(m3, "c1").Devices["logs"] == nil {
					t.Errorf("m3 runs %v with %v", m3.Containers.Running(), fixture.InstanceRow(m3, "c1").Devices)
				}
			})
		})
	}
}

func TestReplacementAsksBeforeItDropsADivergedCopy(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		b := newReplicaCluster(t)
		m1, m2 := b.Servers()[0], b.Servers()[1]
		b.crash(m2)
		fixture.Must(t, b.post(m1, api.ReplicaTakeOver))
		fresh := b.AddServer(clustertest.WithRealPools)
		put := api.ClusterPut{Cluster: api.Cluster{Enabled: true}, ServerAddress: fresh.Address(), ClusterToken: fixture.ReplacementToken(m1, "m2")}
		if err := fresh.Run(b.Context(), "PUT", "/1.0/cluster", put); !errors.Is(err, api.InUse) || !strings.Contains(err.Error(), "diverged copy of instance c1") {
			t.Errorf("the join ended with %v", err)
		}
	})
}

func TestGracefulRemovalKeepsAFormerReplica(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		b := newReplicaCluster(t)
		m2, m3 := b.Servers()[1], b.Servers()[2]
		b.attachLogs()
		fixture.Must(t, m2.Run(b.Context(), "PUT", "/1.0/instances/c1/state", api.InstanceStatePut{Action: "stop"}))
		fixture.Must(t, m2.Run(b.Context(), "DELETE", "/1.0/instances/c1/record", nil))
		fixture.Must(t, m2.Do(b.Context(), "DELETE", "/1.0/cluster/members/m3", nil, nil))
		b.requireLogs(m3, "snapshots/round-*")
	})
}

func TestTakeoverCancelsTheRemovalOfTheHolder(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		b := newReplicaCluster(t)
		m1, m2, m3 := b.Servers()[0], b.Servers()[1], b.Servers()[2]
		b.AddServer(clustertest.WithRealPools).MustJoin(m1)
		b.configure(state.ReplicationTarget, "")
		held := &fixture.HeldPoint{Point: replication.PointReceived, Caught: make(chan struct{}), Release: make(chan error, 1)}
		b.Hold.Store(held)
		fixture.Must(t, m1.Propose(b.Context(), state.KindMemberRemove, state.MemberRemove{ID: mustMember(t, m1, "m3").ID}))
		<-held.Caught
		b.Eventually("the fourth member votes", func() error { return map[bool]error{true: errors.New("not yet")}[slices.Contains(m1.Voters(), "m3")] })
		b.crash(m2)
		held.Release <- errors.New("no space left")
		fixture.Must(t, b.post(m1, api.ReplicaTakeOver))
		time.Sleep(time.Minute)
		if b.requireData("c1", "first"); mustMember(t, m1, "m3").Removal != nil || len(m3.Containers.Running()) != 1 {
			t.Errorf("m3 runs %v, and has the row %+v", m3.Containers.Running(), mustMember(t, m1, "m3"))
		}
	})
}

func mustMember(t *testing.T, via *clustertest.Server, name string) *state.Member {
	t.Helper()
	m, ok := via.View().MemberByName(name)
	if !ok {
		t.Fatalf("%s is no member", name)
	}
	return m
}

func TestTakeoverKeepsTheReplicaOfAVolumeThatItLeavesBehind(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		b := newReplicaCluster(t)
		m1, m2, m3 := b.Servers()[0], b.Servers()[1], b.Servers()[2]
		b.attachLogs()
		b.setLogsDevice("c1", api.ConfigMap{"type": "none"})
		fixture.Must(t, m2.Run(b.Context(), "POST", "/1.0/instances?target=m2", fixture.EmptyInstance("other")))
		b.setLogsDevice("other", api.ConfigMap{"type": "disk", "pool": "fast", "source": "logs", "path": "/var/log"})
		b.crash(m2)
		fixture.Must(t, b.post(m1, api.ReplicaTakeOver))
		b.requireLogs(m3, "snapshots/round-*")
	})
}

func TestFailedPoolOfTheOwnerNeitherStopsTheRoundsNorCostsTheReplica(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		b := newReplicaCluster(t)
		m2, m3 := b.Servers()[1], b.Servers()[2]
		b.attachLogs()
		b.failPool(m2, "fast")
		if err := b.post(m2, api.ReplicaSync); !errors.Is(err, api.Unavailable) || !strings.Contains(err.Error(), `"fast"`) {
			t.Errorf("a round while the volume is attached: %v", err)
		}
		b.setLogsDevice("c1", api.ConfigMap{"type": "none"})
		b.mustSync()
		b.requireLogs(m3, "snapshots/round-*")
		b.mustSync()
	})
}

func (b replicaCluster) awaitUnavailable(s *clustertest.Server, pool string) {
	b.T.Helper()
	b.Eventually("the pool is unavailable", func() error {
		view := b.Leader().View()
		row, _ := view.Pool(pool)
		if m, _ := view.MemberByName(s.Host); m.Offline || row.Members[m.ID].Status != state.EntityUnavailable {
			return fmt.Errorf("it is %+v", row.Members[m.ID])
		}
		return nil
	})
}

func TestDivergedCopyOnAFailedPoolCanBeDiscarded(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		b := newReplicaCluster(t)
		m1, m2 := b.Servers()[0], b.Servers()[1]
		b.crash(m2)
		losePool(t, m2, "local")
		fixture.Must(t, b.post(m1, api.ReplicaTakeOver))
		m2.MustStart()
		b.awaitUnavailable(m2, "local")
		url := "/1.0/diverged-copies/" + b.diverged()[0].ID
		if err := m1.Run(b.Context(), "POST", url, api.DivergedCopyPost{Name: "old"}); !errors.Is(err, api.Unavailable) || !strings.Contains(err.Error(), "storage pool") {
			t.Errorf("a recovery: %v", err)
		}
		if fixture.Must(t, m1.Run(b.Context(), "DELETE", url, nil)); len(b.diverged()) > 0 {
			t.Errorf("%+v is left", b.diverged())
		}
	})
}

func TestSnapshotRestoreKeepsTheReplication(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		b := newReplicaCluster(t)
		fixture.Must(t, b.Owner().Run(b.Context(), "PUT", "/1.0/instances/c1", api.InstancePut{Restore: "before"}))
		b.requireRoles("m2", "m3")
	})
}

func TestReplicaThatExceedsItsSizeIsPromoted(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c, d, create := fixture.NewClusterWithActionLog(t)
		create("c1", nil)
		b, m1, m3 := replicaCluster{&fixture.MoveCluster{Cluster: c, T: t}}, fixture.ServerNamed(c, "m1"), fixture.ServerNamed(c, "m3")
		b.configure(state.ReplicationInterval, "24h", state.ReplicationTarget, "m3")
		b.mustSync()
		b.crash(d.Server)
		refusals := []error{api.Errorf(api.ConfigInvalid, "it has too many bytes in it")}
		m3.Containers.FailOn(func(action, _ string) (err error) {
			if action == "activate" && len(refusals) > 0 {
				err, refusals = refusals[0], nil
			}
			return err
		})
		fixture.Must(t, b.post(m1, api.ReplicaTakeOver))
	})
}

func TestHolderWithAFailedPoolDoesNotTakeOver(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		b := newReplicaCluster(t)
		m1, m2, m3 := b.Servers()[0], b.Servers()[1], b.Servers()[2]
		b.failPool(m3, "local")
		b.crash(m2)
		if err := b.post(m1, api.ReplicaTakeOver); !errors.Is(err, api.Unavailable) || b.replica().Owner != "m2" {
			t.Errorf("the takeover has ended with %v and %+v", err, b.replica())
		}
	})
}

func TestFormerHolderKeepsAVolumeWhosePoolHasFailedOnTheOwner(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		b := newReplicaCluster(t)
		m2, m3 := b.Servers()[1], b.Servers()[2]
		b.attachLogs()
		b.failPool(m2, "fast")
		b.configure(state.ReplicationTarget, "m1")
		b.Eventually("there is a next holder", func() error { return map[bool]error{false: errors.New("not yet")}[b.replica().NextHolder == "m1"] })
		b.setLogsDevice("c1", api.ConfigMap{"type": "none"})
		b.mustSync()
		b.requireLogs(m3, "snapshots/round-*")
	})
}
