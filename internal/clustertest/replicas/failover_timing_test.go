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
	"incusd/internal/testenv/poll"
)

func (c *failoverCluster) setTimeout(timeout lease.Timeout) {
	c.t.Helper()
	c.Eventually("the timeout is set", func() error {
		return fixture.SetConfig(c.holder, state.FailoverTimeout, strconv.Itoa(int(timeout.Duration().Seconds())))
	})
}

// changeTimeout requires that db0 stays protected and on the network until its lease has the timeout.
func (c *failoverCluster) changeTimeout(timeout lease.Timeout) {
	c.t.Helper()
	c.setTimeout(timeout)
	c.within(2*time.Second, "the lease has the timeout", func() bool {
		p := c.replication(c.id).Protection
		if !p.Armed || p.Claimed || !c.runsOn(c.owner) {
			c.t.Fatalf("the protection is interrupted: %+v", p)
		}
		return p.Timeout == timeout
	})
}

func (c *failoverCluster) promote() {
	c.t.Helper()
	c.Eventually("the promotion", func() error {
		body := state.ReplicaPromote{Instance: c.id, Epoch: c.replication(c.id).Epoch}
		return c.holder.Propose(c.Context(), state.KindReplicaPromote, body)
	})
}

// requireTakeoverAfter requires that the takeover from an owner that has just failed takes about as long as a timeout.
func (c *failoverCluster) requireTakeoverAfter(timeout lease.Timeout) {
	c.t.Helper()
	begun := time.Now()
	c.awaitTakeover(timeout.Duration() + 2*time.Second)
	if took := time.Since(begun); took < timeout.Duration()-timeout.RenewInterval() {
		c.t.Errorf("the takeover took only %s", took)
	}
}

func TestFailoverTimeoutChangesWhileInstancesAreProtected(t *testing.T) {
	const short, long = lease.MinTimeout, lease.Timeout(40)
	failoverTest(t, 1, map[string]func(*failoverCluster){
		"shortest, and the owner leads": func(c *failoverCluster) {
			for _, invalid := range []lease.Timeout{0, short - 1, lease.MaxTimeout + 1} {
				err := fixture.SetConfig(c.third, state.FailoverTimeout, strconv.Itoa(int(invalid)))
				if !errors.Is(err, api.ConfigInvalid) {
					c.t.Errorf("a timeout of %d: %v", invalid, err)
				}
			}
			c.changeTimeout(lease.MaxTimeout)
			c.Advance(2 * lease.MaxTimeout.RenewInterval()) // the fence gets a long deadline
			if !c.owner.Leads() {
				_, err := fixture.TransferLeadership(c.holder, "m2")
				fixture.Must(c.t, err)
			}
			c.changeTimeout(short)
			c.isolateOwner()
			c.requireTakeoverAfter(short)
		},
		"shortest, and the holder dies as the leader": func(c *failoverCluster) {
			c.changeTimeout(short)
			if !c.holder.Leads() {
				_, err := fixture.TransferLeadership(c.owner, "m3")
				fixture.Must(c.t, err)
			}
			c.holder.PowerCut()
			c.requireUndisturbed()
		},
		"longer, for a guard without a daemon": func(c *failoverCluster) {
			c.changeTimeout(short)
			c.owner.Kill()
			c.changeTimeout(long)
			c.Advance(2 * long.RenewInterval()) // the guard renews with the long timeout
			c.isolateOwner()
			c.Consistently(lease.DefaultTimeout.Term(), "the guard has the long lease", poll.True(func() bool { return c.runsOn(c.owner) }))
			c.awaitTakeover(long.Duration())
		},
		"shorter, for a guard without a daemon": func(c *failoverCluster) {
			c.owner.Kill()
			c.setTimeout(short)
			c.requireUndisturbed()
			c.isolateOwner()
			c.requireTakeoverAfter(lease.DefaultTimeout)
		},
		"shorter, during a claim": func(c *failoverCluster) {
			c.isolateOwner()
			c.within(10*time.Second, "a claim", func() bool { return c.replication(c.id).Protection.Claimed })
			c.setTimeout(short)
			c.awaitTakeover(lease.DefaultTimeout.Duration())
		},
		"shorter, before a manual promotion": func(c *failoverCluster) {
			c.changeTimeout(long)
			c.Advance(2 * long.RenewInterval()) // the guard renews with the long timeout
			c.isolateOwner()
			c.setTimeout(short)
			c.promote()
			c.awaitTakeover(long.Duration())
		},
		"longer, before a recovery on a holder that has missed it": func(c *failoverCluster) {
			c.changeTimeout(short)
			c.Advance(time.Second) // the guard renews with the short timeout
			c.Net.Isolate("m3", "m1", "m2")
			c.Eventually("the timeout is set", func() error { return fixture.SetConfig(c.third, state.FailoverTimeout, "180") })
			c.Advance(5 * time.Second) // the guard renews with the long timeout
			c.third.PowerCut()
			fixture.RecoverOn(c.Cluster, c.holder)
			c.promote()
			c.awaitTakeover(lease.DefaultTimeout.Duration())
		},
	})
}

