package replicas_test

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"incusd/api"
	"incusd/client"
	"incusd/internal/clustertest"
	"incusd/internal/clustertest/fixture"
	"incusd/internal/state"
	"incusd/internal/state/lease"
	"incusd/internal/testenv/poll"
	"incusd/internal/workload/instances"
)

// A failoverCluster is a cluster of three. m2 runs the protected instances, whose replicas are on m3, and the unprotected "plain".
// An observer fails the test if a protected instance is on the network twice.
type failoverCluster struct {
	*clustertest.Cluster
	t                    *testing.T
	third, owner, holder *clustertest.Server
	id                   string // of db0
	ids                  []string
	clock                fixture.WallClock
	// onFailpoint, if set, is called at the failpoints of all members.
	onFailpoint atomic.Pointer[func(point string)]
}

func protected(name string) api.InstancesPost {
	post := fixture.EmptyInstance(name)
	post.Config = api.ConfigMap{state.ReplicationInterval: "1m", state.ReplicationTarget: "m3", state.ReplicationFailover: "auto"}
	return post
}

func newFailoverCluster(t *testing.T, count int) *failoverCluster {
	c := &failoverCluster{t: t}
	c.Cluster = fixture.NewClusterWithPool(t, 3, func(string) []func(*clustertest.Server) {
		return []func(*clustertest.Server){clustertest.WithClock(c.clock.Now), clustertest.OnFailpoint(func(point string) error {
			if f := c.onFailpoint.Load(); f != nil {
				(*f)(point)
			}
			return nil
		})}
	})
	fixture.AwaitRoles(c.Cluster, fixture.Voters("m1", "m2", "m3"))
	c.third, c.owner, c.holder = c.Servers()[0], c.Servers()[1], c.Servers()[2]
	c.protect(count)
	return c
}

// protect creates the instances, and starts the observer.
func (c *failoverCluster) protect(count int) {
	t := c.t
	fixture.Must(t, c.owner.Run(c.Context(), "POST", "/1.0/instances?target=m2", fixture.EmptyInstance("plain")))
	for n := range count {
		name := fmt.Sprint("db", n)
		post := protected(name)
		post.Config[state.ReplicationTarget] = c.holder.Host
		fixture.Must(t, c.owner.Run(c.Context(), "POST", "/1.0/instances?target=m2", post))
		c.ids = append(c.ids, fixture.InstanceRow(c.owner, name).ID)
	}
	c.id = c.ids[0]
	c.awaitArmed(true)

	done := make(chan struct{})
	var observer sync.WaitGroup
	observer.Go(func() {
		for ticker := time.NewTicker(100 * time.Millisecond); ; {
			select {
			case <-done:
				return
			case <-ticker.C:
			}
			for _, id := range c.ids {
				if hosts := c.onNetwork(id); len(hosts) > 1 {
					t.Errorf("an instance is on the network on %v", hosts)
					return
				}
			}
		}
	})
	t.Cleanup(func() {
		close(done)
		observer.Wait()
	})
}

func (c *failoverCluster) onNetwork(id string) (hosts []string) {
	for _, s := range c.Servers() {
		if s.OnNetwork(id) {
			hosts = append(hosts, s.Host)
		}
	}
	return hosts
}

// replication returns the newest row that a running member has.
func (c *failoverCluster) replication(id string) (newest *state.Replication) {
	for _, s := range c.Running() {
		if r, ok := s.StaleView().Replication(id); ok && (newest == nil || r.Protection.Seq > newest.Protection.Seq) {
			newest = r
		}
	}
	return newest
}

// within is EventuallyWithin for a predicate. A failure shows the state of db0.
func (c *failoverCluster) within(limit time.Duration, what string, holds func() bool) {
	c.t.Helper()
	if poll.Every(100*time.Millisecond, limit, poll.True(holds)) != nil {
		c.t.Fatalf("%s: not within %s; %v", what, limit, c.describe())
	}
}

