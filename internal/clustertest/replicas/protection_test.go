package replicas_test

import (
	"crypto/rand"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"incusd/api"
	"incusd/internal/clustertest/fixture"
	"incusd/internal/state"
)

func TestAgeOfAReplicaIsJudgedAtTheFailureOfItsOwner(t *testing.T) {
	young := func(fault func(c *failoverCluster)) func(*failoverCluster) {
		return func(c *failoverCluster) {
			fixture.Must(c.t, c.patch(api.InstancePut{Config: api.ConfigMap{state.ReplicationInterval: "10s", state.ReplicationMaxAge: "20s"}}))
			c.shortenGrace()
			c.Advance(15 * time.Second) // a round follows
			c.awaitState(c.third, api.FailoverProtected, "")
			fault(c)
		}
	}
	tooOld := func(c *failoverCluster) {
		c.awaitState(c.holder, api.FailoverUnprotected, "older than")
		c.Advance(30 * time.Second) // the grace period
		c.requireNoTakeover()
	}
	failoverTest(t, 1, map[string]func(*failoverCluster){
		"young, with a long timeout": young(func(c *failoverCluster) {
			c.changeTimeout(120)
			c.owner.PowerCut()
			c.awaitTakeover(125 * time.Second)
		}),
		"young, and the quorum returns late": young(func(c *failoverCluster) {
			c.owner.PowerCut()
			c.third.PowerCut()
			c.Advance(time.Minute)
			c.third.MustStart()
			c.awaitTakeover(30 * time.Second)
		}),
		"young, before a long power failure of all members": young(func(c *failoverCluster) {
			for _, s := range c.Servers() {
				s.PowerCut()
			}
			c.Advance(time.Hour)
			c.third.MustStart()
			c.holder.MustStart()
			c.awaitTakeover(time.Minute)
		}),
		"young, before a long power failure after which the owner lacks its pool": young(func(c *failoverCluster) {
			pool := c.rootPool()
			for _, s := range c.Servers() {
				s.PowerCut()
			}
			c.Advance(time.Hour)
			c.owner.Hardware.FailOn(func(action, _ string) error { return map[string]error{"start": errFailedDisk}[action] })
			c.owner.Hardware.FailPool(pool)
			for _, s := range c.Servers() {
				s.MustStart()
			}
			c.awaitHandover()
		}),
		"old, since the owner has run without the holder": young(func(c *failoverCluster) {
			c.holder.PowerCut()
			c.Advance(time.Minute)
			c.blackOut()
			tooOld(c)
		}),
		"old, since the owner has run without a lease": young(func(c *failoverCluster) {
			fixture.Must(c.t, fixture.SetConfig(c.third, state.FailoverPaused, "true"))
			c.awaitArmed(false)
			c.Net.Block("m2", "m3")
			c.Advance(2 * time.Minute)
			fixture.Must(c.t, fixture.SetConfig(c.third, state.FailoverPaused, "false"))
			c.awaitArmed(true)
			c.owner.PowerCut()
			c.Net.Heal()
			tooOld(c)
		}),
		"old, since the owner has run without a quorum": young(func(c *failoverCluster) {
			c.owner.Kill()
			c.third.PowerCut()
			c.Advance(time.Minute)
			c.blackOut()
			tooOld(c)
			c.owner.MustStart()
			c.awaitState(c.holder, api.FailoverProtected, "")
		}),
	})
}