// blackOut cuts the power of all members, and boots all but the owner.
func (c *failoverCluster) blackOut() {
	for _, s := range c.Servers() {
		s.PowerCut()
	}
	c.third.MustStart()
	c.holder.MustStart()
}

func (c *failoverCluster) awaitGrace() {
	c.t.Helper()
	c.awaitState(c.third, api.FailoverProtected, "for the owner to boot")
}

func TestHolderWaitsForTheOwnerAfterAllMembersHaveLostPower(t *testing.T) {
	failoverTest(t, 1, map[string]func(*failoverCluster){
		"the owner boots late": func(c *failoverCluster) {
			c.blackOut()
			c.awaitGrace()
			c.Advance(4 * time.Minute) // most of the grace period
			c.requireNoTakeover()
			c.owner.MustStart()
			c.within(time.Minute, "the owner runs db0", func() bool {
				return c.runsOn(c.owner) && !c.replication(c.id).Protection.Awaiting
			})
			c.owner.PowerCut()
			c.awaitTakeover(30 * time.Second)
		},
		"the owner stays off, and neither the replica's age nor a restart of the holder prolongs the wait": func(c *failoverCluster) {
			fixture.Must(c.t, c.patch(api.InstancePut{Config: api.ConfigMap{state.ReplicationMaxAge: "2m"}}))
			fixture.Must(c.t, fixture.SetConfig(c.third, state.FailoverGrace, "150"))
			c.blackOut()
			c.awaitGrace()
			c.Advance(100 * time.Second) // most of the grace period
			c.holder.Stop()
			c.holder.MustStart()
			c.requireNoTakeover()
			c.awaitTakeover(45 * time.Second)
		},
		"a promotion ends the wait": func(c *failoverCluster) {
			c.blackOut()
			c.awaitGrace()
			c.promote()
			c.awaitTakeover(30 * time.Second)
		},
		"no grace period": func(c *failoverCluster) {
			fixture.Must(c.t, fixture.SetConfig(c.third, state.FailoverGrace, "0"))
			c.blackOut()
			c.awaitTakeover(30 * time.Second)
		},
	})
}

func TestHolderDoesNotWaitForTheOwnerIfAMemberHasStayedUp(t *testing.T) {
	failoverTest(t, 1, map[string]func(*failoverCluster){
		"the holder reboots": func(c *failoverCluster) {
			c.owner.PowerCut()
			c.holder.PowerCut()
			c.holder.MustStart()
			c.awaitTakeover(30 * time.Second)
		},
		"the others reboot in turn, while the owner has no daemon": func(c *failoverCluster) {
			c.owner.Kill()
			c.third.PowerCut()
			c.third.MustStart()
			c.Advance(5 * time.Second) // m1 hears the guard
			c.owner.PowerCut()
			c.holder.PowerCut()
			c.holder.MustStart()
			c.awaitTakeover(30 * time.Second)
		},
		"all other daemons restart": func(c *failoverCluster) {
			c.owner.PowerCut()
			others := []*clustertest.Server{c.third, c.holder}
			for _, s := range others {
				s.Stop()
			}
			for _, s := range others {
				s.MustStart()
			}
			c.awaitTakeover(30 * time.Second)
		},
	})
}