// describe returns the state of db0, as the error of a failed check.
func (c *failoverCluster) describe() error {
	return fmt.Errorf("db0 is on %v, with %+v", c.onNetwork(c.id), c.replication(c.id))
}

func (c *failoverCluster) awaitArmed(armed bool) {
	c.t.Helper()
	c.within(3*time.Minute, fmt.Sprint("armed is ", armed), func() bool {
		return !slices.ContainsFunc(c.ids, func(id string) bool { return c.replication(id).Protection.Armed != armed })
	})
	c.Advance(time.Second) // the guard's first request may be under way
}

func (c *failoverCluster) status(s *clustertest.Server, id string) api.StatusCode {
	now, _ := s.Containers.State(id)
	return now.Status
}

func (c *failoverCluster) runsOn(s *clustertest.Server) bool {
	return !slices.ContainsFunc(c.ids, func(id string) bool { return !s.OnNetwork(id) || c.status(s, id) != api.Running })
}

// requireUndisturbed fails if the instances leave the owner's network for a moment in the time that a takeover would need.
func (c *failoverCluster) requireUndisturbed() {
	c.t.Helper()
	c.Consistently(2*lease.DefaultTimeout.Wait(), "db0 stays on the owner's network", func() error {
		if !slices.Equal(c.onNetwork(c.id), []string{c.owner.Host}) {
			return c.describe()
		}
		return nil
	})
}

// requireNoTakeover waits for the time that one would need.
func (c *failoverCluster) requireNoTakeover() {
	c.t.Helper()
	c.Consistently(2*lease.DefaultTimeout.Wait(), "db0 is not promoted", func() error {
		if r := c.replication(c.id); r.Promotion != nil {
			return fmt.Errorf("its promotion is %+v", r.Promotion)
		}
		return nil
	})
}

func (c *failoverCluster) awaitTakeover(limit time.Duration) {
	c.t.Helper()
	c.within(limit, "the holder runs the instances", func() bool { return c.runsOn(c.holder) })
}

func (c *failoverCluster) awaitFrozen() {
	c.t.Helper()
	c.within(lease.DefaultTimeout.Term()+time.Second, "db0 is fenced and frozen", func() bool {
		return !c.owner.OnNetwork(c.id) && c.status(c.owner, c.id) == api.Frozen
	})
}

func (c *failoverCluster) power(action string, force bool) error {
	return c.owner.Run(c.Context(), "PUT", "/1.0/instances/db0/state", api.InstanceStatePut{Action: action, Force: force})
}

func (c *failoverCluster) patch(put api.InstancePut) error {
	return c.owner.Run(c.Context(), "PATCH", "/1.0/instances/db0", map[string]any{"config": put.Config, "devices": put.Devices})
}

// awaitState waits for the state of db0's failover, and a part of its reason.
func (c *failoverCluster) awaitState(by *clustertest.Server, want, reason string) {
	c.t.Helper()
	c.within(time.Minute, want+": "+reason, func() bool {
		view := by.StaleView()
		r, _ := view.Replication(c.id)
		got, why := view.FailoverState(r, time.Now())
		return got == want && strings.Contains(why, reason)
	})
}

func (c *failoverCluster) isolateOwner() { c.Net.Isolate("m2", "m1", "m3") }

func failoverTest(t *testing.T, count int, cases map[string]func(f *failoverCluster)) {
	for name, run := range cases {
		t.Run(name, func(t *testing.T) { fixture.Virtual(t, func(t *testing.T) { run(newFailoverCluster(t, count)) }) })
	}
}

func TestHolderTakesOverThirtyInstancesWithinThirtySeconds(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c := newFailoverCluster(t, 30)
		c.owner.PowerCut()
		c.awaitTakeover(30 * time.Second)
		audited := slices.DeleteFunc(c.holder.View().AuditAfter(0), func(e *api.AuditEntry) bool {
			return e.Detail != state.PromotedByFailover
		})
		if len(audited) != 30 {
			t.Errorf("the audit log has %d failovers", len(audited))
		}
	})
}

