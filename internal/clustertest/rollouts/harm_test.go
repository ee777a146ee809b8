package rollouts_test

import (
	"errors"
	"testing"
	"time"

	"incusd/api"
	"incusd/internal/clustertest/fixture"
)

func TestContainersDoNotReturnToAHostThatHasComeBackBroken(t *testing.T) {
	broken := []api.HostProblem{{Severity: api.SeverityError, Code: "lxc_unavailable", Cause: "lxc-start fails"}}
	post := reboot("m2", "m3")
	post.Timeout = "15s"
	withEach(t, 3, map[string]func(*cluster){
		"new error": func(c *cluster) {
			c.excludeFromPlacement("m3")
			c.launch("a", "m2")
			c.onHook = func(h *host) { h.HostProblems.Store(&broken) }
			c.start(post)
			c.awaitPause("m2 has the new problem lxc_unavailable")
			c.requireLayout("m1: a*; m2 evacuated:; m3:")
			c.must(c.tryControl(api.RolloutStatePost{Action: api.RolloutResume, Ignore: []string{"lxc_unavailable"}}))
			c.awaitFinish("m2 m3")
		},
		"new error and a skip": func(c *cluster) {
			c.excludeFromPlacement("m3")
			c.launch("a", "m2")
			c.onHook = func(h *host) { h.HostProblems.Store(&broken) }
			post := reboot("m2")
			post.Timeout = "15s"
			c.start(post)
			c.awaitPause("--ignore lxc_unavailable")
			c.skip("m2")
			fixture.RequireMentions(c.t, errors.New(c.awaitFinish("m2").Members[0].Note), "lxc_unavailable", "stays evacuated")
			c.requireLayout("m1: a*; m2 evacuated:; m3:")
		},
		"new error after an upgrade": func(c *cluster) {
			post := c.upgrade(newVersion)
			post.Timeout = "15s"
			c.onHook = func(h *host) { h.HostProblems.Store(&broken) }
			c.start(post)
			c.awaitPause("m2 has the new problem lxc_unavailable", "--ignore lxc_unavailable")
			c.requireDowned("m2")
		},
		"old error": func(c *cluster) {
			m2 := c.host("m2")
			m2.HostProblems.Store(&broken)
			c.Advance(11 * time.Second) // the interval of the host's checks
			c.start(post)
			c.awaitFinish("m2 m3")
		},
	})
}

func TestContainerWithoutAutostartRunsAgainAfterTheRebootThatStoppedIt(t *testing.T) {
	withCluster(t, 3, func(c *cluster) {
		c.launch("db", "m2", "cluster.evacuate", "stop", "boot.autostart", "false")
		c.start(reboot("m2"))
		c.awaitFinish("m2")
		c.requireLayout("m1:; m2: db*; m3:")
	})
}

func TestUserKeyOfAProfileDoesNotOpenTheGate(t *testing.T) {
	withCluster(t, 3, func(c *cluster) {
		id, post := c.launchHealthy("web", "m2"), reboot()
		post.Timeout = "8s"
		release := c.startUntil(post, "m2", api.RolloutStepEvacuate)
		c.host("m2").Containers.SetListening(id, false)
		c.must(c.Leader().Run(c.Context(), "PATCH", "/1.0/profiles/default", map[string]any{"config": api.ConfigMap{"user.owner": "ops"}}))
		release()
		c.awaitPause("web on m2 is not healthy")
	})
}

func TestCanceledUpgradeDoesNotLetHealingStopTheContainersOfABrokenDaemon(t *testing.T) {
	withCluster(t, 4, func(c *cluster) {
		c.must(c.Leader().Do(c.Context(), "PATCH", "/1.0", api.ServerPut{Config: api.ConfigMap{"cluster.healing_threshold": "30"}}, nil))
		c.launch("a", "m2")
		m2, post := c.host("m2"), c.upgrade(newVersion)
		m2.staysDown.Store(true)
		post.Timeout = "10s"
		for _, name := range []string{"m1", "m3", "m4"} {
			c.host(name).Hooks.SetBuild(newVersion)
		}
		c.start(post)
		c.awaitPause("The daemon of m2 has not started")
		c.control(api.RolloutCancel)
		c.awaitStatus(api.RolloutCanceled)
		c.Eventually("the next rollout starts", func() error { return c.tryStart(reboot("m1")) })
		c.Consistently(time.Minute, "m2 is not healed", func() error { return fixture.CheckEqual(c.layout(), "m1:; m2: a*; m3:; m4:") })
	})
}
