package replicas_test

import (
	"testing"
	"time"

	"incusd/api"
	"incusd/internal/clustertest/fixture"
)

func TestFailedHealthCheckCausesNoFailoverAndPausesBehindAClosedFence(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c := newFailoverCluster(t, 1)
		stateIs := func(is func(api.InstanceState) bool) func() bool {
			return func() bool {
				var s api.InstanceState
				return c.owner.Do(c.Context(), "GET", "/1.0/instances/db0/state", nil, &s) == nil && s.Health != nil && is(s)
			}
		}
		fixture.Must(t, c.patch(api.InstancePut{Config: api.ConfigMap{
			"healthcheck.tcp": "5432", "healthcheck.interval": "1s", "healthcheck.action": "restart",
		}}))
		c.requireNoTakeover()
		c.owner.Containers.SetListening(c.id, true)
		c.within(time.Minute, "health after restarts", stateIs(func(s api.InstanceState) bool {
			return s.Health.Status == api.HealthHealthy && s.Restarts != nil && s.Restarts.Count > 1
		}))

		c.isolateOwner()
		c.Net.Cut("m1", "m3")
		c.awaitFrozen()
		c.owner.Containers.SetListening(c.id, false)
		c.Advance(10 * time.Second) // several probes are due
		c.within(time.Minute, "a pause", stateIs(func(s api.InstanceState) bool { return s.Health.Paused && s.Health.Failures == 0 }))
		c.owner.Containers.SetListening(c.id, true)
		c.Net.Heal()
		c.within(time.Minute, "the next probe", stateIs(func(s api.InstanceState) bool { return !s.Health.Paused }))
	})
}
