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
	b := &failoverCluster{t: t}
	b.Cluster = fixture.NewClusterWithPool(t, 3, func(string) []func(*clustertest.Server) {
		return []func(*clustertest.Server){clustertest.WithClock(b.clock.Now), clustertest.OnFailpoint(func(point string) error {
			if f := b.onFailpoint.Load(); f != nil {
				(*f)(point)
			}
			return nil
		})}
	})
	fixture.AwaitRoles(b.Cluster, fixture.Voters("m1", "m2", "m3"))
	b.third, b.owner, b.holder = b.Servers()[0], b.Servers()[1], b.Servers()[2]
	b.protect(count)
	return b
}

// protect creates the instances, and starts the observer.
func (b *failoverCluster) protect(count int) {
	t := b.t
	fixture.Must(t, b.owner.Run(b.Context(), "POST", "/1.0/instances?target=m2", fixture.EmptyInstance("plain")))
	for n := range count {
		name := fmt.Sprint("db", n)
		post := protected(name)
		post.Config[state.ReplicationTarget] = b.holder.Host
		fixture.Must(t, b.owner.Run(b.Context(), "POST", "/1.0/instances?target=m2", post))
		b.ids = append(b.ids, fixture.InstanceRow(b.owner, name).ID)
	}
	b.id = b.ids[0]
	b.awaitArmed(true)

	done := make(chan struct{})
	var observer sync.WaitGroup
	observer.Go(func() {
		for ticker := time.NewTicker(100 * time.Millisecond); ; {
			select {
			case <-done:
				return
			case <-ticker.C:
			}
			for _, id := range b.ids {
				if hosts := b.onNetwork(id); len(hosts) > 1 {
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

func (b *failoverCluster) onNetwork(id string) (hosts []string) {
	for _, s := range b.Servers() {
		if s.OnNetwork(id) {
			hosts = append(hosts, s.Host)
		}
	}
	return hosts
}

// replication returns the newest row that a running member has.
func (b *failoverCluster) replication(id string) (newest *state.Replication) {
	for _, s := range b.Running() {
		if r, ok := s.View().Replication(id); ok && (newest == nil || r.Protection.Seq > newest.Protection.Seq) {
			newest = r
		}
	}
	return newest
}

// within waits for a condition that may take longer than Eventually allows.
func (b *failoverCluster) within(limit time.Duration, what string, holds func() bool) {
	b.t.Helper()
	for end := time.Now().Add(limit); !holds(); time.Sleep(100 * time.Millisecond) {
		if time.Now().After(end) {
			b.t.Fatalf("%s: not within %s; db0 is on %v, with %+v", what, limit, b.onNetwork(b.id), b.replication(b.id))
		}
	}
}

func (b *failoverCluster) awaitArmed(armed bool) {
	b.t.Helper()
	b.within(3*time.Minute, fmt.Sprint("armed is ", armed), func() bool {
		return !slices.ContainsFunc(b.ids, func(id string) bool { return b.replication(id).Protection.Armed != armed })
	})
	time.Sleep(time.Second)
}

func (b *failoverCluster) status(s *clustertest.Server, id string) api.StatusCode {
	now, _ := s.Containers.State(id)
	return now.Status
}

func (b *failoverCluster) runsOn(s *clustertest.Server) bool {
	return !slices.ContainsFunc(b.ids, func(id string) bool { return !s.OnNetwork(id) || b.status(s, id) != api.Running })
}

// requireUndisturbed fails if the instances leave the owner's network for a moment in the time that a takeover would need.
func (b *failoverCluster) requireUndisturbed() {
	b.t.Helper()
	for end := time.Now().Add(2 * lease.DefaultTimeout.Wait()); time.Now().Before(end); time.Sleep(100 * time.Millisecond) {
		if !slices.Equal(b.onNetwork(b.id), []string{b.owner.Host}) {
			b.t.Fatalf("db0 is on %v, with %+v", b.onNetwork(b.id), b.replication(b.id))
		}
	}
}

// requireNoTakeover waits for the time that one would need.
func (b *failoverCluster) requireNoTakeover() {
	b.t.Helper()
	time.Sleep(2 * lease.DefaultTimeout.Wait())
	if r := b.replication(b.id); r.Promotion != nil {
		b.t.Fatalf("db0 was promoted: %+v", r.Promotion)
	}
}

func (b *failoverCluster) awaitTakeover(limit time.Duration) {
	b.t.Helper()
	b.within(limit, "the holder runs the instances", func() bool { return b.runsOn(b.holder) })
}

func (b *failoverCluster) awaitFrozen() {
	b.t.Helper()
	b.within(lease.DefaultTimeout.Term()+time.Second, "db0 is fenced and frozen", func() bool {
		return !b.owner.OnNetwork(b.id) && b.status(b.owner, b.id) == api.Frozen
	})
}

func (b *failoverCluster) power(action string, force bool) error {
	return b.owner.Run(b.Context(), "PUT", "/1.0/instances/db0/state", api.InstanceStatePut{Action: action, Force: force})
}

func (b *failoverCluster) patch(put api.InstancePut) error {
	return b.owner.Run(b.Context(), "PATCH", "/1.0/instances/db0", map[string]any{"config": put.Config, "devices": put.Devices})
}

// awaitState waits for the state of db0's failover, and a part of its reason.
func (b *failoverCluster) awaitState(by *clustertest.Server, want, reason string) {
	b.t.Helper()
	b.within(time.Minute, want+": "+reason, func() bool {
		view := by.View()
		r, _ := view.Replication(b.id)
		got, why := view.FailoverState(r, time.Now())
		return got == want && strings.Contains(why, reason)
	})
}

func (b *failoverCluster) isolateOwner() { b.Net.Isolate("m2", "m1", "m3") }

func failoverTest(t *testing.T, count int, cases map[string]func(b *failoverCluster)) {
	for name, run := range cases {
		t.Run(name, func(t *testing.T) { fixture.Virtual(t, func(t *testing.T) { run(newFailoverCluster(t, count)) }) })
	}
}

func TestHolderTakesOverThirtyInstancesWithinThirtySeconds(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		b := newFailoverCluster(t, 30)
		b.owner.PowerCut()
		b.awaitTakeover(30 * time.Second)
		audited := slices.DeleteFunc(b.holder.View().AuditAfter(0), func(e *api.AuditEntry) bool { return e.Detail != state.PromotedByFailover })
		if len(audited) != 30 {
			t.Errorf("the audit log has %d failovers", len(audited))
		}
	})
}

func TestHolderTakesOverFromAFailedOwner(t *testing.T) {
	returns := func(b *failoverCluster) {
		b.within(time.Minute, "the former owner kills its container", func() bool { return b.status(b.owner, b.id) == api.Stopped })
		b.awaitArmed(true)
		if b.owner.Guard.Runs() || !b.holder.Guard.Runs() || !b.runsOn(b.holder) {
			b.t.Error("the protection has not moved to the new owner")
		}
	}
	partitioned := func(cut func(b *failoverCluster)) func(*failoverCluster) {
		return func(b *failoverCluster) {
			cut(b)
			b.awaitFrozen()
			if err := b.power("unfreeze", false); !errors.Is(err, api.NoQuorum) {
				b.t.Errorf("resuming without a lease: %v", err)
			}
			b.awaitTakeover(15 * time.Second)
			if plain := fixture.InstanceRow(b.owner, "plain").ID; !b.owner.OnNetwork(plain) || b.status(b.owner, plain) != api.Running {
				b.t.Error("the unprotected instance was affected")
			}
			b.Net.Heal()
			returns(b)
		}
	}
	failoverTest(t, 1, map[string]func(*failoverCluster){
		"partition": partitioned((*failoverCluster).isolateOwner),
		"owner cannot receive": partitioned(func(b *failoverCluster) {
			b.Net.CutOneWay("m1", "m2")
			b.Net.CutOneWay("m3", "m2")
		}),
		"daemon and guard dead": func(b *failoverCluster) {
			b.owner.Kill()
			b.owner.Guard.Kill()
			b.awaitTakeover(30 * time.Second)
			b.owner.MustStart()
			returns(b)
		},
		"owner reboots into a partition": func(b *failoverCluster) {
			b.owner.PowerCut()
			b.awaitTakeover(30 * time.Second)
			b.isolateOwner()
			b.owner.MustStart()
			time.Sleep(lease.DefaultTimeout.Wait())
			if err := b.power("start", false); !errors.Is(err, api.NoQuorum) {
				b.t.Errorf("starting without a lease: %v", err)
			}
			b.Net.Heal()
			returns(b)
		},
		"healing during the claim": func(b *failoverCluster) {
			fixture.Must(b.t, fixture.SetConfig(b.third, "cluster.offline_threshold", "11"))
			fixture.Must(b.t, fixture.SetConfig(b.third, "cluster.healing_threshold", "11"))
			b.owner.PowerCut()
			b.awaitTakeover(30 * time.Second)
		},
		"holder restarts during its claim": func(b *failoverCluster) {
			b.isolateOwner()
			b.within(10*time.Second, "a claim", func() bool { return b.replication(b.id).Protection.Claimed })
			time.Sleep(lease.DefaultTimeout.Wait() / 2)
			b.holder.PowerCut()
			b.holder.MustStart()
			b.awaitTakeover(40 * time.Second)
		},
		"forced removal of an online owner waits for the lease": func(b *failoverCluster) {
			b.owner.Kill() // it never learns of the removal, and is not yet offline
			b.Eventually("the removal", func() error { return fixture.RemoveMember(b.Context(), b.third, "m2", true) })
			b.awaitTakeover(30 * time.Second)
		},
		"promotion after a recovery waits for the lease": func(b *failoverCluster) {
			b.third.PowerCut()
			b.owner.Kill()
			time.Sleep(lease.DefaultTimeout.Term()) // the guard lives on the holder's promise
			fixture.RecoverOn(b.Cluster, b.holder)
			fixture.Must(b.t, b.holder.Propose(b.Context(), state.KindReplicaPromote, state.ReplicaPromote{Instance: b.id, Epoch: b.replication(b.id).Epoch}))
			b.awaitTakeover(30 * time.Second)
		},
		"manual promotion waits for the lease": func(b *failoverCluster) {
			b.isolateOwner()
			b.Eventually("the promotion", func() error {
				return b.holder.Propose(b.Context(), state.KindReplicaPromote, state.ReplicaPromote{Instance: b.id, Epoch: b.replication(b.id).Epoch})
			})
			b.awaitTakeover(30 * time.Second)
		},
	})
}

func TestSingleFailuresDoNotDisturbAProtectedInstance(t *testing.T) {
	undisturbed := func(fault func(b *failoverCluster)) func(*failoverCluster) {
		return func(b *failoverCluster) {
			fault(b)
			b.requireUndisturbed()
		}
	}
	failoverTest(t, 1, map[string]func(*failoverCluster){
		"daemon dead":      undisturbed(func(b *failoverCluster) { b.owner.Kill() }),
		"guard dead":       undisturbed(func(b *failoverCluster) { b.owner.Guard.Kill() }),
		"holder dead":      undisturbed(func(b *failoverCluster) { b.holder.PowerCut() }),
		"holder unreached": undisturbed(func(b *failoverCluster) { b.Net.Cut("m2", "m3") }),
		"quorum lost": undisturbed(func(b *failoverCluster) {
			b.owner.Kill()
			b.third.PowerCut()
		}),
		"rolling restart": undisturbed(func(b *failoverCluster) {
			for _, s := range b.Servers() {
				s.Stop()
				b.requireUndisturbed()
				s.MustStart()
				b.Leader()
			}
		}),
		"reboot from inside": undisturbed(func(b *failoverCluster) {
			b.owner.Containers.Halt(b.id, true)
			b.within(time.Second, "the restart", func() bool { return b.runsOn(b.owner) })
			b.requireUndisturbed()
			b.isolateOwner() // its new interface has a fence
			b.awaitFrozen()
			b.Net.Heal()
			b.within(8*time.Second, "the claim is cancelled", func() bool { return b.runsOn(b.owner) })
		}),
		"guard dies during a restart": undisturbed(func(b *failoverCluster) {
			b.onFailpoint.Store(new(func(point string) {
				if point == instances.PointStartRecorded {
					b.owner.Guard.Kill()
				}
			}))
			fixture.Must(b.t, b.power("restart", true))
			b.within(lease.DefaultTimeout.RenewInterval(), "the new guard's first renewal", func() bool { return b.runsOn(b.owner) })
		}),
		"certificates renewed while the guard is alone": undisturbed(func(b *failoverCluster) {
			former := fixture.Fingerprints(b.t, b.Cluster)
			b.owner.Kill()
			b.clock.SetDaysAhead(10*365 - 100)
			fixture.RequireRenewed(b.t, b.Cluster, &b.clock, former)
			for _, s := range b.Running() { // closes the guard's connections
				s.Stop()
				s.MustStart()
			}
		}),
		"holder cannot record a claim, then quorum lost": undisturbed(func(b *failoverCluster) {
			fixture.Must(b.t, os.MkdirAll(filepath.Join(b.holder.Dir(), "failover", "claims.json"), 0o700))
			b.isolateOwner()
			b.requireNoTakeover()
			b.Net.Heal()
			time.Sleep(lease.DefaultTimeout.Term())
			b.owner.Kill()
			b.third.PowerCut()
		}),
		"switch dead": undisturbed(func(b *failoverCluster) {
			b.isolateOwner()
			b.Net.Cut("m1", "m3")
			b.awaitFrozen()
			b.requireNoTakeover()
			b.Net.Heal()
			b.within(15*time.Second, "the thaw", func() bool { return b.runsOn(b.owner) })
		}),
		"host reboots with the holder's promise only": undisturbed(func(b *failoverCluster) {
			b.Net.Isolate("m1", "m2", "m3")
			b.Net.Block("m3", "m2")
			b.owner.PowerCut()
			b.owner.MustStart()
			b.within(time.Minute, "the start", func() bool { return b.runsOn(b.owner) })
		}),
	})
}

func TestGuardThatAStartLaunchesRenewsAllFences(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		b := newFailoverCluster(t, 2)
		b.owner.Guard.Kill()
		fixture.Must(t, b.owner.Run(b.Context(), "PUT", "/1.0/instances/db1/state", api.InstanceStatePut{Action: "restart", Force: true}))
		b.owner.Kill()
		b.requireUndisturbed()
	})
}

func TestTwoServersAndAWitnessKeepAProtectedInstanceRunning(t *testing.T) {
	for name, run := range map[string]func(b *failoverCluster){
		"owner lost while it leads": func(b *failoverCluster) {
			if !b.owner.Leads() {
				_, err := fixture.TransferLeadership(b.holder, "m2")
				fixture.Must(b.t, err)
			}
			b.owner.PowerCut()
			b.awaitTakeover(30 * time.Second)
		},
		"link between the servers lost": func(b *failoverCluster) {
			b.Net.Cut("m1", "m2")
			b.requireUndisturbed()
		},
		"witness lost": func(b *failoverCluster) {
			b.awaitState(b.holder, api.FailoverProtected, "")
			b.third.PowerCut()
			b.requireUndisturbed()
			b.awaitState(b.holder, api.FailoverUnprotected, "no quorum without the owner")
		},
	} {
		t.Run(name, func(t *testing.T) {
			fixture.Virtual(t, func(t *testing.T) {
				b := &failoverCluster{t: t}
				b.Cluster, b.holder, b.owner, b.third = fixture.NewClusterWithWitness(t)
				b.protect(1)
				run(b)
			})
		})
	}
}

func TestDisarmedInstanceIsNotTakenOver(t *testing.T) {
	disarmed := func(disarm func(b *failoverCluster) error) func(*failoverCluster) {
		return func(b *failoverCluster) {
			fixture.Must(b.t, disarm(b))
			b.awaitArmed(false)
			b.within(5*time.Second, "the guard exits", func() bool { return !b.owner.Guard.Runs() })
			running := b.runsOn(b.owner)
			b.isolateOwner()
			if b.requireNoTakeover(); running != b.runsOn(b.owner) {
				b.t.Error("a disarmed instance was fenced")
			}
		}
	}
	failoverTest(t, 1, map[string]func(*failoverCluster){
		"stopped": disarmed(func(b *failoverCluster) error { return b.power("stop", false) }),
		"paused":  disarmed(func(b *failoverCluster) error { return fixture.SetConfig(b.third, state.FailoverPaused, "true") }),
		"manual": disarmed(func(b *failoverCluster) error {
			return b.patch(api.InstancePut{Config: api.ConfigMap{state.ReplicationFailover: "manual"}})
		}),
		"stopped by an evacuation": disarmed(func(b *failoverCluster) error {
			fixture.Must(b.t, b.patch(api.InstancePut{Config: api.ConfigMap{"cluster.evacuate": "stop"}}))
			return fixture.ChangeMemberState(b.third, "m2", "evacuate")
		}),
		"paused while the owner's daemon is dead": func(b *failoverCluster) {
			b.owner.Kill()
			b.Eventually("the pause", func() error { return fixture.SetConfig(b.third, state.FailoverPaused, "true") })
			time.Sleep(2 * lease.DefaultTimeout.RenewInterval())
			b.isolateOwner()
			b.requireUndisturbed()
		},
		"host shutdown": func(b *failoverCluster) {
			fixture.Must(b.t, b.owner.Do(b.Context(), "PUT", "/internal/shutdown", nil, nil))
			b.owner.Stop()
			b.owner.Guard.Kill()
			b.requireNoTakeover()
			b.awaitState(b.third, api.FailoverUnprotected, "not armed")
			b.owner.MustStart()
			b.awaitArmed(true)
			b.requireUndisturbed()
		},
		"holder is shutting down": func(b *failoverCluster) {
			slow := fixture.EmptyInstance("slow")
			slow.Config = api.ConfigMap{"boot.host_shutdown_timeout": "60"}
			fixture.Must(b.t, b.holder.Run(b.Context(), "POST", "/1.0/instances?target=m3", slow))
			b.holder.Containers.FailOn(func(action, _ string) error { return map[string]error{"stop": errors.New("ignored")}[action] })
			var shutdown sync.WaitGroup
			defer shutdown.Wait()
			shutdown.Go(func() { _ = b.holder.Do(b.Context(), "PUT", "/internal/shutdown", nil, nil) })
			b.isolateOwner()
			b.requireNoTakeover()
		},
		"replica too old": func(b *failoverCluster) {
			fixture.Must(b.t, b.patch(api.InstancePut{Config: api.ConfigMap{state.ReplicationMaxAge: "2m"}}))
			b.owner.Kill()
			time.Sleep(2 * time.Minute)
			b.owner.PowerCut()
			b.requireNoTakeover()
		},
		"holder without the parent of a NIC": func(b *failoverCluster) {
			setNIC := func(device api.ConfigMap) {
				fixture.Must(b.t, b.patch(api.InstancePut{Devices: map[string]api.ConfigMap{"eth9": device}}))
				fixture.Must(b.t, b.owner.Run(b.Context(), "POST", "/1.0/instances/db0/replica", api.ReplicaPost{Action: api.ReplicaSync}))
			}
			setNIC(api.ConfigMap{"type": "nic", "nictype": "bridged", "parent": "absent0"})
			b.awaitState(b.third, api.FailoverUnprotected, `lacks the parent "absent0"`)
			b.awaitArmed(false)
			setNIC(api.ConfigMap{"type": "none"})
			b.awaitState(b.third, api.FailoverProtected, "")
		},
		"kernel without a fence": func(b *failoverCluster) {
			fixture.Must(b.t, b.power("stop", false))
			b.awaitArmed(false)
			b.owner.Guard.SetUnsupported(errors.New("no BPF"))
			fixture.Must(b.t, b.power("start", false))
			b.within(5*time.Second, "the problem", func() bool { return strings.Contains(b.replication(b.id).Protection.Problem, "no BPF") })
			b.requireUndisturbed()
			fixture.RequireWarning(b.Cluster, state.WarnFailover, api.WarningNew)
			if !fixture.FindingCodes(b.t, b.third)["unprotected"] {
				b.t.Error("the doctor does not report the instance")
			}
			b.owner.Guard.SetUnsupported(nil)
			b.awaitArmed(true)
		},
	})
}

func TestProtectionFollowsAnInstance(t *testing.T) {
	follows := func(change func(b *failoverCluster) error) func(*failoverCluster) {
		return func(b *failoverCluster) {
			fixture.Must(b.t, change(b))
			b.awaitArmed(true)
			b.requireNoTakeover()
			b.owner = fixture.ServerNamed(b.Cluster, b.third.View().MemberName(b.replication(b.id).Owner))
			b.requireUndisturbed()
			for _, s := range b.Servers() {
				if s.Guard.Runs() != (s == b.owner) {
					b.t.Errorf("%s has a guard: %v", s.Host, s.Guard.Runs())
				}
			}
			b.owner.Kill()
			b.owner.Guard.Kill()
			b.within(lease.DefaultTimeout.Term(), "the fence closes", func() bool { return !b.owner.OnNetwork(b.id) })
		}
	}
	failoverTest(t, 1, map[string]func(*failoverCluster){
		"move": follows(func(b *failoverCluster) error {
			return b.owner.Run(b.Context(), "POST", "/1.0/instances/db0?target=m1", api.InstancePost{Migration: true, Refresh: true})
		}),
		"evacuation": follows(func(b *failoverCluster) error {
			fixture.Must(b.t, b.patch(api.InstancePut{Config: api.ConfigMap{"cluster.evacuate": "migrate"}}))
			return fixture.ChangeMemberState(b.third, "m2", "evacuate")
		}),
		"rename": follows(func(b *failoverCluster) error {
			fixture.Must(b.t, b.power("stop", false))
			fixture.Must(b.t, b.owner.Run(b.Context(), "POST", "/1.0/instances/db0", api.InstancePost{Name: "renamed"}))
			return b.owner.Run(b.Context(), "PUT", "/1.0/instances/renamed/state", api.InstanceStatePut{Action: "start"})
		}),
		"snapshot restore": follows(func(b *failoverCluster) error {
			fixture.Must(b.t, b.owner.Run(b.Context(), "POST", "/1.0/instances/db0/snapshots", map[string]string{"name": "s"}))
			return b.owner.Run(b.Context(), "PUT", "/1.0/instances/db0", api.InstancePut{Restore: "s"})
		}),
		"replication off and on": follows(func(b *failoverCluster) error {
			fixture.Must(b.t, b.patch(api.InstancePut{Config: api.ConfigMap{state.ReplicationFailover: "", state.ReplicationInterval: ""}}))
			return b.patch(api.InstancePut{Config: protected("").Config})
		}),
	})
}

func TestForcedStartNeedsNoLease(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		b := newFailoverCluster(t, 1)
		b.third.PowerCut()
		b.holder.PowerCut()
		b.awaitFrozen()
		fixture.Must(t, b.power("unfreeze", true))
		b.requireUndisturbed()
		b.owner.PowerCut()
		b.owner.MustStart()
		b.within(time.Minute, "the start", func() bool { return b.power("start", true) == nil })
		b.requireUndisturbed()
		b.third.MustStart()
		b.requireUndisturbed()
		b.isolateOwner() // the lease applies again
		b.awaitFrozen()
	})
}