func TestHolderGetsRoundsUntilItsSuccessorIsComplete(t *testing.T) {
	begin := func(c *failoverCluster) {
		fixture.Must(c.t, c.patch(api.InstancePut{Config: api.ConfigMap{state.ReplicationInterval: "10s"}}))
		bulk := make([]byte, 4<<20)
		rand.Read(bulk)
		fixture.Must(c.t, os.WriteFile(filepath.Join(filepath.Dir(c.marker()), "bulk"), bulk, 0o600))
		c.Advance(15 * time.Second) // a round follows
		c.Net.Throttle("m2", "m1", 32<<10)
		fixture.Must(c.t, c.patch(api.InstancePut{Config: api.ConfigMap{state.ReplicationTarget: "m1"}}))
		c.within(time.Minute, "a next holder", func() bool { return c.replication(c.id).NextHolder != "" })
	}
	failoverTestWithFiles(t, 1, map[string]func(*failoverCluster){
		"the owner fails": func(c *failoverCluster) {
			begin(c)
			c.Advance(20 * time.Second)
			fixture.Must(c.t, os.WriteFile(c.marker(), []byte("at the exit"), 0o600))
			c.Advance(20 * time.Second)
			c.owner.PowerCut()
			c.awaitTakeover(30 * time.Second)
			c.requireLastWrite()
		},
		"the owner shuts down": func(c *failoverCluster) {
			begin(c)
			c.writeAtExit()
			c.shutDown(c.owner)
			c.awaitTakeover(90 * time.Second)
			c.requireLastWrite()
		},
		"the successor takes its place": func(c *failoverCluster) {
			begin(c)
			begun, marker := time.Now(), c.marker()
			c.within(5*time.Minute, "m1 is the holder", func() bool {
				fixture.Must(c.t, os.WriteFile(marker, []byte(time.Now().String()), 0o600))
				r := c.replication(c.id)
				if age, _ := r.Age(time.Now()); age > 2*r.Interval+time.Second {
					c.t.Fatalf("the replica is %v old after %v", age, time.Since(begun))
				}
				return r.NextHolder == ""
			})
			if time.Since(begun) < time.Minute {
				c.t.Fatal("the transfer was too fast for the test")
			}
			fixture.Must(c.t, os.WriteFile(marker, []byte("at the exit"), 0o600))
			c.Advance(20 * time.Second)
			c.awaitArmed(true)
			c.owner.PowerCut()
			c.within(30*time.Second, "m1 runs db0", func() bool { return c.runsOn(c.third) })
			c.requireLastWrite()
		},
	})
}

func TestNothingIsCurrentOrProtectedWithoutAQuorum(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c := newFailoverCluster(t, 1)
		c.owner.PowerCut()
		c.holder.PowerCut()
		c.within(10*time.Second, "the replica is stale and unprotected", func() bool {
			var all []api.Replica
			var one api.Replica
			fixture.Must(t, c.third.Do(c.Context(), "GET", "/1.0/replicas?recursion=1", nil, &all))
			fixture.Must(t, c.third.Do(c.Context(), "GET", "/1.0/instances/db0/replica", nil, &one))
			return all[0].Failover == one.Failover && one.State == api.ReplicaStale && one.Failover == api.FailoverUnprotected &&
				strings.Contains(one.FailoverReason, "no quorum")
		})
	})
}

func TestPromotionEndsTheEvacuationOfTheHolder(t *testing.T) {
	for _, action := range []string{api.ReplicaTakeOver, api.ReplicaSwitchOver} {
		t.Run(action, func(t *testing.T) {
			fixture.Virtual(t, func(t *testing.T) {
				c := newReplicaCluster(t)
				m1, m2 := c.Servers()[0], c.Servers()[1]
				fixture.Must(t, fixture.ChangeMemberState(m1, "m3", "evacuate"))
				if c.post(m1, api.ReplicaTakeOver) == nil || !c.replica().HolderEvacuated {
					t.Fatalf("after a takeover from an owner that is online, the replica is %+v", c.replica())
				}
				if action == api.ReplicaTakeOver {
					c.crash(m2)
				}
				fixture.Must(t, c.post(m1, action))
				if running := c.Servers()[2].Containers.Running(); len(running) != 1 {
					t.Errorf("the holder runs %v", running)
				}
				c.requireData("c1", "first")
			})
		})
	}
}

func TestDivergedCopyBelongsToItsInstance(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c := newReplicaCluster(t)
		m1, m2 := c.Servers()[0], c.Servers()[1]
		c.crash(m2)
		fixture.Must(t, c.post(m1, api.ReplicaTakeOver))
		require := func(want string) {
			t.Helper()
			d := c.diverged()[0]
			if got := fmt.Sprint(d.Instance, " ", d.InstanceGone); got != want {
				t.Errorf("got %q, want %q", got, want)
			}
		}
		fixture.Must(t, m1.Run(c.Context(), "PUT", "/1.0/instances/c1/state", api.InstanceStatePut{Action: "stop"}))
		fixture.Must(t, m1.Run(c.Context(), "POST", "/1.0/instances/c1", api.InstancePost{Name: "renamed"}))
		fixture.Must(t, m1.Run(c.Context(), "POST", "/1.0/instances?target=m1", fixture.EmptyInstance("c1")))
		require("renamed false")
		fixture.Must(t, m1.Run(c.Context(), "DELETE", "/1.0/instances/renamed", nil))
		require("c1 true")
	})
}
