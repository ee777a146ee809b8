package replicas_test

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"incusd/api"
	"incusd/internal/clustertest"
	"incusd/internal/clustertest/fixture"
	"incusd/internal/host/runtime"
	"incusd/internal/state"
	"incusd/internal/testenv/poll"
)

// newFailoverClusterWithFiles is newFailoverCluster with real pools, and with these members as voters.
func newFailoverClusterWithFiles(t *testing.T, count int, members ...string) *failoverCluster {
	c := &failoverCluster{t: t}
	c.Cluster = fixture.NewCluster(t, len(members), func(string) []func(*clustertest.Server) {
		return []func(*clustertest.Server){clustertest.WithRealPools}
	})
	c.third, c.owner, c.holder = c.Servers()[0], c.Servers()[1], c.Servers()[2]
	fixture.Must(t, fixture.SetConfig(c.third, "cluster.max_voters", fmt.Sprint(len(members))))
	fixture.AwaitRoles(c.Cluster, fixture.Voters(members...))
	for _, name := range members {
		pool := api.StoragePoolsPost{Name: "local", Driver: "dir"}
		fixture.Must(t, c.third.Do(c.Context(), "POST", "/1.0/storage-pools?target="+name, pool, nil))
	}
	fixture.MustCreatePool(t, c.third, "local")
	c.protect(count)
	return c
}

func failoverTestWithFiles(t *testing.T, count int, cases map[string]func(c *failoverCluster)) {
	for name, run := range cases {
		t.Run(name, func(t *testing.T) {
			fixture.Virtual(t, func(t *testing.T) { run(newFailoverClusterWithFiles(t, count, "m1", "m2", "m3")) })
		})
	}
}

// marker returns the path of a file in the root volume of db0 on its owner.
func (c *failoverCluster) marker() string {
	view := c.Running()[0].StaleView()
	i, _ := view.Instance(c.id)
	_, devices := view.Expand(i)
	host := fixture.ServerNamed(c.Cluster, view.MemberName(i.MemberID))
	return filepath.Join(host.Dir(), "storage-pools", state.RootPool(devices), "containers", i.Root(), "rootfs/marker")
}

// writeAtExit makes db0 write its marker when it exits on the owner.
func (c *failoverCluster) writeAtExit() {
	marker := c.marker()
	c.owner.Containers.OnPower = func(_ runtime.Spec, running bool) {
		if running {
			return
		}
		_ = os.WriteFile(marker, []byte("at the exit"), 0o600) // the volume is gone after a takeover
	}
}

func (c *failoverCluster) requireLastWrite() {
	c.t.Helper()
	if data, err := os.ReadFile(c.marker()); string(data) != "at the exit" {
		c.t.Fatalf("db0 has %q, %v; %v", data, err, c.describe())
	}
}

// shutDown shuts hosts down at the same time, and switches them off.
func (c *failoverCluster) shutDown(all ...*clustertest.Server) {
	var hosts sync.WaitGroup
	for _, s := range all {
		hosts.Go(func() {
			if err := s.Do(c.t.Context(), "PUT", "/internal/shutdown", nil, nil); err != nil {
				c.t.Error(err)
			}
			if _, err := s.WaitForEnd(c.Context()); err != nil {
				c.t.Error(err)
			}
			s.PowerCut()
		})
	}
	hosts.Wait()
}

// requireWaiting requires that the holder explains why it waits, and outwaits both grace periods.
func (c *failoverCluster) requireWaiting(reason string) {
	c.t.Helper()
	c.awaitState(c.holder, api.FailoverUnprotected, reason)
	c.Advance(state.ReleaseGrace)
	c.requireNoTakeover()
	c.awaitState(c.holder, api.FailoverUnprotected, "waits for the owner")
}

// requireOwnerResumes boots the owner, which must run db0 with all its data, and protect it again.
func (c *failoverCluster) requireOwnerResumes() {
	c.t.Helper()
	c.owner.MustStart()
	c.within(time.Minute, "the owner runs db0", func() bool { return c.runsOn(c.owner) })
	c.requireLastWrite()
	c.awaitState(c.owner, api.FailoverProtected, "")
}

