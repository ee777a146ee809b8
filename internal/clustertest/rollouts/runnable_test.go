package rollouts_test

import (
	"strings"
	"testing"

	"incusd/api"
	"incusd/internal/clustertest/fixture"
)

func TestPlanAndEvacuationUseOnlyMembersThatCanStartTheContainer(t *testing.T) {
	withCluster(t, 3, func(c *cluster) {
		c.launch("plain", "m3") // by the number of instances, m1 would win
		c.launch("limited", "m2", "limits.memory", "128MiB")
		c.host("m1").Containers.SetMissing("memory")
		move := api.InstancePost{Migration: true, Refresh: true}
		err := c.Leader().Run(c.Context(), "POST", "/1.0/instances/limited?target=m1", move)
		fixture.RequireMentions(c.t, err, `cannot run on member "m1"`, "cannot limit memory")
		if turn := c.plan(reboot("m2")).Members[0]; len(turn.Moves) != 1 || turn.Moves[0].Target != "m3" {
			c.t.Errorf("the plan has %+v", turn)
		}

		c.host("m3").Containers.SetMissing("memory")
		fixture.RequireMentions(c.t, c.tryStart(reboot("m2")), "limited on m2 would stop", "cannot limit memory")
		c.host("m2").Containers.SetMissing("memory")
		if stops := c.plan(reboot("m2")).Members[0].Stops; len(stops) != 1 || !strings.Contains(stops[0].Reason, "would not start here again") {
			c.t.Errorf("the plan stops %+v", stops)
		}

		c.host("m3").Containers.SetMissing()
		c.must(fixture.ChangeMemberState(c.Leader(), "m2", "evacuate"))
		c.must(fixture.CheckEqual(fixture.InstanceLocation(c.t, c.Leader(), "limited"), "m3"))
	})
}

func TestRebootNeedsConsentForAContainerThatWouldNotStartAgain(t *testing.T) {
	withCluster(t, 3, func(c *cluster) {
		c.launch("limited", "m2", "limits.memory", "128MiB", "cluster.evacuate", "stop")
		c.host("m2").Containers.SetMissing("memory")
		fixture.RequireMentions(c.t, c.tryStart(reboot("m2")), "limited on m2 would stop", "would not start here again")
	})
}