func TestFailoverReachesAWebhookOnceAlthoughTheOwnerHasLed(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c := newFailoverCluster(t, 1)
		webhook := fixture.NewWebhook(c.Cluster)
		_, err := fixture.TransferLeadership(c.third, c.owner.Host)
		fixture.Must(t, err)
		c.owner.PowerCut()
		c.awaitTakeover(time.Minute)
		webhook.AwaitOne("instance-promoted", "cause", state.PromotedByFailover)

		c.owner.MustStart()         // and applies the entry of the takeover
		c.Advance(15 * time.Second) // a second event would arrive
		event := webhook.AwaitOne("instance-promoted", "cause", state.PromotedByFailover)
		if event.Source != "/1.0/instances/db0" || event.Context["old_location"] != "m2" || event.Context["location"] != "m3" {
			t.Errorf("the webhook has %+v", event)
		}
	})
}

func TestHolderTakesOverFromAFailedOwner(t *testing.T) {
	returns := func(c *failoverCluster) {
		c.within(time.Minute, "the former owner kills its container", func() bool { return c.status(c.owner, c.id) == api.Stopped })
		c.awaitArmed(true)
		if c.owner.Guard.Runs() || !c.holder.Guard.Runs() || !c.runsOn(c.holder) {
			c.t.Error("the protection has not moved to the new owner")
		}
	}
	partitioned := func(cut func(c *failoverCluster)) func(*failoverCluster) {
		return func(c *failoverCluster) {
			cut(c)
			c.awaitFrozen()
			if err := c.power("unfreeze", false); !errors.Is(err, api.NoQuorum) {
				c.t.Errorf("resuming without a lease: %v", err)
			}
			c.awaitTakeover(15 * time.Second)
			if plain := fixture.StaleInstanceRow(c.owner, "plain").ID; !c.owner.OnNetwork(plain) || c.status(c.owner, plain) != api.Running {
				c.t.Error("the unprotected instance was affected")
			}
			c.Net.Heal()
			returns(c)
		}
	}
	failoverTest(t, 1, map[string]func(*failoverCluster){
		"partition": partitioned((*failoverCluster).isolateOwner),
		"owner cannot receive": partitioned(func(c *failoverCluster) {
			c.Net.CutOneWay("m1", "m2")
			c.Net.CutOneWay("m3", "m2")
		}),
		"daemon and guard dead": func(c *failoverCluster) {
			c.owner.Kill()
			c.owner.Guard.Kill()
			c.awaitTakeover(30 * time.Second)
			c.owner.MustStart()
			returns(c)
		},
		"owner reboots into a partition": func(c *failoverCluster) {
			c.owner.PowerCut()
			c.awaitTakeover(30 * time.Second)
			c.isolateOwner()
			c.owner.MustStart()
			c.Consistently(lease.DefaultTimeout.Wait(), "the former owner starts nothing", poll.True(func() bool { return !c.owner.OnNetwork(c.id) }))
			if err := c.power("start", false); !errors.Is(err, api.NoQuorum) {
				c.t.Errorf("starting without a lease: %v", err)
			}
			c.Net.Heal()
			returns(c)
		},
		"healing during the claim": func(c *failoverCluster) {
			fixture.Must(c.t, fixture.SetConfig(c.third, "cluster.offline_threshold", "11"))
			fixture.Must(c.t, fixture.SetConfig(c.third, "cluster.healing_threshold", "11"))
			c.owner.PowerCut()
			c.awaitTakeover(30 * time.Second)
		},
		"holder restarts during its claim": func(c *failoverCluster) {
			c.isolateOwner()
			c.within(10*time.Second, "a claim", func() bool { return c.replication(c.id).Protection.Claimed })
			c.Advance(lease.DefaultTimeout.Wait() / 2)
			c.holder.PowerCut()
			c.holder.MustStart()
			c.awaitTakeover(40 * time.Second)
		},
		"forced removal of an online owner waits for the lease": func(c *failoverCluster) {
			c.owner.Kill() // it never learns of the removal, and is not yet offline
			c.Eventually("the removal", func() error { return fixture.RemoveMember(c.Context(), c.third, "m2", true) })
			c.awaitTakeover(30 * time.Second)
		},
		"promotion after a recovery waits for the lease": func(c *failoverCluster) {
			c.third.PowerCut()
			c.owner.Kill()
			c.Advance(lease.DefaultTimeout.Term()) // the guard lives on the holder's promise
			fixture.RecoverOn(c.Cluster, c.holder)
			body := state.ReplicaPromote{Instance: c.id, Epoch: c.replication(c.id).Epoch}
			fixture.Must(c.t, c.holder.Propose(c.Context(), state.KindReplicaPromote, body))
			c.awaitTakeover(30 * time.Second)
		},
		"manual promotion waits for the lease": func(c *failoverCluster) {
			c.isolateOwner()
			c.Eventually("the promotion", func() error {
				request := state.ReplicaPromote{Instance: c.id, Epoch: c.replication(c.id).Epoch}
				return c.holder.Propose(c.Context(), state.KindReplicaPromote, request)
			})
			c.awaitTakeover(30 * time.Second)
		},
	})
}

