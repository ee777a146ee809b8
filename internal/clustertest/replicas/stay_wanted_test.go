package replicas_test

import (
	"errors"
	"testing"
	"time"

	"incusd/api"
	"incusd/internal/clustertest/fixture"
	"incusd/internal/host/storage"
	"incusd/internal/state"
)

var errFailedDisk = api.Errorf(api.Unavailable, "the disk has failed")

func (c *failoverCluster) rootPool() string { return c.replication(c.id).Volumes[0].Pool }

func (c *failoverCluster) setAutostart(value string) {
	fixture.Must(c.t, c.patch(api.InstancePut{Config: api.ConfigMap{"boot.autostart": value}}))
}

// failRestart restarts the container, whose starts on the owner fail from now on.
func (c *failoverCluster) failRestart() {
	failOn(c.owner, "start", errFailedDisk)
	if err := c.power("restart", true); !errors.Is(err, api.Unavailable) {
		c.t.Fatalf("the restart: %v", err)
	}
}

func (c *failoverCluster) awaitLastAttempt() {
	c.within(time.Minute, "the owner gives up", func() bool { return fixture.InstanceRow(c.owner, "db0").Failure != "" })
}

func (c *failoverCluster) awaitHandover() {
	c.within(3*time.Minute, "the takeover", func() bool { return c.replication(c.id).Promotion != nil })
	c.awaitTakeover(45 * time.Second)
	if cause := c.replication(c.id).Promotion.Cause; cause != state.PromotedByPoolFailure {
		c.t.Errorf("the cause is %q", cause)
	}
}

// unmountPool restarts the owner's daemon, which then cannot mount the pool. The container keeps running.
func (c *failoverCluster) unmountPool() {
	fixture.Must(c.t, fixture.SetConfig(c.third, "cluster.failover_grace", "60"))
	c.owner.Hardware.FailOn(func(action, _ string) error { return map[string]error{"start": errFailedDisk}[action] })
	c.owner.Kill()
	c.owner.MustStart()
	c.within(time.Minute, "the pool is unavailable", func() bool {
		r := c.replication(c.id)
		pool, _ := c.owner.View().UnavailablePool(r, r.Owner)
		return pool != ""
	})
}

// pauseFailover disarms the lease for long enough that the owner's reconciler sees it.
func (c *failoverCluster) pauseFailover() {
	fixture.Must(c.t, fixture.SetConfig(c.third, state.FailoverPaused, "true"))
	c.awaitArmed(false)
	c.Advance(15 * time.Second)
	fixture.Must(c.t, fixture.SetConfig(c.third, state.FailoverPaused, ""))
}

