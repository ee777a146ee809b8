package replicas_test

import (
	"testing"
	"time"

	"incusd/api"
	"incusd/internal/clustertest/fixture"
)

func TestHolderWithoutTheMemoryControllerDoesNotProtectALimitedContainer(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c := newFailoverCluster(t, 1)
		c.holder.Containers.SetMissing("memory")
		fixture.Must(t, c.patch(api.InstancePut{Config: api.ConfigMap{"limits.memory": "128MiB"}}))
		c.awaitState(c.third, api.FailoverUnprotected, "cannot limit memory")
		c.awaitArmed(false)
		c.within(3*time.Minute, "the doctor's finding", func() bool { return fixture.FindingCodes(t, c.third)["unprotected"] })
		c.unpin()
		c.awaitHolder(c.third)
	})
}