func TestSingleFailuresDoNotDisturbAProtectedInstance(t *testing.T) {
	undisturbed := func(fault func(c *failoverCluster)) func(*failoverCluster) {
		return func(c *failoverCluster) {
			fault(c)
			c.requireUndisturbed()
		}
	}
	failoverTest(t, 1, map[string]func(*failoverCluster){
		"daemon dead":      undisturbed(func(c *failoverCluster) { c.owner.Kill() }),
		"guard dead":       undisturbed(func(c *failoverCluster) { c.owner.Guard.Kill() }),
		"holder dead":      undisturbed(func(c *failoverCluster) { c.holder.PowerCut() }),
		"holder unreached": undisturbed(func(c *failoverCluster) { c.Net.Cut("m2", "m3") }),
		"quorum lost": undisturbed(func(c *failoverCluster) {
			c.owner.Kill()
			c.third.PowerCut()
		}),
		"rolling restart": undisturbed(func(c *failoverCluster) {
			for _, s := range c.Servers() {
				s.Stop()
				c.requireUndisturbed()
				s.MustStart()
				c.Leader()
			}
		}),
		"reboot from inside": undisturbed(func(c *failoverCluster) {
			c.owner.Containers.Halt(c.id, true)
			c.within(time.Second, "the restart", func() bool { return c.runsOn(c.owner) })
			c.requireUndisturbed()
			c.isolateOwner() // its new interface has a fence
			c.awaitFrozen()
			c.Net.Heal()
			c.within(8*time.Second, "the claim is cancelled", func() bool { return c.runsOn(c.owner) })
		}),
		"guard dies during a restart": undisturbed(func(c *failoverCluster) {
			c.onFailpoint.Store(new(func(point string) {
				if point == instances.PointStartRecorded {
					c.owner.Guard.Kill()
				}
			}))
			fixture.Must(c.t, c.power("restart", true))
			c.within(lease.DefaultTimeout.RenewInterval(), "the new guard's first renewal", func() bool { return c.runsOn(c.owner) })
		}),
		"certificates renewed while the guard is alone": undisturbed(func(c *failoverCluster) {
			former := fixture.Fingerprints(c.t, c.Cluster)
			c.owner.Kill()
			c.clock.SetDaysAhead(10*365 - 100)
			fixture.RequireRenewed(c.t, c.Cluster, &c.clock, former)
			for _, s := range c.Running() { // closes the guard's connections
				s.Stop()
				s.MustStart()
			}
		}),
		"holder cannot record a claim, then quorum lost": undisturbed(func(c *failoverCluster) {
			fixture.Must(c.t, os.MkdirAll(filepath.Join(c.holder.Dir(), "failover", "claims.json"), 0o700))
			c.isolateOwner()
			c.requireNoTakeover()
			c.Net.Heal()
			c.Advance(lease.DefaultTimeout.Term()) // the guard renews the lease
			c.owner.Kill()
			c.third.PowerCut()
		}),
		"switch dead": undisturbed(func(c *failoverCluster) {
			c.isolateOwner()
			c.Net.Cut("m1", "m3")
			c.awaitFrozen()
			c.requireNoTakeover()
			c.Net.Heal()
			c.within(15*time.Second, "the thaw", func() bool { return c.runsOn(c.owner) })
		}),
		"host reboots with the holder's promise only": undisturbed(func(c *failoverCluster) {
			c.Net.Isolate("m1", "m2", "m3")
			c.Net.Block("m3", "m2")
			c.owner.PowerCut()
			c.owner.MustStart()
			c.within(time.Minute, "the start", func() bool { return c.runsOn(c.owner) })
		}),
	})
}