func TestOnlyAStopPreventsTheTakeoverAfterAFailedPool(t *testing.T) {
	// The pool fails after the command has stopped the container.
	interrupted := func(command func(*failoverCluster) error) func(*failoverCluster) {
		return func(c *failoverCluster) {
			pool := c.rootPool()
			c.owner.Containers.FailOn(func(action, _ string) error {
				if action != "start" {
					return nil
				}
				c.owner.Hardware.FailPool(pool)
				return errFailedDisk
			})
			if err := command(c); !errors.Is(err, api.Unavailable) {
				c.t.Fatalf("the command: %v", err)
			}
			c.awaitHandover()
		}
	}
	// The request arrives during the grace period of a pool that cannot be mounted.
	refused := func(want error, method, path string, body any) func(*failoverCluster) {
		return func(c *failoverCluster) {
			c.unmountPool()
			c.owner.Containers.SetPoolError(errFailedDisk)
			c.failRestart()
			c.awaitLastAttempt()
			if err := c.owner.Run(c.Context(), method, "/1.0/instances/db0"+path, body); !errors.Is(err, want) {
				c.t.Fatalf("the request: %v", err)
			}
			c.awaitHandover()
		}
	}
	rebuild := api.InstanceRebuildPost{Source: api.InstanceSource{Type: "none"}}
	failoverTest(t, 1, map[string]func(*failoverCluster){
		"a restart": interrupted(func(c *failoverCluster) error { return c.power("restart", true) }),
		"a restore": interrupted(func(c *failoverCluster) error {
			fixture.Must(c.t, c.owner.Run(c.Context(), "POST", "/1.0/instances/db0/snapshots", api.InstanceSnapshotsPost{Name: "s"}))
			return c.owner.Run(c.Context(), "PUT", "/1.0/instances/db0", api.InstancePut{Restore: "s"})
		}),
		"a rename":   refused(api.Unavailable, "POST", "", api.InstancePost{Name: "renamed"}),
		"a move":     refused(api.Unavailable, "POST", "?target=m1", api.InstancePost{Name: "db0", Migration: true}),
		"a rebuild":  refused(api.Unavailable, "POST", "/rebuild", rebuild),
		"a deletion": refused(api.Conflict, "DELETE", "", nil),
		"a restart while the pool is only slow": func(c *failoverCluster) {
			c.owner.Hardware.SetPoolHealth(c.rootPool(), storage.Health{Condition: storage.Slow})
			c.failRestart()
			c.awaitLastAttempt()
			c.owner.Hardware.FailPool(c.rootPool())
			c.awaitHandover()
		},
		"a rename before the failure is reported": func(c *failoverCluster) {
			c.failRestart()
			c.awaitLastAttempt()
			c.owner.Hardware.FailPool(c.rootPool())
			err := c.owner.Run(c.Context(), "POST", "/1.0/instances/db0", api.InstancePost{Name: "renamed"})
			if !errors.Is(err, api.Unavailable) {
				c.t.Fatalf("the rename: %v", err)
			}
			c.awaitHandover()
		},
		"a restart with boot.autostart=false that the store interrupts": func(c *failoverCluster) {
			c.setAutostart("false")
			c.holder.Kill()
			c.owner.Hardware.FailPool(c.rootPool())
			failOn(c.owner, "start", api.Errorf(api.NoQuorum, "no leader"))
			if err := c.power("restart", true); !errors.Is(err, api.NoQuorum) {
				c.t.Fatalf("the restart: %v", err)
			}
			c.Advance(10 * time.Second)
			c.holder.MustStart()
			c.awaitHandover()
		},
		"a pause after a restart with boot.autostart=false": func(c *failoverCluster) {
			c.setAutostart("false")
			c.holder.Kill()
			c.owner.Hardware.FailPool(c.rootPool())
			c.failRestart()
			c.pauseFailover()
			c.holder.MustStart()
			c.awaitHandover()
		},
		"a pause after the container has died": func(c *failoverCluster) {
			c.holder.Kill()
			c.owner.Hardware.FailPool(c.rootPool())
			fixture.Must(c.t, c.owner.Containers.Kill(c.Context(), c.id))
			c.pauseFailover()
			c.holder.MustStart()
			c.awaitHandover()
		},
		"a kill of the daemon after a restart": func(c *failoverCluster) {
			c.failRestart()
			c.owner.Kill()
			c.owner.Hardware.FailPool(c.rootPool())
			c.owner.MustStart()
			c.awaitHandover()
		},
		"a boot with boot.autostart=false, which counts as a stop": func(c *failoverCluster) {
			c.setAutostart("false")
			c.holder.Kill()
			c.owner.PowerCut()
			c.owner.Hardware.FailPool(c.rootPool())
			c.owner.MustStart()
			c.within(30*time.Second, "the stop is recorded", func() bool { return !fixture.InstanceRow(c.third, "db0").Running })
		},
		"a stop": func(c *failoverCluster) {
			c.unmountPool()
			c.failRestart()
			fixture.Must(c.t, c.power("stop", false))
			c.Advance(90 * time.Second)
			if r := c.replication(c.id); r.Promotion != nil || fixture.InstanceRow(c.third, "db0").Running {
				c.t.Errorf("the container is still wanted; promotion: %+v", r.Promotion)
			}
		},
	})
}

func TestProtectedContainerWhoseRestartFailsOnAHealthyPool(t *testing.T) {
	failoverTest(t, 1, map[string]func(*failoverCluster){
		"is tried again, also with boot.autostart=false": func(c *failoverCluster) {
			c.setAutostart("false")
			c.failRestart()
			c.owner.Containers.FailOn(nil)
			c.within(time.Minute, "the start", func() bool {
				return fixture.InstanceRow(c.owner, "db0").Config[state.PowerKey] == state.PowerRunning
			})
		},
		"is stopped with all instances of its project": func(c *failoverCluster) {
			c.failRestart()
			c.awaitLastAttempt()
			stop := api.InstancesPut{State: &api.InstanceStatePut{Action: "stop"}}
			fixture.Must(c.t, c.third.Run(c.Context(), "PUT", "/1.0/instances", stop))
			if fixture.InstanceRow(c.owner, "db0").Running {
				c.t.Error("the container is still wanted")
			}
		},
		"is not taken over, and can be renamed": func(c *failoverCluster) {
			c.failRestart()
			c.awaitLastAttempt()
			c.Advance(3 * time.Minute)
			fixture.Must(c.t, c.owner.Run(c.Context(), "POST", "/1.0/instances/db0", api.InstancePost{Name: "renamed"}))
			if r := c.replication(c.id); r.Promotion != nil {
				c.t.Errorf("it was taken over: %+v", r.Promotion)
			}
		},
	})
}

// The request races with the record of the exit. It usually selects the container, and then finds it stopped.
func TestStopOfAllInstancesAcceptsOneThatHasJustExited(t *testing.T) {
	exited := func(ephemeral bool) func(*failoverCluster) {
		return func(c *failoverCluster) {
			fixture.Must(c.t, c.owner.Run(c.Context(), "PATCH", "/1.0/instances/db0", map[string]any{"ephemeral": ephemeral}))
			fixture.Must(c.t, c.owner.Containers.Kill(c.Context(), c.id))
			stop := api.InstancesPut{State: &api.InstanceStatePut{Action: "stop"}}
			fixture.Must(c.t, c.owner.Run(c.Context(), "PUT", "/1.0/instances", stop))
			if i, exists := c.owner.View().Instance(c.id); exists && i.Running {
				c.t.Error("the container is still wanted")
			}
		}
	}
	failoverTest(t, 1, map[string]func(*failoverCluster){"persistent": exited(false), "ephemeral": exited(true)})
}
