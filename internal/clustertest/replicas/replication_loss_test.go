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
func (c replicaCluster) attachLogs() {
	c.T.Helper()
	owner := c.Owner()
	fixture.Must(c.T, owner.Do(c.Context(), "POST", "/1.0/storage-pools/fast/volumes/custom", api.StorageVolumesPost{Name: "logs"}, nil))
	c.setLogsDevice("c1", api.ConfigMap{"type": "disk", "pool": "fast", "source": "logs", "path": "/var/log"})
	fixture.Must(c.T, os.WriteFile(filepath.Join(owner.Dir(), "storage-pools/fast/custom/default_logs/marker"), []byte("logs"), 0o600))
	c.mustSync()
}

func (c replicaCluster) setLogsDevice(instance string, device api.ConfigMap) {
	c.T.Helper()
	patch := map[string]any{"devices": map[string]api.ConfigMap{"logs": device}}
	fixture.Must(c.T, c.Leader().Do(c.Context(), "PATCH", "/1.0/instances/"+instance, patch, nil))
}

// requireLogs requires that a member has the marker of "logs" in a directory of the pool, once the cleanups have had time.
func (c replicaCluster) requireLogs(s *clustertest.Server, dir string) {
	c.T.Helper()
	c.Settles(time.Minute, s.Host+" keeps the volume in "+dir, func() error {
		found, _ := filepath.Glob(filepath.Join(s.Dir(), "storage-pools/fast", dir, "marker"))
		return fixture.CheckEqual(len(found), 1)
	})
}

// failPool restarts a member without one of its pools.
func (c replicaCluster) failPool(s *clustertest.Server, pool string) {
	c.crash(s)
	losePool(c.T, s, pool)
	s.MustStart()
	c.awaitUnavailable(s, pool)
}

func losePool(t *testing.T, s *clustertest.Server, pool string) {
	fixture.Must(t, os.RemoveAll(filepath.Join(s.Dir(), "storage-pools", pool)))
}

func TestReplacementWithoutOneOfThePoolsPromotesTheWholeReplica(t *testing.T) {
	for _, lost := range []string{"local", "fast"} {
		t.Run(lost, func(t *testing.T) {
			fixture.Virtual(t, func(t *testing.T) {
				c := newReplicaCluster(t)
				m1, m2, m3 := c.Servers()[0], c.Servers()[1], c.Servers()[2]
				c.attachLogs()
				c.crash(m2)
				losePool(t, m2, lost)
				fixture.Must(t, os.RemoveAll(filepath.Join(m2.Dir(), "database")))
				m2.MustStart()
				put := api.ClusterPut{
					Cluster:        api.Cluster{Enabled: true},
					ServerAddress:  m2.Address(),
					ClusterToken:   fixture.ReplacementToken(m1, "m2"),
					DiscardMissing: true,
				}
				fixture.Must(t, m2.Run(c.Context(), "PUT", "/1.0/cluster", put))
				c.requireLogs(m3, "custom/default_logs")
				c.requireData("c1", "first")
				if len(m3.Containers.Running()) != 1 || fixture.InstanceRow(m3, "c1").Devices["logs"] == nil {
					t.Errorf("m3 runs %v with %v", m3.Containers.Running(), fixture.InstanceRow(m3, "c1").Devices)
				}
			})
		})
	}
}

func TestReplacementAsksBeforeItDropsADivergedCopy(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c := newReplicaCluster(t)
		m1, m2 := c.Servers()[0], c.Servers()[1]
		c.crash(m2)
		fixture.Must(t, c.post(m1, api.ReplicaTakeOver))
		fresh := c.AddServer(clustertest.WithRealPools)
		put := api.ClusterPut{
			Cluster: api.Cluster{Enabled: true}, ServerAddress: fresh.Address(), ClusterToken: fixture.ReplacementToken(m1, "m2"),
		}
		if err := fresh.Run(c.Context(), "PUT", "/1.0/cluster", put); !errors.Is(err, api.InUse) ||
			!strings.Contains(err.Error(), "diverged copy of instance c1") {
			t.Errorf("the join ended with %v", err)
		}
	})
}

func TestGracefulRemovalKeepsAFormerReplica(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c := newReplicaCluster(t)
		m2, m3 := c.Servers()[1], c.Servers()[2]
		c.attachLogs()
		fixture.Must(t, m2.Run(c.Context(), "PUT", "/1.0/instances/c1/state", api.InstanceStatePut{Action: "stop"}))
		fixture.Must(t, m2.Run(c.Context(), "DELETE", "/1.0/instances/c1/record", nil))
		fixture.Must(t, m2.Do(c.Context(), "DELETE", "/1.0/cluster/members/m3", nil, nil))
		c.requireLogs(m3, "snapshots/round-*")
	})
}

