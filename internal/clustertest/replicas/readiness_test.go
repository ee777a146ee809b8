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
	"incusd/internal/host/storage"
	"incusd/internal/state"
	"incusd/internal/workload/instances/idmap"
	"incusd/internal/workload/replication"
)

// failOn makes one action of a server's containers and volumes fail.
func failOn(s *clustertest.Server, action string, err error) {
	s.Containers.FailOn(func(now, _ string) error {
		if now == action {
			return err
		}
		return nil
	})
}

var errPoolFull = api.Errorf(api.DiskFull, "the pool is full")

func (b *failoverCluster) unpin() {
	fixture.Must(b.t, b.patch(api.InstancePut{Config: api.ConfigMap{state.ReplicationTarget: ""}}))
}

func (b *failoverCluster) awaitHolder(s *clustertest.Server) {
	b.t.Helper()
	b.within(3*time.Minute, s.Host+" holds the replica", func() bool { return b.third.View().MemberName(b.replication(b.id).Holder) == s.Host })
	b.awaitState(b.third, api.FailoverProtected, "")
}

func (b *failoverCluster) takeOver(post api.ReplicaPost) error {
	post.Action = api.ReplicaTakeOver
	return b.third.Run(b.Context(), "POST", "/1.0/instances/db0/replica", post)
}

func TestHolderThatIsNotReadyDoesNotTakeOver(t *testing.T) {
	// The owner disarms, so a partition does not even fence the only usable copy.
	unready := func(cause func(*failoverCluster), reason string) func(*failoverCluster) {
		return func(b *failoverCluster) {
			cause(b)
			b.awaitState(b.third, api.FailoverUnprotected, reason)
			b.awaitArmed(false)
			b.isolateOwner()
			b.requireUndisturbed()
			b.Net.Heal()
			b.Eventually("the owner reaches the cluster", func() error {
				return b.patch(api.InstancePut{Config: api.ConfigMap{state.ReplicationTarget: ""}})
			})
			b.awaitHolder(b.third)
		}
	}
	failoverTest(t, 1, map[string]func(*failoverCluster){
		"full pool": unready(func(b *failoverCluster) { failOn(b.holder, "space", errPoolFull) }, "the pool is full"),
		"rounds fail on its storage": unready(func(b *failoverCluster) {
			failOn(b.holder, "receive", errors.New("input/output error"))
			time.Sleep(2 * time.Minute)
		}, "cannot store the rounds"),
		"no memory": unready(func(b *failoverCluster) {
			b.owner.Containers.SetMemoryUsage(2 << 30)
			b.holder.Hardware.SetFree(1<<30, 1<<39)
			time.Sleep(time.Minute)
		}, "lacks the memory"),
		"ID range taken": unready(func(b *failoverCluster) {
			isolated := api.ConfigMap{"security.idmap.isolated": "true", "security.idmap.size": fmt.Sprint(idmap.HostRange().Size / 2)}
			fixture.Must(b.t, b.patch(api.InstancePut{Config: isolated}))
			rival := fixture.EmptyInstance("rival")
			rival.Config = isolated
			fixture.Must(b.t, b.holder.Run(b.Context(), "POST", "/1.0/instances?target=m3", rival))
		}, "Not enough uid/gid"),
		"rounds that fail on the owner do not count": func(b *failoverCluster) {
			failOn(b.owner, "send", errors.New("input/output error"))
			time.Sleep(4 * time.Minute)
			b.owner.PowerCut()
			b.awaitTakeover(30 * time.Second)
		},
		"the takeover follows when it is ready again": func(b *failoverCluster) {
			b.owner.PowerCut()
			b.within(10*time.Second, "a claim", func() bool { return b.replication(b.id).Protection.Claimed })
			failOn(b.holder, "space", errPoolFull)
			b.requireNoTakeover()
			if err := b.takeOver(api.ReplicaPost{}); !errors.Is(err, api.Conflict) || !strings.Contains(err.Error(), "the pool is full") {
				b.t.Errorf("a manual takeover: %v", err)
			}
			b.holder.Containers.FailOn(nil)
			b.awaitTakeover(40 * time.Second)
		},
		"it stays the holder if no other member is ready": func(b *failoverCluster) {
			failOn(b.third, "space", errPoolFull)
			failOn(b.holder, "space", errPoolFull)
			b.unpin()
			epoch := b.replication(b.id).Epoch
			time.Sleep(5 * time.Minute)
			if r := b.replication(b.id); r.Epoch != epoch {
				b.t.Fatalf("the holder has changed: %+v", r)
			}
			b.third.Containers.FailOn(nil)
			b.awaitHolder(b.third)
		},
		"a member that is not ready gets the replica of a lost holder, however long that takes": func(b *failoverCluster) {
			b.third.Containers.FailOn(func(action, _ string) error {
				if action == "receive" {
					time.Sleep(45 * time.Second)
				}
				return map[string]error{"space": errPoolFull}[action]
			})
			b.unpin()
			b.holder.PowerCut()
			b.within(3*time.Minute, "the holder changes", func() bool { return b.third.View().MemberName(b.replication(b.id).Holder) == "m1" })
		},
		"an evacuated holder is replaced": func(b *failoverCluster) {
			b.unpin()
			fixture.Must(b.t, b.third.Run(b.Context(), "POST", "/1.0/cluster/members/m3/state", api.ClusterMemberStatePost{Action: "evacuate"}))
			b.awaitHolder(b.third)
		},
	})
}