func TestGuardThatAStartLaunchesRenewsAllFences(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c := newFailoverCluster(t, 2)
		c.owner.Guard.Kill()
		fixture.Must(t, c.owner.Run(c.Context(), "PUT", "/1.0/instances/db1/state", api.InstanceStatePut{Action: "restart", Force: true}))
		c.owner.Kill()
		c.requireUndisturbed()
	})
}

//test:quick
func TestTwoServersAndAWitnessKeepAProtectedInstanceRunning(t *testing.T) {
	for name, run := range map[string]func(c *failoverCluster){
		"owner lost while it leads": func(c *failoverCluster) {
			if !c.owner.Leads() {
				_, err := fixture.TransferLeadership(c.holder, "m2")
				fixture.Must(c.t, err)
			}
			c.owner.PowerCut()
			c.awaitTakeover(30 * time.Second)
		},
		"link between the servers lost": func(c *failoverCluster) {
			c.Net.Cut("m1", "m2")
			c.requireUndisturbed()
		},
		"witness lost": func(c *failoverCluster) {
			c.awaitState(c.holder, api.FailoverProtected, "")
			c.third.PowerCut()
			c.requireUndisturbed()
			c.awaitState(c.holder, api.FailoverUnprotected, "no quorum without the owner")
		},
	} {
		t.Run(name, func(t *testing.T) {
			fixture.Virtual(t, func(t *testing.T) {
				c := &failoverCluster{t: t}
				c.Cluster, c.holder, c.owner, c.third = fixture.NewClusterWithWitness(t)
				c.protect(1)
				run(c)
			})
		})
	}
}