func TestTakeoverCancelsTheRemovalOfTheHolder(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c := newReplicaCluster(t)
		m1, m2, m3 := c.Servers()[0], c.Servers()[1], c.Servers()[2]
		c.AddServer(clustertest.WithRealPools).MustJoin(m1)
		c.configure(state.ReplicationTarget, "")
		held := &fixture.HeldPoint{Point: replication.PointReceived, Caught: make(chan struct{}), Release: make(chan error, 1)}
		c.Hold.Store(held)
		fixture.Must(t, m1.Propose(c.Context(), state.KindMemberRemove, state.MemberRemove{ID: mustMember(t, m1, "m3").ID}))
		<-held.Caught
		c.Eventually("the fourth member votes", func() error {
			return map[bool]error{true: errors.New("not yet")}[slices.Contains(m1.Voters(), "m3")]
		})
		c.crash(m2)
		held.Release <- errors.New("no space left")
		fixture.Must(t, c.post(m1, api.ReplicaTakeOver))
		c.Advance(time.Minute) // a removal that was still in progress would end
		c.requireData("c1", "first")
		if mustMember(t, m1, "m3").Removal != nil || len(m3.Containers.Running()) != 1 {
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
		c := newReplicaCluster(t)
		m1, m2, m3 := c.Servers()[0], c.Servers()[1], c.Servers()[2]
		c.attachLogs()
		c.setLogsDevice("c1", api.ConfigMap{"type": "none"})
		fixture.Must(t, m2.Run(c.Context(), "POST", "/1.0/instances?target=m2", fixture.EmptyInstance("other")))
		c.setLogsDevice("other", api.ConfigMap{"type": "disk", "pool": "fast", "source": "logs", "path": "/var/log"})
		c.crash(m2)
		fixture.Must(t, c.post(m1, api.ReplicaTakeOver))
		c.requireLogs(m3, "snapshots/round-*")
	})
}

func TestFailedPoolOfTheOwnerNeitherStopsTheRoundsNorCostsTheReplica(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c := newReplicaCluster(t)
		m2, m3 := c.Servers()[1], c.Servers()[2]
		c.attachLogs()
		c.failPool(m2, "fast")
		if err := c.post(m2, api.ReplicaSync); !errors.Is(err, api.Unavailable) || !strings.Contains(err.Error(), `"fast"`) {
			t.Errorf("a round while the volume is attached: %v", err)
		}
		c.setLogsDevice("c1", api.ConfigMap{"type": "none"})
		c.mustSync()
		c.requireLogs(m3, "snapshots/round-*")
		c.mustSync()
	})
}

func (c replicaCluster) awaitUnavailable(s *clustertest.Server, pool string) {
	c.T.Helper()
	c.Eventually("the pool is unavailable", func() error {
		view := c.Leader().View()
		row, _ := view.Pool(pool)
		if m, _ := view.MemberByName(s.Host); m.Offline || row.Members[m.ID].Status != state.EntityUnavailable {
			return fmt.Errorf("it is %+v", row.Members[m.ID])
		}
		return nil
	})
}

func TestDivergedCopyOnAFailedPoolCanBeDiscarded(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c := newReplicaCluster(t)
		m1, m2 := c.Servers()[0], c.Servers()[1]
		c.crash(m2)
		losePool(t, m2, "local")
		fixture.Must(t, c.post(m1, api.ReplicaTakeOver))
		m2.MustStart()
		c.awaitUnavailable(m2, "local")
		url := "/1.0/diverged-copies/" + c.diverged()[0].ID
		body := api.DivergedCopyPost{Name: "old"}
		if err := m1.Run(c.Context(), "POST", url, body); !errors.Is(err, api.Unavailable) ||
			!strings.Contains(err.Error(), "storage pool") {
			t.Errorf("a recovery: %v", err)
		}
		fixture.Must(t, m1.Run(c.Context(), "DELETE", url, nil))
		if len(c.diverged()) > 0 {
			t.Errorf("%+v is left", c.diverged())
		}
	})
}

func TestSnapshotRestoreKeepsTheReplication(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c := newReplicaCluster(t)
		fixture.Must(t, c.Owner().Run(c.Context(), "PUT", "/1.0/instances/c1", api.InstancePut{Restore: "before"}))
		c.requireRoles("m2", "m3")
	})
}

func TestReplicaThatExceedsItsSizeIsPromoted(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c, d, create := fixture.NewClusterWithActionLog(t)
		create("c1", nil)
		f, m1, m3 := replicaCluster{&fixture.MoveCluster{Cluster: c, T: t}}, fixture.ServerNamed(c, "m1"), fixture.ServerNamed(c, "m3")
		f.configure(state.ReplicationInterval, "24h", state.ReplicationTarget, "m3")
		f.mustSync()
		f.crash(d.Server)
		refusals := []error{api.Errorf(api.ConfigInvalid, "it has too many bytes in it")}
		m3.Containers.FailOn(func(action, _ string) (err error) {
			if action == "activate" && len(refusals) > 0 {
				err, refusals = refusals[0], nil
			}
			return err
		})
		fixture.Must(t, f.post(m1, api.ReplicaTakeOver))
	})
}

func TestHolderWithAFailedPoolDoesNotTakeOver(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c := newReplicaCluster(t)
		m1, m2, m3 := c.Servers()[0], c.Servers()[1], c.Servers()[2]
		c.failPool(m3, "local")
		c.crash(m2)
		if err := c.post(m1, api.ReplicaTakeOver); !errors.Is(err, api.Unavailable) || c.replica().Owner != "m2" {
			t.Errorf("the takeover has ended with %v and %+v", err, c.replica())
		}
	})
}

func TestFormerHolderKeepsAVolumeWhosePoolHasFailedOnTheOwner(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c := newReplicaCluster(t)
		m2, m3 := c.Servers()[1], c.Servers()[2]
		c.attachLogs()
		c.failPool(m2, "fast")
		c.configure(state.ReplicationTarget, "m1")
		c.Eventually("there is a next holder", func() error {
			return map[bool]error{false: errors.New("not yet")}[c.replica().NextHolder == "m1"]
		})
		c.setLogsDevice("c1", api.ConfigMap{"type": "none"})
		c.mustSync()
		c.requireLogs(m3, "snapshots/round-*")
	})
}