func TestInstancesOfOneOwnerShareTheMemoryOfTheirHolder(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		b := newFailoverCluster(t, 3)
		b.owner.Containers.SetMemoryUsage(2 << 30)
		b.holder.Hardware.SetFree(5<<30, 1<<39)
		b.within(2*time.Minute, "two of three are protected", func() bool {
			view, protected := b.third.View(), 0
			for _, r := range view.Replications() {
				if now, _ := view.FailoverState(r, time.Now()); now == api.FailoverProtected {
					protected++
				}
			}
			return protected == 2
		})
	})
}

func TestAttachedVolumeIsReplicatedAtOnceAndCountsForProtection(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		b := newReplicaCluster(t)
		m1, m2 := b.Servers()[0], b.Servers()[1]
		b.configure(state.ReplicationFailover, "auto")
		b.awaitFailover(api.FailoverProtected, "")
		fixture.Must(t, m2.Do(b.Context(), "POST", "/1.0/storage-pools/fast/volumes/custom", api.StorageVolumesPost{Name: "logs"}, nil))
		fixture.Must(t, os.WriteFile(filepath.Join(m2.Dir(), "storage-pools/fast/custom/default_logs/marker"), []byte("logs"), 0o600))
		round := &fixture.HeldPoint{Point: replication.PointReceived, Caught: make(chan struct{}), Release: make(chan error, 1)}
		b.Hold.Store(round)
		b.setLogsDevice("c1", api.ConfigMap{"type": "disk", "pool": "fast", "source": "logs", "path": "/var/log"})
		if r := b.replica(); r.Failover != api.FailoverUnprotected || !strings.Contains(r.FailoverReason, `"logs"`) {
			t.Errorf("before the round: %+v", r)
		}
		select {
		case <-round.Caught:
			round.Release <- nil
		case <-time.After(time.Minute):
			t.Fatal("no round has begun")
		}
		b.awaitFailover(api.FailoverProtected, "")
		m2.PowerCut()
		b.requireLogs(b.Servers()[2], "custom/default_logs")
		if fixture.InstanceRow(m1, "c1").Devices["logs"] == nil {
			t.Error("the device is gone")
		}
	})
}

func (b replicaCluster) awaitFailover(want, reason string) {
	b.T.Helper()
	b.Eventually(want+": "+reason, func() error {
		if r := b.replica(); r.Failover != want || !strings.Contains(r.FailoverReason, reason) {
			return fmt.Errorf("it is %+v", r)
		}
		return nil
	})
}