// shortenGrace keeps the tests short that outwait cluster.failover_grace.
func (c *failoverCluster) shortenGrace() {
	fixture.Must(c.t, fixture.SetConfig(c.third, state.FailoverGrace, "30"))
}

func TestHolderTakesOverWithoutLossAfterACleanShutdown(t *testing.T) {
	takesOver := func(prepare func(c *failoverCluster)) func(*failoverCluster) {
		return func(c *failoverCluster) {
			prepare(c)
			c.writeAtExit()
			c.shutDown(c.owner)
			c.awaitState(c.third, api.FailoverClaimed, "has shut down")
			c.awaitTakeover(90*time.Second - time.Since(c.replication(c.id).Last.CapturedAt))
			c.requireLastWrite()
			if cause := c.replication(c.id).Promotion.Cause; cause != state.PromotedByShutdown {
				c.t.Errorf("the cause is %q", cause)
			}
			c.owner.MustStart()
			if m, _ := c.third.View().MemberByName("m2"); m.Maintenance == "" {
				c.awaitArmed(true)
			}
		}
	}
	failoverTestWithFiles(t, 2, map[string]func(*failoverCluster){
		"defaults": takesOver(func(*failoverCluster) {}),
		"the longest timeout, and no autostart": takesOver(func(c *failoverCluster) {
			c.changeTimeout(180)
			fixture.Must(c.t, c.patch(api.InstancePut{Config: api.ConfigMap{"boot.autostart": "false"}}))
		}),
		"the shutdown's evacuation stops it": takesOver(func(c *failoverCluster) {
			fixture.Must(c.t, c.patch(api.InstancePut{Config: api.ConfigMap{"cluster.evacuate": "stop"}}))
			fixture.Must(c.t, fixture.SetConfig(c.third, "core.shutdown_action", "evacuate"))
		}),
		"the owner leads, and is healed": takesOver(func(c *failoverCluster) {
			fixture.Must(c.t, fixture.SetConfig(c.third, "cluster.healing_threshold", "30"))
			_, err := fixture.TransferLeadership(c.third, c.owner.Host)
			fixture.Must(c.t, err)
		}),
	})
}

func TestHolderWaitsForAnOwnerThatHasShutDown(t *testing.T) {
	failoverTestWithFiles(t, 1, map[string]func(*failoverCluster){
		"if the last round has failed": func(c *failoverCluster) {
			c.writeAtExit()
			c.Net.Block("m2", "m3")
			c.shutDown(c.owner)
			c.Net.Heal()
			c.requireWaiting("its last round has failed")
			c.requireOwnerResumes()
		},
		"if the container has not stopped": func(c *failoverCluster) {
			c.owner.Containers.FailOn(func(action, _ string) error { return map[string]error{"stop": errors.New("ignored")}[action] })
			c.owner.Containers.Unkillable.Store(true)
			c.shutDown(c.owner)
			c.requireWaiting("has not stopped")
		},
		"if it was evacuated, as in a rollout": func(c *failoverCluster) {
			fixture.Must(c.t, c.patch(api.InstancePut{Config: api.ConfigMap{"cluster.evacuate": "stop"}}))
			fixture.Must(c.t, fixture.ChangeMemberState(c.third, "m2", "evacuate"))
			c.shutDown(c.owner)
			c.Advance(state.ReleaseGrace)
			c.requireNoTakeover()
			c.awaitState(c.third, api.FailoverInactive, "")
		},
		"if the container was stopped": func(c *failoverCluster) {
			fixture.Must(c.t, c.power("stop", false))
			c.shutDown(c.owner)
			c.Advance(state.ReleaseGrace)
			c.requireNoTakeover()
		},
	})
}

func TestShutdownOfAllMembersLosesNothing(t *testing.T) {
	testShutdownOfAll(t, []string{"3 1 2", "123"}, []string{"13"})
}