func TestDisarmedInstanceIsNotTakenOver(t *testing.T) {
	disarmed := func(disarm func(c *failoverCluster) error) func(*failoverCluster) {
		return func(c *failoverCluster) {
			fixture.Must(c.t, disarm(c))
			c.awaitArmed(false)
			c.within(5*time.Second, "the guard exits", func() bool { return !c.owner.Guard.Runs() })
			running := c.runsOn(c.owner)
			c.isolateOwner()
			c.requireNoTakeover()
			if running != c.runsOn(c.owner) {
				c.t.Error("a disarmed instance was fenced")
			}
		}
	}
	failoverTest(t, 1, map[string]func(*failoverCluster){
		"stopped": disarmed(func(c *failoverCluster) error { return c.power("stop", false) }),
		"paused":  disarmed(func(c *failoverCluster) error { return fixture.SetConfig(c.third, state.FailoverPaused, "true") }),
		"manual": disarmed(func(c *failoverCluster) error {
			return c.patch(api.InstancePut{Config: api.ConfigMap{state.ReplicationFailover: "manual"}})
		}),
		"stopped by an evacuation": disarmed(func(c *failoverCluster) error {
			fixture.Must(c.t, c.patch(api.InstancePut{Config: api.ConfigMap{"cluster.evacuate": "stop"}}))
			return fixture.ChangeMemberState(c.third, "m2", "evacuate")
		}),
		"paused while the owner's daemon is dead": func(c *failoverCluster) {
			c.owner.Kill()
			c.Eventually("the pause", func() error { return fixture.SetConfig(c.third, state.FailoverPaused, "true") })
			c.Advance(2 * lease.DefaultTimeout.RenewInterval()) // the guard learns of the pause
			c.isolateOwner()
			c.requireUndisturbed()
		},
		"holder is shutting down": func(c *failoverCluster) {
			slow := fixture.EmptyInstance("slow")
			slow.Config = api.ConfigMap{"boot.host_shutdown_timeout": "60"}
			fixture.Must(c.t, c.holder.Run(c.Context(), "POST", "/1.0/instances?target=m3", slow))
			c.holder.Containers.FailOn(func(action, _ string) error { return map[string]error{"stop": errors.New("ignored")}[action] })
			var shutdown sync.WaitGroup
			defer shutdown.Wait()
			shutdown.Go(func() { _ = c.holder.Do(c.Context(), "PUT", "/internal/shutdown", nil, nil) })
			c.isolateOwner()
			c.requireNoTakeover()
		},
		"replica too old": func(c *failoverCluster) {
			fixture.Must(c.t, c.patch(api.InstancePut{Config: api.ConfigMap{state.ReplicationMaxAge: "2m"}}))
			c.owner.Kill()
			c.Advance(2 * time.Minute) // the replica exceeds its maximum age
			c.owner.PowerCut()
			c.requireNoTakeover()
		},
		"holder without the parent of a NIC": func(c *failoverCluster) {
			setNIC := func(device api.ConfigMap) {
				fixture.Must(c.t, c.patch(api.InstancePut{Devices: map[string]api.ConfigMap{"eth9": device}}))
				fixture.Must(c.t, c.owner.Run(c.Context(), "POST", "/1.0/instances/db0/replica", api.ReplicaPost{Action: api.ReplicaSync}))
			}
			c.holder.Containers.SetMissing("absent0")
			setNIC(api.ConfigMap{"type": "nic", "nictype": "bridged", "parent": "absent0"})
			c.awaitState(c.third, api.FailoverUnprotected, `the parent "absent0" is missing`)
			c.awaitArmed(false)
			setNIC(api.ConfigMap{"type": "none"})
			c.awaitState(c.third, api.FailoverProtected, "")
		},
		"kernel without a fence": func(c *failoverCluster) {
			fixture.Must(c.t, c.power("stop", false))
			c.awaitArmed(false)
			c.owner.Guard.SetUnsupported(errors.New("no BPF"))
			fixture.Must(c.t, c.power("start", false))
			c.within(5*time.Second, "the problem", func() bool {
				return strings.Contains(c.replication(c.id).Protection.Problem, "no BPF")
			})
			c.requireUndisturbed()
			fixture.RequireWarning(c.Cluster, state.WarnFailover, api.WarningNew)
			if !fixture.FindingCodes(c.t, c.third)["unprotected"] {
				c.t.Error("the doctor does not report the instance")
			}
			c.owner.Guard.SetUnsupported(nil)
			c.awaitArmed(true)
		},
	})
}

