package replicas_test

import (
	"errors"
	"strconv"
	"testing"
	"time"

	"incusd/api"
	"incusd/internal/clustertest"
	"incusd/internal/clustertest/fixture"
	"incusd/internal/state"
	"incusd/internal/state/lease"
)

func (b *failoverCluster) setTimeout(timeout lease.Timeout) {
	b.t.Helper()
	b.Eventually("the timeout is set", func() error {
		return fixture.SetConfig(b.holder, state.FailoverTimeout, strconv.Itoa(int(timeout.Duration().Seconds())))
	})
}

// changeTimeout requires that db0 stays protected and on the network until its lease has the timeout.
func (b *failoverCluster) changeTimeout(timeout lease.Timeout) {
	b.t.Helper()
	b.setTimeout(timeout)
	b.within(2*time.Second, "the lease has the timeout", func() bool {
		p := b.replication(b.id).Protection
		if !p.Armed || p.Claimed || !b.runsOn(b.owner) {
			b.t.Fatalf("the protection is interrupted: %+v", p)
		}
		return p.Timeout == timeout
	})
}

func (b *failoverCluster) promote() {
	b.t.Helper()
	b.Eventually("the promotion", func() error {
		return b.holder.Propose(b.Context(), state.KindReplicaPromote, state.ReplicaPromote{Instance: b.id, Epoch: b.replication(b.id).Epoch})
	})
}

// requireTakeoverAfter requires that the takeover from an owner that has just failed takes about as long as a timeout.
func (b *failoverCluster) requireTakeoverAfter(timeout lease.Timeout) {
	b.t.Helper()
	begun := time.Now()
	b.awaitTakeover(timeout.Duration() + 2*time.Second)
	if took := time.Since(begun); took < timeout.Duration()-timeout.RenewInterval() {
		b.t.Errorf("the takeover took only %s", took)
	}
}

func TestFailoverTimeoutChangesWhileInstancesAreProtected(t *testing.T) {
	const short, long = lease.MinTimeout, lease.Timeout(40)
	failoverTest(t, 1, map[string]func(*failoverCluster){
		"shortest, and the owner leads": func(b *failoverCluster) {
			for _, invalid := range []lease.Timeout{0, short - 1, lease.MaxTimeout + 1} {
				if err := fixture.SetConfig(b.third, state.FailoverTimeout, strconv.Itoa(int(invalid))); !errors.Is(err, api.ConfigInvalid) {
					b.t.Errorf("a timeout of %d: %v", invalid, err)
				}
			}
			b.changeTimeout(lease.MaxTimeout)
			time.Sleep(2 * lease.MaxTimeout.RenewInterval()) // the fence gets a long deadline
			if !b.owner.Leads() {
				_, err := fixture.TransferLeadership(b.holder, "m2")
				fixture.Must(b.t, err)
			}
			b.changeTimeout(short)
			b.isolateOwner()
			b.requireTakeoverAfter(short)
		},
		"shortest, and the holder dies as the leader": func(b *failoverCluster) {
			b.changeTimeout(short)
			if !b.holder.Leads() {
				_, err := fixture.TransferLeadership(b.owner, "m3")
				fixture.Must(b.t, err)
			}
			b.holder.PowerCut()
			b.requireUndisturbed()
		},
		"longer, for a guard without a daemon": func(b *failoverCluster) {
			b.changeTimeout(short)
			b.owner.Kill()
			b.changeTimeout(long)
			time.Sleep(2 * long.RenewInterval())
			b.isolateOwner()
			time.Sleep(lease.DefaultTimeout.Term())
			if !b.runsOn(b.owner) {
				b.t.Error("the guard has kept the short lease")
			}
			b.awaitTakeover(long.Duration())
		},
		"shorter, for a guard without a daemon": func(b *failoverCluster) {
			b.owner.Kill()
			b.setTimeout(short)
			b.requireUndisturbed()
			b.isolateOwner()
			b.requireTakeoverAfter(lease.DefaultTimeout)
		},
		"shorter, during a claim": func(b *failoverCluster) {
			b.isolateOwner()
			b.within(10*time.Second, "a claim", func() bool { return b.replication(b.id).Protection.Claimed })
			b.setTimeout(short)
			b.awaitTakeover(lease.DefaultTimeout.Duration())
		},
		"shorter, before a manual promotion": func(b *failoverCluster) {
			b.changeTimeout(long)
			time.Sleep(2 * long.RenewInterval())
			b.isolateOwner()
			b.setTimeout(short)
			b.promote()
			b.awaitTakeover(long.Duration())
		},
		"longer, before a recovery on a holder that has missed it": func(b *failoverCluster) {
			b.changeTimeout(short)
			time.Sleep(time.Second)
			b.Net.Isolate("m3", "m1", "m2")
			b.Eventually("the timeout is set", func() error { return fixture.SetConfig(b.third, state.FailoverTimeout, "180") })
			time.Sleep(5 * time.Second)
			b.third.PowerCut()
			fixture.RecoverOn(b.Cluster, b.holder)
			b.promote()
			b.awaitTakeover(lease.DefaultTimeout.Duration())
		},
	})
}