//test:long
func TestShutdownOfAllMembersLosesNothingInAnyOrder(t *testing.T) {
	testShutdownOfAll(t, []string{"1 2 3", "1 3 2", "2 1 3", "2 3 1", "3 1 2", "3 2 1", "123", "1 23"}, []string{"13", "12", "23"})
}

// testShutdownOfAll tries each order of the shutdowns with each pair that boots first. m2 is the owner, and m3 the holder. Members in
// one group shut down at the same time.
func testShutdownOfAll(t *testing.T, orders, boots []string) {
	cases := map[string]func(*failoverCluster){}
	for _, order := range orders {
		for _, boot := range boots {
			cases[fmt.Sprintf("shut down %s, boot %s", order, boot)] = func(c *failoverCluster) {
				servers := func(numbers string) (all []*clustertest.Server) {
					for _, n := range numbers {
						all = append(all, c.Servers()[n-'1'])
					}
					return all
				}
				c.shortenGrace()
				c.writeAtExit()
				for group := range strings.FieldsSeq(order) {
					c.shutDown(servers(group)...)
				}
				for _, s := range servers(boot) {
					s.MustStart()
				}
				c.Advance(90 * time.Second) // beyond the grace periods and a claim
				if c.replication(c.id).Promotion == nil && !c.owner.Runs() {
					c.awaitState(c.holder, api.FailoverUnprotected, "waits for the owner")
				}
				for _, s := range c.Servers() {
					if !s.Runs() {
						s.MustStart()
					}
				}
				c.within(time.Minute, "db0 runs", func() bool { return len(c.onNetwork(c.id)) == 1 })
				c.requireLastWrite()
			}
		}
	}
	failoverTestWithFiles(t, 1, cases)
}

func TestShutdownOfTheOthersAfterACrashOfTheHolderLosesNothing(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c := newFailoverClusterWithFiles(t, 1, "m1", "m2", "m3")
		c.shortenGrace()
		c.writeAtExit()
		c.holder.PowerCut()
		c.shutDown(c.third)
		c.shutDown(c.owner)
		c.holder.MustStart()
		c.third.MustStart()
		c.requireWaiting("all members have shut down")
		c.requireOwnerResumes()
	})
}

func TestEarlierRebootOfAVoterDoesNotPreventATakeoverAfterAPowerFailure(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c := newFailoverClusterWithFiles(t, 1, "m1", "m2", "m3")
		c.shortenGrace()
		fixture.Must(t, c.patch(api.InstancePut{Config: api.ConfigMap{state.ReplicationInterval: "1h"}}))
		c.Advance(5 * time.Second)
		c.shutDown(c.third)
		c.third.MustStart()
		c.Advance(10 * time.Second)
		c.blackOut()
		c.awaitTakeover(time.Minute)
	})
}

func TestOwnerThatShutsDownWithoutAQuorumTellsTheHolder(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c := newFailoverClusterWithFiles(t, 1, "m1", "m2", "m3", "m4", "m5")
		c.shortenGrace()
		c.writeAtExit()
		others := []*clustertest.Server{c.third, c.Servers()[3], c.Servers()[4]}
		for _, s := range others {
			s.PowerCut()
		}
		c.shutDown(c.owner)
		c.holder.PowerCut()
		for _, s := range append(others, c.holder) {
			s.MustStart()
		}
		c.requireWaiting("without a quorum")
		c.requireOwnerResumes()
	})
}