func TestProtectionFollowsAnInstance(t *testing.T) {
	follows := func(change func(c *failoverCluster) error) func(*failoverCluster) {
		return func(c *failoverCluster) {
			fixture.Must(c.t, change(c))
			c.awaitArmed(true)
			c.requireNoTakeover()
			c.owner = fixture.ServerNamed(c.Cluster, c.third.View().MemberName(c.replication(c.id).Owner))
			c.requireUndisturbed()
			for _, s := range c.Servers() {
				if s.Guard.Runs() != (s == c.owner) {
					c.t.Errorf("%s has a guard: %v", s.Host, s.Guard.Runs())
				}
			}
			c.owner.Kill()
			c.owner.Guard.Kill()
			c.within(lease.DefaultTimeout.Term(), "the fence closes", func() bool { return !c.owner.OnNetwork(c.id) })
		}
	}
	failoverTest(t, 1, map[string]func(*failoverCluster){
		"move": follows(func(c *failoverCluster) error {
			return c.owner.Run(c.Context(), "POST", "/1.0/instances/db0?target=m1", api.InstancePost{Migration: true, Refresh: true})
		}),
		"evacuation": follows(func(c *failoverCluster) error {
			fixture.Must(c.t, c.patch(api.InstancePut{Config: api.ConfigMap{"cluster.evacuate": "migrate"}}))
			return fixture.ChangeMemberState(c.third, "m2", "evacuate")
		}),
		"rename": follows(func(c *failoverCluster) error {
			fixture.Must(c.t, c.power("stop", false))
			fixture.Must(c.t, c.owner.Run(c.Context(), "POST", "/1.0/instances/db0", api.InstancePost{Name: "renamed"}))
			return c.owner.Run(c.Context(), "PUT", "/1.0/instances/renamed/state", api.InstanceStatePut{Action: "start"})
		}),
		"snapshot restore": follows(func(c *failoverCluster) error {
			fixture.Must(c.t, c.owner.Run(c.Context(), "POST", "/1.0/instances/db0/snapshots", map[string]string{"name": "s"}))
			return c.owner.Run(c.Context(), "PUT", "/1.0/instances/db0", api.InstancePut{Restore: "s"})
		}),
		"replication off and on": follows(func(c *failoverCluster) error {
			fixture.Must(c.t, c.patch(api.InstancePut{Config: api.ConfigMap{state.ReplicationFailover: "", state.ReplicationInterval: ""}}))
			return c.patch(api.InstancePut{Config: protected("").Config})
		}),
	})
}

func TestForcedStartNeedsNoLease(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c := newFailoverCluster(t, 1)
		c.third.PowerCut()
		c.holder.PowerCut()
		c.awaitFrozen()
		fixture.Must(t, c.power("unfreeze", true))
		c.requireUndisturbed()
		c.owner.PowerCut()
		c.owner.MustStart()
		c.within(time.Minute, "the start", func() bool { return c.power("start", true) == nil })
		c.requireUndisturbed()
		c.third.MustStart()
		c.requireUndisturbed()
		c.isolateOwner() // the lease applies again
		c.awaitFrozen()
	})
}

func TestRecoveryThatForgetsATakeoverDoesNotRenew(t *testing.T) {
	forgets := func(c *failoverCluster) {
		c.isolateOwner()
		c.awaitTakeover(30 * time.Second)
		fixture.RecoverOn(c.Cluster, c.owner)
		if err := c.power("unfreeze", false); !errors.Is(err, api.Conflict) {
			c.t.Errorf("resuming after the recovery: %v", err)
		}
		c.Consistently(lease.DefaultTimeout.Wait(), "the lease is not renewed", poll.True(func() bool { return !c.owner.OnNetwork(c.id) }))
	}
	failoverTest(t, 1, map[string]func(*failoverCluster){
		"until a forced start": func(c *failoverCluster) {
			forgets(c)
			c.holder.PowerCut()
			fixture.Must(c.t, c.power("unfreeze", true))
			c.requireUndisturbed()
		},
		"until the holder has rejoined": func(c *failoverCluster) {
			forgets(c)
			c.Net.Heal()
			fixture.Must(c.t, c.holder.Join(c.Context(), fixture.ReplacementToken(c.owner, "m3")))
			c.within(10*time.Second, "the thaw", func() bool { return c.runsOn(c.owner) })
		},
		"and the autostart waits": func(c *failoverCluster) {
			for _, s := range c.Servers() {
				s.PowerCut()
			}
			fixture.RecoverOn(c.Cluster, c.owner)
			c.Consistently(time.Minute, "no start without a confirmation", poll.True(func() bool { return !c.runsOn(c.owner) }))
			fixture.Must(c.t, fixture.RemoveMember(c.Context(), c.owner, "m3", true))
			c.within(10*time.Second, "the start", func() bool { return c.runsOn(c.owner) })
		},
		"until the holder is removed": func(c *failoverCluster) {
			forgets(c)
			c.holder.PowerCut()
			fixture.Must(c.t, fixture.RemoveMember(c.Context(), c.owner, "m3", true))
			c.within(5*time.Second, "the thaw", func() bool { return c.runsOn(c.owner) })
		},
	})
}

