package replicas_test

import (
	"testing"
	"time"

	"incusd/api"
	"incusd/internal/clustertest/fixture"
	"incusd/internal/state"
)

func TestHolderOnAnotherLANIsNotReadyForAFloatingAddress(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c, _ := fixture.NewClusterWithOverlay(t, "10.9.0.1/24")
		third, owner, holder := c.Servers()[0], c.Servers()[1], c.Servers()[2]
		holder.Hardware.Forwards.Remote.Store(true)
		post := fixture.InstanceOnOverlay("web")
		post.Config = protected("web").Config
		post.Devices["eth0"]["ipv4.address"] = "10.9.0.99"
		fixture.Must(t, owner.Run(c.Context(), "POST", "/1.0/instances?target=m2", post))
		id := fixture.InstanceRow(owner, "web").ID
		replication := func() *state.Replication { r, _ := third.StaleView().Replication(id); return r }
		isArmed := func() error { return fixture.CheckEqual(replication().Protection.Armed, true) }
		c.Eventually("the instance is protected without a forward", isArmed)

		forward := api.NetworkForwardsPost{ListenAddress: "198.51.100.1"}
		forward.Config = api.ConfigMap{api.ForwardTargetKey: "10.9.0.99"}
		fixture.Must(t, owner.Do(c.Context(), "POST", "/1.0/networks/net0/forwards", forward, nil))
		hasObstacle := func() error {
			const want = "the holder could not start it: it is not on the LAN of the floating address 198.51.100.1"
			return fixture.CheckEqual(third.StaleView().HolderObstacle(replication()), want)
		}
		c.Eventually("the holder is not ready", hasObstacle)

		owner.PowerCut()
		holder.Stop()
		holder.MustStart()
		c.Consistently(time.Minute, "the obstacle outlasts the owner and a restart", hasObstacle)

		owner.MustStart()
		holder.Hardware.Forwards.Remote.Store(false)
		c.EventuallyWithin(2*time.Minute, "the holder is ready on the LAN", func() error {
			return fixture.CheckEqual(third.StaleView().HolderObstacle(replication()), "")
		})
		c.EventuallyWithin(2*time.Minute, "the instance is protected", isArmed)
		c.Advance(5 * time.Second) // until the guard has renewed the lease
		owner.PowerCut()
		holder.Hardware.Forwards.Remote.Store(true) // nothing answers for the address of a dead owner
		c.EventuallyWithin(time.Minute, "the takeover", func() error { return fixture.CheckRunning(holder, "web") })
	})
}
