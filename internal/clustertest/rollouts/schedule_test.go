package rollouts_test

import (
	"fmt"
	"testing"
	"time"

	"incusd/api"
	"incusd/internal/clustertest/fixture"
	"incusd/internal/state"
)

func TestScheduleRebootsTheMembersThatNeedIt(t *testing.T) {
	schedule := func(c *cluster, text string) { c.must(fixture.SetConfig(c.Leader(), state.RebootSchedule, text)) }
	// The bubble's clock begins at midnight.
	withEach(t, 3, map[string]func(*cluster){
		"at its time": func(c *cluster) {
			fixture.RequireMentions(c.t, fixture.SetConfig(c.Leader(), state.RebootSchedule, "@startup"), "@startup")
			c.host("m3").Hooks.SetPendingReboot("a newer kernel is installed")
			schedule(c, "1 0 * * *")
			if r := c.awaitFinish("m3"); !r.Scheduled || r.StartedAt.Minute() != 1 {
				c.t.Errorf("the rollout is %+v", r)
			}
		},
		"but not after a missed time": func(c *cluster) {
			c.host("m3").Hooks.SetPendingReboot("a newer kernel is installed")
			schedule(c, "0 3 * * 0")
			c.Advance(time.Second) // the leader has seen the schedule
			c.clock.SetDaysAhead(8)
			c.Consistently(70*time.Second, "no rollout starts", func() error { return fixture.CheckEqual(c.shown().ID, "") })
		},
		"and never causes an outage": func(c *cluster) {
			c.launchTied("tied", "m3")
			c.host("m3").Hooks.SetPendingReboot("a newer kernel is installed")
			schedule(c, "1 0 * * *")
			fixture.RequireMentions(c.t, fmt.Errorf("%+v", c.awaitStatus(api.RolloutRefused)), "tied on m3 would stop", "--dry-run")
			fixture.RequireWarning(c.Cluster, state.WarnRollout, "new")
			c.requireDowned("")
			c.control(api.RolloutCancel)
			fixture.RequireWarning(c.Cluster, state.WarnRollout, "resolved")
		},
	})
}