func TestProtectionIsRefusedWhereTheFenceWouldNotHold(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c := newFailoverCluster(t, 1)
		refused := func(err error, want string) {
			t.Helper()
			if err == nil || !strings.Contains(err.Error(), want) {
				t.Errorf("got %v, want %q", err, want)
			}
		}
		for want, device := range map[string]api.ConfigMap{
			`disk "x" is a path on the host`: {"type": "disk", "source": "/", "path": "/mnt"},
			`NIC "x" is of type macvlan`:     {"type": "nic", "nictype": "macvlan", "parent": "lo"},
			`proxy device "x"`:               {"type": "proxy", "listen": "tcp:127.0.0.1:80", "connect": "tcp:127.0.0.1:80"},
			`unix-char device "x"`:           {"type": "unix-char", "path": "/dev/null"},
		} {
			devices := map[string]api.ConfigMap{"x": device}
			refused(c.patch(api.InstancePut{Devices: devices}), want)
			refused(c.owner.Run(c.Context(), "PUT", "/1.0/profiles/default", api.ProfilePut{Devices: devices}), want)
			post := protected("new")
			post.Devices["x"] = device
			refused(c.owner.Run(c.Context(), "POST", "/1.0/instances?target=m2", post), want)
		}
		refused(c.patch(api.InstancePut{Config: api.ConfigMap{"raw.lxc": "lxc.net.1.type=empty"}}), "raw.lxc")
		refused(c.patch(api.InstancePut{Config: api.ConfigMap{state.ReplicationMaxAge: "1m"}}), "at least twice")
	})
}

func TestOneKeyInAProfileProtectsTheContainersThatCanBeProtected(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c := newFailoverCluster(t, 1)
		profile := api.ProfilePut{Config: api.ConfigMap{state.ReplicationFailover: "auto"}}
		fixture.Must(t, c.owner.Run(c.Context(), "PUT", "/1.0/profiles/default", profile))
		job := fixture.EmptyInstance("job")
		job.Ephemeral = true
		fixture.Must(t, c.owner.Run(c.Context(), "POST", "/1.0/instances?target=m2", job))
		var listed []api.Replica // db0, job and plain
		c.within(time.Minute, "the protection", func() bool {
			fixture.Must(t, c.owner.Do(c.Context(), "GET", "/1.0/replicas?recursion=1", nil, &listed))
			return len(listed) == 3 && listed[2].Failover == api.FailoverProtected
		})
		if listed[1].Failover != api.FailoverUnprotected || listed[1].Ineligible == "" || listed[2].Interval != "1m0s" {
			t.Errorf("the replicas are %+v", listed)
		}
	})
}

func TestEvacuationAndRemovalSayWhatHappensToFailover(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		f := newFailoverCluster(t, 1)
		maintain := func(action string) {
			fixture.Must(t, f.owner.Run(f.Context(), "POST", "/1.0/cluster/members/m3/state", api.ClusterMemberStatePost{Action: action}))
		}
		maintain("evacuate")
		f.awaitState(f.owner, api.FailoverUnprotected, "incus cluster restore m3")
		maintain("restore")

		var warnings []string
		c := f.owner.ClientWith(client.Options{OnWarning: func(text string) { warnings = append(warnings, text) }})
		fixture.Must(t, c.RemoveMember(f.Context(), f.third.Host, false, false))
		if len(warnings) != 1 || !strings.Contains(warnings[0], `it ends for 1 of the instances, such as "db0"`) {
			t.Errorf("warnings: %q", warnings)
		}
		fixture.RequireMentions(t, fixture.EvacuateAndRemove(f.owner, f.holder.Host),
			"incus config set db0 replication.failover=manual, then incus config unset db0 replication.interval")
	})
}
