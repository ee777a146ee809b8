package replicas_test

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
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

func (c *failoverCluster) unpin() {
	fixture.Must(c.t, c.patch(api.InstancePut{Config: api.ConfigMap{state.ReplicationTarget: ""}}))
}

func (c *failoverCluster) awaitHolder(s *clustertest.Server) {
	c.t.Helper()
	c.within(3*time.Minute, s.Host+" holds the replica", func() bool {
		return c.third.View().MemberName(c.replication(c.id).Holder) == s.Host
	})
	c.awaitState(c.third, api.FailoverProtected, "")
}

func (c *failoverCluster) takeOver(post api.ReplicaPost) error {
	post.Action = api.ReplicaTakeOver
	return c.third.Run(c.Context(), "POST", "/1.0/instances/db0/replica", post)
}

func TestHolderThatIsNotReadyDoesNotTakeOver(t *testing.T) {
	// The owner disarms, so a partition does not even fence the only usable copy.
	unready := func(cause func(*failoverCluster), reason string) func(*failoverCluster) {
		return func(c *failoverCluster) {
			cause(c)
			c.awaitState(c.third, api.FailoverUnprotected, reason)
			c.awaitArmed(false)
			c.isolateOwner()
			c.requireUndisturbed()
			c.Net.Heal()
			c.Eventually("the owner reaches the cluster", func() error {
				return c.patch(api.InstancePut{Config: api.ConfigMap{state.ReplicationTarget: ""}})
			})
			c.awaitHolder(c.third)
		}
	}
	failoverTest(t, 1, map[string]func(*failoverCluster){
		"full pool": unready(func(c *failoverCluster) { failOn(c.holder, "space", errPoolFull) }, "the pool is full"),
		"rounds fail on its storage": unready(func(c *failoverCluster) {
			failOn(c.holder, "receive", errors.New("input/output error"))
			c.Advance(2 * time.Minute) // several rounds fail
		}, "cannot store the rounds"),
		"hanging pool": unready(func(c *failoverCluster) {
			c.holder.Containers.FailOn(func(action, _ string) error {
				if action == "space" {
					select {
					case <-time.After(time.Hour):
					case <-c.t.Context().Done():
					}
				}
				return nil
			})
			c.Advance(30 * time.Second) // the holder's last report expires
		}, "has not reported its free space"),
		"no memory": unready(func(c *failoverCluster) {
			c.owner.Containers.SetMemoryUsage(2 << 30)
			c.holder.Hardware.SetFree(1<<30, 1<<39)
			c.Advance(time.Minute) // the next round reports the usage
		}, "lacks the memory"),
		"ID range taken": unready(func(c *failoverCluster) {
			isolated := api.ConfigMap{"security.idmap.isolated": "true", "security.idmap.size": fmt.Sprint(idmap.IsolatedRange().Size - 1)}
			fixture.Must(c.t, c.patch(api.InstancePut{Config: isolated}))
			rival := fixture.EmptyInstance("rival")
			rival.Config = isolated
			fixture.Must(c.t, c.holder.Run(c.Context(), "POST", "/1.0/instances?target=m3", rival))
		}, "Not enough uid/gid"),
		"rounds that fail on the owner do not count": func(c *failoverCluster) {
			failOn(c.owner, "send", errors.New("input/output error"))
			c.Advance(4 * time.Minute) // several rounds fail
			c.owner.PowerCut()
			c.awaitTakeover(30 * time.Second)
		},
		"the takeover follows when it is ready again": func(c *failoverCluster) {
			c.owner.PowerCut()
			c.within(10*time.Second, "a claim", func() bool { return c.replication(c.id).Protection.Claimed })
			failOn(c.holder, "space", errPoolFull)
			c.requireNoTakeover()
			if err := c.takeOver(api.ReplicaPost{}); !errors.Is(err, api.Conflict) || !strings.Contains(err.Error(), "the pool is full") {
				c.t.Errorf("a manual takeover: %v", err)
			}
			c.holder.Containers.FailOn(nil)
			c.awaitTakeover(40 * time.Second)
		},
		"it stays the holder if no other member is ready": func(c *failoverCluster) {
			failOn(c.third, "space", errPoolFull)
			failOn(c.holder, "space", errPoolFull)
			c.unpin()
			epoch := c.replication(c.id).Epoch
			c.Consistently(5*time.Minute, "the holder stays", func() error { return fixture.CheckEqual(c.replication(c.id).Epoch, epoch) })
			c.third.Containers.FailOn(nil)
			c.awaitHolder(c.third)
		},
		"a member that is not ready gets the replica of a lost holder, however long that takes": func(c *failoverCluster) {
			c.third.Containers.FailOn(func(action, _ string) error {
				if action == "receive" {
					time.Sleep(45 * time.Second)
				}
				return map[string]error{"space": errPoolFull}[action]
			})
			c.unpin()
			c.holder.PowerCut()
			c.within(3*time.Minute, "the holder changes", func() bool {
				return c.third.View().MemberName(c.replication(c.id).Holder) == "m1"
			})
		},
		"an evacuated holder is replaced": func(c *failoverCluster) {
			c.unpin()
			post := api.ClusterMemberStatePost{Action: "evacuate"}
			fixture.Must(c.t, c.third.Run(c.Context(), "POST", "/1.0/cluster/members/m3/state", post))
			c.awaitHolder(c.third)
		},
	})
}