// The observer of the cluster fails a test in which db0 runs twice.
func TestOwnerThatReturnsFromAShutdownNeverRunsBesideTheHolder(t *testing.T) {
	cases := map[string]func(*failoverCluster){
		"in time": func(c *failoverCluster) {
			c.writeAtExit()
			c.shutDown(c.owner)
			c.Advance(state.ReleaseGrace / 2)
			c.requireOwnerResumes()
			c.Advance(state.ReleaseGrace / 2)
			c.requireUndisturbed()
		},
		"after it was healed": func(c *failoverCluster) {
			fixture.Must(c.t, fixture.SetConfig(c.third, "cluster.healing_threshold", "30"))
			c.writeAtExit()
			c.shutDown(c.owner)
			c.within(55*time.Second, "the healing", func() bool { return c.third.View().OwnerIsEvacuated(c.replication(c.id)) })
			c.owner.MustStart()
			c.awaitTakeover(time.Minute)
			c.requireLastWrite()
		},
		"into a partition": func(c *failoverCluster) {
			c.shutDown(c.owner)
			c.isolateOwner()
			c.owner.MustStart()
			c.awaitTakeover(90 * time.Second)
			if err := c.power("start", false); !errors.Is(err, api.NoQuorum) {
				c.t.Errorf("a start without a quorum: %v", err)
			}
			c.Net.Heal()
			c.awaitArmed(true)
		},
		"with the record of a lease that the holder renews": func(c *failoverCluster) {
			records := filepath.Join(c.owner.Dir(), "failover")
			saved := filepath.Join(c.t.TempDir(), "failover")
			fixture.Must(c.t, os.CopyFS(saved, os.DirFS(records)))
			c.shutDown(c.owner)
			files, _ := os.ReadDir(saved)
			for _, file := range files { // the power cut has undone the guard's last write
				data, _ := os.ReadFile(filepath.Join(saved, file.Name()))
				fixture.Must(c.t, os.WriteFile(filepath.Join(records, file.Name()), data, 0o600))
			}
			_, err := fixture.TransferLeadership(c.holder, c.third.Host)
			fixture.Must(c.t, err)
			c.Net.Cut("m1", "m2")
			c.owner.MustStart()
			c.within(90*time.Second, "db0 runs", func() bool { return len(c.onNetwork(c.id)) == 1 })
			c.Consistently(state.ReleaseGrace, "db0 keeps running", poll.True(func() bool { return len(c.onNetwork(c.id)) == 1 }))
		},
	}
	for delay := -3 * time.Second; delay <= 2*time.Second; delay += 500 * time.Millisecond {
		cases[fmt.Sprint(delay, " after the grace period")] = func(c *failoverCluster) {
			c.writeAtExit()
			c.shutDown(c.owner)
			c.Advance(state.ReleaseGrace + delay)
			c.owner.MustStart()
			c.awaitArmed(true)
			c.within(time.Minute, "db0 runs", func() bool { return len(c.onNetwork(c.id)) == 1 })
			c.requireLastWrite()
		}
	}
	failoverTestWithFiles(t, 1, cases)
}

// After incus admin shutdown, the host stays on the network without a daemon.
func TestOwnerThatShutsDownWithdrawsTheFloatingAddressOfAProtectedInstance(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c, _ := fixture.NewClusterWithOverlay(t, "10.9.0.1/24")
		owner, holder := c.Servers()[1], c.Servers()[2]
		post := fixture.InstanceOnOverlay("web")
		post.Config = protected("web").Config
		post.Devices["eth0"]["ipv4.address"] = "10.9.0.99"
		fixture.Must(t, owner.Run(c.Context(), "POST", "/1.0/instances?target=m2", post))
		forward := api.NetworkForwardsPost{ListenAddress: "198.51.100.1"}
		forward.Config = api.ConfigMap{api.ForwardTargetKey: "10.9.0.99"}
		fixture.Must(t, owner.Do(c.Context(), "POST", "/1.0/networks/net0/forwards", forward, nil))
		hasAddresses := func(s *clustertest.Server, want int) error {
			addresses, err := s.Hardware.Forwards.Addresses()
			return errors.Join(err, fixture.CheckEqual(len(addresses), want))
		}
		c.Eventually("the instance is protected", func() error {
			return errors.Join(hasAddresses(owner, 1), fixture.CheckEqual(owner.View().Replications()[0].Phase(), state.PhaseArmed))
		})
		fixture.Must(t, owner.Do(c.Context(), "PUT", "/internal/shutdown", nil, nil))
		fixture.Must(t, hasAddresses(owner, 0))
		c.EventuallyWithin(90*time.Second, "the takeover", func() error {
			return errors.Join(fixture.CheckRunning(holder, "web"), hasAddresses(holder, 1))
		})
	})
}