func TestRecoveryThatForgetsATakeoverDoesNotRenew(t *testing.T) {
	forgets := func(b *failoverCluster) {
		b.isolateOwner()
		b.awaitTakeover(30 * time.Second)
		fixture.RecoverOn(b.Cluster, b.owner)
		if err := b.power("unfreeze", false); !errors.Is(err, api.Conflict) {
			b.t.Errorf("resuming after the recovery: %v", err)
		}
		time.Sleep(lease.DefaultTimeout.Wait())
	}
	failoverTest(t, 1, map[string]func(*failoverCluster){
		"until a forced start": func(b *failoverCluster) {
			forgets(b)
			b.holder.PowerCut()
			fixture.Must(b.t, b.power("unfreeze", true))
			b.requireUndisturbed()
		},
		"until the holder has rejoined": func(b *failoverCluster) {
			forgets(b)
			b.Net.Heal()
			fixture.Must(b.t, b.holder.Join(b.Context(), fixture.ReplacementToken(b.owner, "m3")))
			b.within(10*time.Second, "the thaw", func() bool { return b.runsOn(b.owner) })
		},
		"and the autostart waits": func(b *failoverCluster) {
			for _, s := range b.Servers() {
				s.PowerCut()
			}
			fixture.RecoverOn(b.Cluster, b.owner)
			time.Sleep(time.Minute)
			if b.runsOn(b.owner) {
				b.t.Error("it has started without a confirmation")
			}
			fixture.Must(b.t, fixture.RemoveMember(b.Context(), b.owner, "m3", true))
			b.within(10*time.Second, "the start", func() bool { return b.runsOn(b.owner) })
		},
		"until the holder is removed": func(b *failoverCluster) {
			forgets(b)
			b.holder.PowerCut()
			fixture.Must(b.t, fixture.RemoveMember(b.Context(), b.owner, "m3", true))
			b.within(5*time.Second, "the thaw", func() bool { return b.runsOn(b.owner) })
		},
	})
}