func TestInstancesOfOneOwnerShareTheMemoryOfTheirHolder(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c := newFailoverCluster(t, 3)
		c.owner.Containers.SetMemoryUsage(2 << 30)
		c.holder.Hardware.SetFree(5<<30, 1<<39)
		c.within(2*time.Minute, "two of three are protected", func() bool {
			view, protected := c.third.View(), 0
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
		c := newReplicaCluster(t)
		m1, m2 := c.Servers()[0], c.Servers()[1]
		c.configure(state.ReplicationFailover, "auto")
		c.awaitFailover(api.FailoverProtected, "")
		fixture.Must(t, m2.Do(c.Context(), "POST", "/1.0/storage-pools/fast/volumes/custom", api.StorageVolumesPost{Name: "logs"}, nil))
		fixture.Must(t, os.WriteFile(filepath.Join(m2.Dir(), "storage-pools/fast/custom/default_logs/marker"), []byte("logs"), 0o600))
		round := &fixture.HeldPoint{Point: replication.PointReceived, Caught: make(chan struct{}), Release: make(chan error, 1)}
		c.Hold.Store(round)
		c.setLogsDevice("c1", api.ConfigMap{"type": "disk", "pool": "fast", "source": "logs", "path": "/var/log"})
		if r := c.replica(); r.Failover != api.FailoverUnprotected || !strings.Contains(r.FailoverReason, `"logs"`) {
			t.Errorf("before the round: %+v", r)
		}
		select {
		case <-round.Caught:
			round.Release <- nil
		case <-time.After(time.Minute):
			t.Fatal("no round has begun")
		}
		c.awaitFailover(api.FailoverProtected, "")
		m2.PowerCut()
		c.requireLogs(c.Servers()[2], "custom/default_logs")
		if fixture.InstanceRow(m1, "c1").Devices["logs"] == nil {
			t.Error("the device is gone")
		}
	})
}

func (c replicaCluster) awaitFailover(want, reason string) {
	c.T.Helper()
	c.Eventually(want+": "+reason, func() error {
		if r := c.replica(); r.Failover != want || !strings.Contains(r.FailoverReason, reason) {
			return fmt.Errorf("it is %+v", r)
		}
		return nil
	})
}

func TestFailoverThatCannotStartReturnsToThePartitionedOwner(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c := newFailoverCluster(t, 1)
		c.unpin()
		fixture.Must(t, c.patch(api.InstancePut{Config: api.ConfigMap{"boot.autostart": "false"}}))
		failOn(c.holder, "start", errors.New("no such cgroup"))
		c.isolateOwner()
		c.awaitState(c.third, api.FailoverUnprotected, "has not started after its takeover")
		c.Net.Heal()
		c.within(30*time.Second, "the owner runs it again", func() bool { return c.runsOn(c.owner) })
		c.awaitHolder(c.third)
	})
}

func TestTakeoverDoesNotWaitForAnotherAutostart(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c := newFailoverCluster(t, 1)
		post := fixture.EmptyInstance("slow")
		post.Start = true
		fixture.Must(t, c.holder.Run(c.Context(), "POST", "/1.0/instances?target=m3", post))
		slow, starting, release := fixture.InstanceRow(c.holder, "slow").ID, make(chan struct{}), make(chan struct{})
		defer close(release)
		c.holder.Containers.FailOn(func(action, name string) error {
			if action == "start" && name == slow {
				close(starting)
				<-release
			}
			return nil
		})
		c.holder.PowerCut()
		c.holder.MustStart()
		<-starting
		fixture.Must(t, c.owner.Run(c.Context(), "POST", "/1.0/instances/db0/replica", api.ReplicaPost{Action: api.ReplicaSync}))
		c.awaitState(c.third, api.FailoverProtected, "")
		c.Advance(5 * time.Second) // the holder hears the owner, which ends the grace period
		c.owner.PowerCut()
		c.awaitTakeover(40 * time.Second)
	})
}

