package rollouts_test

import (
	"strings"
	"testing"
	"time"

	"incusd/internal/clustertest/fixture"
)

func TestRebootWaitsForContainersThatSaveAndReportsKills(t *testing.T) {
	withEach(t, 3, map[string]func(*cluster){
		"longer than its timeout": func(c *cluster) {
			c.launch("db", "m2", "cluster.evacuate", "stop")
			fixture.SlowShutdowns(c.host("m2").Server, 40*time.Second)
			post := reboot("m2")
			post.Timeout = "25s"
			c.start(post)
			c.awaitWaiting(`Waiting up to 600 s for the shutdown of "db"`)
			c.awaitFinish("m2")
			fixture.AwaitKills(c.Cluster, "")
		},
		"with the flag": func(c *cluster) {
			c.launch("db", "m2")
			fixture.SlowShutdowns(c.host("m2").Server, 0)
			post := reboot("m2")
			post.KillAfter = new(2)
			c.start(post)
			if r := c.awaitFinish("m2"); !strings.HasPrefix(r.Members[0].Note, `Killed "db"`) {
				c.t.Errorf("the rollout is %+v", r)
			}
		},
	})
}

//test:long
func TestRebootPausesForAContainerThatDoesNotShutDown(t *testing.T) {
	withCluster(t, 3, func(c *cluster) {
		c.launch("db", "m2", "cluster.evacuate", "stop")
		fixture.SlowShutdowns(c.host("m2").Server, 0)
		c.start(reboot("m2"))
		c.Advance(10 * time.Minute)
		c.awaitPause("has not shut down within 600 s")
		c.requireDowned("")
		c.requireLayout("m1:; m2: db*; m3:")
	})
}