func TestProtectionIsRefusedWhereTheFenceWouldNotHold(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		b := newFailoverCluster(t, 1)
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
			refused(b.patch(api.InstancePut{Devices: devices}), want)
			refused(b.owner.Run(b.Context(), "PUT", "/1.0/profiles/default", api.ProfilePut{Devices: devices}), want)
			post := protected("new")
			post.Devices["x"] = device
			refused(b.owner.Run(b.Context(), "POST", "/1.0/instances?target=m2", post), want)
		}
		refused(b.patch(api.InstancePut{Config: api.ConfigMap{"raw.lxc": "lxc.net.1.type=empty"}}), "raw.lxc")
		refused(b.patch(api.InstancePut{Config: api.ConfigMap{state.ReplicationInterval: ""}}), "without a replica")
		refused(b.patch(api.InstancePut{Config: api.ConfigMap{state.ReplicationMaxAge: "1m"}}), "at least twice")
	})
}

func TestEvacuationAndRemovalSayWhatHappensToFailover(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		b := newFailoverCluster(t, 1)
		maintain := func(action string) {
			fixture.Must(t, b.owner.Run(b.Context(), "POST", "/1.0/cluster/members/m3/state", api.ClusterMemberStatePost{Action: action}))
		}
		maintain("evacuate")
		b.awaitState(b.owner, api.FailoverUnprotected, "incus cluster restore m3")
		maintain("restore")

		var warnings []string
		c := b.owner.ClientWith(client.Options{OnWarning: func(text string) { warnings = append(warnings, text) }})
		fixture.Must(t, c.RemoveMember(b.Context(), b.third.Host, false, false))
		if len(warnings) != 1 || !strings.Contains(warnings[0], `it ends for 1 of the instances, such as "db0"`) {
			t.Errorf("warnings: %q", warnings)
		}
		fixture.RequireMentions(t, fixture.EvacuateAndRemove(b.owner, b.holder.Host),
			"incus config set db0 replication.failover=manual, then incus config unset db0 replication.interval")
	})
}