func TestOwnerWithAFailedPoolHandsOver(t *testing.T) {
	failPool := func(c *failoverCluster, s *clustertest.Server) {
		s.Hardware.FailPool(c.replication(c.id).Volumes[0].Pool)
	}
	handedOver := func(c *failoverCluster) {
		c.awaitTakeover(45 * time.Second)
		if cause := c.replication(c.id).Promotion.Cause; cause != state.PromotedByPoolFailure {
			c.t.Errorf("the cause is %q", cause)
		}
	}
	failoverTest(t, 1, map[string]func(*failoverCluster){
		"and the third member gets the next replica": func(c *failoverCluster) {
			c.unpin()
			failPool(c, c.owner)
			handedOver(c)
			c.awaitHolder(c.third)
		},
		"although the container has died with its disk": func(c *failoverCluster) {
			failPool(c, c.owner)
			fixture.Must(c.t, c.owner.Containers.Kill(c.Context(), c.id))
			handedOver(c)
		},
		"but not to a holder whose pool has failed too": func(c *failoverCluster) {
			failPool(c, c.holder)
			c.awaitState(c.third, api.FailoverUnprotected, "unavailable")
			failPool(c, c.owner)
			c.requireNoTakeover()
		},
		"after the grace period if it boots without the pool, but not while the container runs": func(c *failoverCluster) {
			fixture.Must(c.t, fixture.SetConfig(c.third, "cluster.failover_grace", "30"))
			missing := api.Errorf(api.Unavailable, "the disk is missing")
			c.owner.Hardware.FailOn(func(action, _ string) error { return map[string]error{"start": missing}[action] })
			c.owner.Kill()
			c.owner.MustStart()
			c.within(time.Minute, "the pool is unavailable", func() bool {
				r := c.replication(c.id)
				pool, _ := c.third.View().UnavailablePool(r, r.Owner)
				return pool != ""
			})
			c.requireUndisturbed()
			failOn(c.owner, "start", missing)
			c.owner.PowerCut()
			c.owner.MustStart()
			c.within(2*time.Minute, "the takeover", func() bool { return c.replication(c.id).Promotion != nil })
			handedOver(c)
		},
		"but not if the container has run without the pool for longer than the replica's maximum age": func(c *failoverCluster) {
			missing := api.Errorf(api.Unavailable, "the disk is missing")
			c.owner.Hardware.FailOn(func(action, _ string) error { return map[string]error{"start": missing}[action] })
			c.owner.Kill()
			c.owner.MustStart()
			c.Advance(c.replication(c.id).Protection.MaxAge + time.Minute)
			c.owner.Hardware.FailPool(c.replication(c.id).Volumes[0].Pool)
			failOn(c.owner, "start", missing)
			c.owner.PowerCut()
			c.owner.MustStart()
			c.requireNoTakeover()
		},
		"but not for a full or slow pool": func(c *failoverCluster) {
			for _, condition := range []storage.Condition{storage.Full, storage.Slow} {
				c.owner.Hardware.SetPoolHealth(c.replication(c.id).Volumes[0].Pool, storage.Health{Condition: condition})
				c.requireUndisturbed()
			}
		},
		"on request if failover is manual, and keeps the replica until then": func(c *failoverCluster) {
			fixture.Must(c.t, c.patch(api.InstancePut{Config: api.ConfigMap{state.ReplicationFailover: ""}}))
			failPool(c, c.owner)
			c.requireNoTakeover()
			if err := c.patch(api.InstancePut{Config: api.ConfigMap{state.ReplicationInterval: ""}}); !errors.Is(err, api.InUse) {
				c.t.Errorf("ending the replication: %v", err)
			}
			fixture.Must(c.t, c.takeOver(api.ReplicaPost{}))
			c.awaitTakeover(time.Second)
		},
	})
}

func TestRoundThatDoesNotFitIsRepeatedSeldomAndEndsTheProtection(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c := newFailoverCluster(t, 1)
		var attempts atomic.Int64
		c.holder.Containers.FailOn(func(action, _ string) error {
			if action != "receive" {
				return nil
			}
			time.Sleep(25 * time.Second) // it fills the pool
			attempts.Add(1)
			return errPoolFull
		})
		c.within(3*time.Minute, "a round fails", func() bool { return attempts.Load() == 1 })
		c.Advance(10 * time.Second)
		c.Consistently(230*time.Second, "the holder is not ready, and gets no round", func() error {
			return errors.Join(
				fixture.CheckEqual(c.third.View().HolderObstacle(c.replication(c.id)),
					"the holder could not start it: it cannot store the rounds: the pool is full"),
				fixture.CheckEqual(attempts.Load(), 1))
		})
		c.holder.Containers.FailOn(nil)
		c.awaitHolder(c.holder)
	})
}

func TestOneFullMomentOfTheHolderDoesNotEndTheProtection(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c := newFailoverCluster(t, 1)
		var attempts atomic.Int64
		c.holder.Containers.FailOn(func(action, _ string) error {
			if action == "receive" && attempts.Add(1) == 1 {
				return errPoolFull
			}
			return nil
		})
		c.within(3*time.Minute, "a round fails", func() bool { return attempts.Load() > 0 })
		c.Consistently(90*time.Second, "the holder is ready", func() error {
			return fixture.CheckEqual(c.third.View().HolderObstacle(c.replication(c.id)), "")
		})
	})
}