func TestFailoverThatCannotStartReturnsToThePartitionedOwner(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		b := newFailoverCluster(t, 1)
		b.unpin()
		fixture.Must(t, b.patch(api.InstancePut{Config: api.ConfigMap{"boot.autostart": "false"}}))
		failOn(b.holder, "start", errors.New("no such cgroup"))
		b.isolateOwner()
		b.awaitState(b.third, api.FailoverUnprotected, "has not started after its takeover")
		b.Net.Heal()
		b.within(30*time.Second, "the owner runs it again", func() bool { return b.runsOn(b.owner) })
		b.awaitHolder(b.third)
	})
}

func TestOwnerWithAFailedPoolHandsOver(t *testing.T) {
	failPool := func(b *failoverCluster, s *clustertest.Server) {
		s.Hardware.FailPool(b.replication(b.id).Volumes[0].Pool)
	}
	handedOver := func(b *failoverCluster) {
		b.awaitTakeover(45 * time.Second)
		if cause := b.replication(b.id).Promotion.Cause; cause != state.PromotedByPoolFailure {
			b.t.Errorf("the cause is %q", cause)
		}
	}
	failoverTest(t, 1, map[string]func(*failoverCluster){
		"and the third member gets the next replica": func(b *failoverCluster) {
			b.unpin()
			failPool(b, b.owner)
			handedOver(b)
			b.awaitHolder(b.third)
		},
		"although the container has died with its disk": func(b *failoverCluster) {
			failPool(b, b.owner)
			fixture.Must(b.t, b.owner.Containers.Kill(b.Context(), b.id))
			handedOver(b)
		},
		"but not to a holder whose pool has failed too": func(b *failoverCluster) {
			failPool(b, b.holder)
			b.awaitState(b.third, api.FailoverUnprotected, "unavailable")
			failPool(b, b.owner)
			b.requireNoTakeover()
		},
		"after the grace period if it boots without the pool, but not while the container runs": func(b *failoverCluster) {
			fixture.Must(b.t, fixture.SetConfig(b.third, "cluster.failover_grace", "30"))
			missing := api.Errorf(api.Unavailable, "the disk is missing")
			b.owner.Hardware.FailOn(func(action, _ string) error { return map[string]error{"start": missing}[action] })
			b.owner.Kill()
			b.owner.MustStart()
			b.within(time.Minute, "the pool is unavailable", func() bool {
				r := b.replication(b.id)
				pool, _ := b.third.View().UnavailablePool(r, r.Owner)
				return pool != ""
			})
			b.requireUndisturbed()
			failOn(b.owner, "start", missing)
			b.owner.PowerCut()
			b.owner.MustStart()
			b.within(2*time.Minute, "the takeover", func() bool { return b.replication(b.id).Promotion != nil })
			handedOver(b)
		},
		"but not for a full or slow pool": func(b *failoverCluster) {
			for _, condition := range []storage.Condition{storage.Full, storage.Slow} {
				b.owner.Hardware.SetPoolHealth(b.replication(b.id).Volumes[0].Pool, storage.Health{Condition: condition})
				b.requireUndisturbed()
			}
		},
		"on request if failover is manual, and keeps the replica until then": func(b *failoverCluster) {
			fixture.Must(b.t, b.patch(api.InstancePut{Config: api.ConfigMap{state.ReplicationFailover: ""}}))
			failPool(b, b.owner)
			b.requireNoTakeover()
			if err := b.patch(api.InstancePut{Config: api.ConfigMap{state.ReplicationInterval: ""}}); !errors.Is(err, api.InUse) {
				b.t.Errorf("ending the replication: %v", err)
			}
			fixture.Must(b.t, b.takeOver(api.ReplicaPost{}))
			b.awaitTakeover(time.Second)
		},
	})
}