// blackOut cuts the power of all members, and boots all but the owner.
func (b *failoverCluster) blackOut() {
	for _, s := range b.Servers() {
		s.PowerCut()
	}
	b.third.MustStart()
	b.holder.MustStart()
}

func (b *failoverCluster) awaitGrace() {
	b.t.Helper()
	b.awaitState(b.third, api.FailoverProtected, "for the owner to boot")
}

func TestHolderWaitsForTheOwnerAfterAllMembersHaveLostPower(t *testing.T) {
	failoverTest(t, 1, map[string]func(*failoverCluster){
		"the owner boots late": func(b *failoverCluster) {
			b.blackOut()
			b.awaitGrace()
			time.Sleep(4 * time.Minute)
			b.requireNoTakeover()
			b.owner.MustStart()
			b.within(time.Minute, "the owner runs db0", func() bool { return b.runsOn(b.owner) && !b.replication(b.id).Protection.Awaiting })
			b.owner.PowerCut()
			b.awaitTakeover(30 * time.Second)
		},
		"the owner stays off, and neither the replica's age nor a restart of the holder prolongs the wait": func(b *failoverCluster) {
			fixture.Must(b.t, b.patch(api.InstancePut{Config: api.ConfigMap{state.ReplicationMaxAge: "2m"}}))
			fixture.Must(b.t, fixture.SetConfig(b.third, state.FailoverGrace, "150"))
			b.blackOut()
			b.awaitGrace()
			time.Sleep(100 * time.Second)
			b.holder.Stop()
			b.holder.MustStart()
			b.requireNoTakeover()
			b.awaitTakeover(45 * time.Second)
		},
		"a promotion ends the wait": func(b *failoverCluster) {
			b.blackOut()
			b.awaitGrace()
			b.promote()
			b.awaitTakeover(30 * time.Second)
		},
		"no grace period": func(b *failoverCluster) {
			fixture.Must(b.t, fixture.SetConfig(b.third, state.FailoverGrace, "0"))
			b.blackOut()
			b.awaitTakeover(30 * time.Second)
		},
	})
}

func TestHolderDoesNotWaitForTheOwnerIfAMemberHasStayedUp(t *testing.T) {
	failoverTest(t, 1, map[string]func(*failoverCluster){
		"the holder reboots": func(b *failoverCluster) {
			b.owner.PowerCut()
			b.holder.PowerCut()
			b.holder.MustStart()
			b.awaitTakeover(30 * time.Second)
		},
		"the others reboot in turn, while the owner has no daemon": func(b *failoverCluster) {
			b.owner.Kill()
			b.third.PowerCut()
			b.third.MustStart()
			time.Sleep(5 * time.Second)
			b.owner.PowerCut()
			b.holder.PowerCut()
			b.holder.MustStart()
			b.awaitTakeover(30 * time.Second)
		},
		"all other daemons restart": func(b *failoverCluster) {
			b.owner.PowerCut()
			others := []*clustertest.Server{b.third, b.holder}
			for _, s := range others {
				s.Stop()
			}
			for _, s := range others {
				s.MustStart()
			}
			b.awaitTakeover(30 * time.Second)
		},
	})
}
