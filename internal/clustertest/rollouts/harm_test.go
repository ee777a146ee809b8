package rollouts_test

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"time"

	"incusd/api"
	"incusd/internal/clustertest/fixture"
	"incusd/internal/host/hooks"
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
		id := c.launch("db", "m2", "cluster.evacuate", "stop", "boot.autostart", "false")
		release := c.startUntil(reboot("m2"), "m2", api.RolloutStepEvacuate)
		view := c.newest()
		i, _ := view.Instance(id)
		c.must(fixture.CheckEqual(view.OutageOf(i), ""))
		release()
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

func TestContainerThatAUserHasStartedAgainClosesTheGateAgain(t *testing.T) {
	withCluster(t, 3, func(c *cluster) {
		id, post := c.launch("web", "m3"), reboot("m2")
		post.Timeout = "8s"
		release := c.startUntil(post, "m2", api.RolloutStepEvacuate)
		for _, action := range []string{"stop", "start"} {
			c.must(c.Leader().Run(c.Context(), "PUT", "/1.0/instances/web/state", api.InstanceStatePut{Action: action}))
		}
		c.host("m3").Containers.Crash(id)
		release()
		c.awaitPause("web", "has exited")
		c.control(api.RolloutResume)
		c.awaitFinish("m2")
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

func TestDaemonThatCrashesAfterItsInstallationIsNotHealedAndItsDowngradeClosesTheGate(t *testing.T) {
	withCluster(t, 3, func(c *cluster) {
		c.launch("a", "m2")
		c.healQuickly()
		m2, post := c.host("m2"), c.upgrade(newVersion)
		post.Settle = "2s"
		c.start(post)
		c.await("past the turn of m2", func(r api.Rollout) bool { return r.Member == "m3" })
		m2.Kill()
		c.awaitPause("m2 is offline")
		c.Consistently(15*time.Second, "m2 is not healed", func() error { return fixture.CheckEqual(c.layout(), "m1:; m2: a*; m3:") })

		m2.Hooks.SetBuild(oldVersion)
		c.boot(m2)
		c.control(api.RolloutResume)
		c.awaitPause("m2 runs version "+oldVersion+" instead of "+newVersion, "incus cluster rollout skip m2")
		c.skip("m2")
		c.awaitFinish("m2 m3 m1")
		c.requireSteps("m2 skipped, m3 done, m1 done")
	})
}

func TestInstallationWithoutAnExitStatusPausesAndIsRepeated(t *testing.T) {
	// upgradeWith pauses an upgrade whose first hook brings the new version to m2, and then calls rest.
	upgradeWith := func(c *cluster, rest func(), texts ...string) {
		m2, post := c.host("m2"), c.upgrade(newVersion)
		m2.Hooks.Set(hooks.Upgrade, func(hooks.Run) int {
			m2.Hooks.SetBuild(newVersion)
			rest()
			return 1
		})
		post.Timeout = "15s"
		c.start(post)
		c.awaitPause(texts...)
		c.installHooks(m2)
	}
	withEach(t, 3, map[string]func(*cluster){
		"the status is lost": func(c *cluster) {
			upgradeWith(c, c.host("m2").Hooks.Boot, "The hook upgrade on m2 was interrupted")
			c.control(api.RolloutResume)
			c.awaitFinish("m2 m3 m1")
		},
		"the hook outlasts the timeout": func(c *cluster) {
			hook, exit := context.WithCancel(c.ctx)
			defer exit()
			upgradeWith(c, func() { <-hook.Done() }, "the hook upgrade is running", "must detach it")
			exit()
			c.control(api.RolloutResume)
			c.awaitFinish("m2 m3 m1")
		},
	})
}

func TestEarlyEndOfATurnReturnsNoContainerToAnUnsafeHost(t *testing.T) {
	// pauseIn pauses a reboot of m2 by a hook that calls work, and then fails.
	pauseIn := func(c *cluster, hook string, work func()) {
		c.excludeFromPlacement("m3")
		c.launch("a", "m2")
		c.host("m2").Hooks.Set(hook, func(hooks.Run) int { work(); return 1 })
		post := reboot("m2")
		post.Timeout = "10s"
		c.start(post)
		c.awaitPause(hook)
	}
	requireEvacuated := func(c *cluster, status, reason string) {
		fixture.RequireMentions(c.t, errors.New(c.awaitStatus(status).Members[0].Note), reason, "stays evacuated")
		c.requireLayout("m1: a*; m2 evacuated:; m3:")
	}
	withEach(t, 3, map[string]func(*cluster){
		"skip while reboot runs": func(c *cluster) {
			pauseIn(c, hooks.Reboot, func() { <-c.ctx.Done() })
			c.skip("m2")
			requireEvacuated(c, api.RolloutFinished, "a hook is still running on m2")
		},
		"cancel while before-reboot runs": func(c *cluster) {
			pauseIn(c, hooks.BeforeReboot, func() { <-c.ctx.Done() })
			c.control(api.RolloutCancel)
			requireEvacuated(c, api.RolloutCanceled, "a hook is still running on m2")
		},
		"cancel after before-reboot has broken the host": func(c *cluster) {
			broken := []api.HostProblem{{Severity: api.SeverityError, Code: "lxc_unavailable", Cause: "lxc-start fails"}}
			pauseIn(c, hooks.BeforeReboot, func() { c.host("m2").HostProblems.Store(&broken) })
			c.Advance(11 * time.Second) // the interval of the host's checks
			c.control(api.RolloutCancel)
			requireEvacuated(c, api.RolloutCanceled, "lxc_unavailable")
		},
	})
}

func TestEvacuationByAUserDuringTheStepRestoreIsKept(t *testing.T) {
	withCluster(t, 3, func(c *cluster) {
		c.excludeFromPlacement("m3")
		c.launch("a", "m2")
		reached := c.holdAt(decided, "m2", api.RolloutStepRestore)
		c.start(reboot("m2"))
		release := reached()
		c.control(api.RolloutPause)
		c.must(fixture.ChangeMemberState(c.Leader(), "m2", "evacuate"))
		release(errors.New("the report is lost")) // the step is attempted again
		c.control(api.RolloutResume)
		c.awaitFinish("m2")
		c.requireLayout("m1: a*; m2 evacuated:; m3:")
	})
}

func TestRebootWaitsForThePackageManagerOfItsHost(t *testing.T) {
	const work = `"apt-get" (PID 7) holds the lock of dpkg`
	withEach(t, 3, map[string]func(*cluster){
		"which ends": func(c *cluster) {
			c.host("m2").Hooks.SetRebootObstacle(func() string { return work })
			c.start(reboot("m2"))
			c.awaitWaiting(work)
			c.requireDowned("")
			c.host("m2").Hooks.SetRebootObstacle(nil)
			c.awaitFinish("m2")
		},
		"until the timeout": func(c *cluster) {
			c.host("m2").Hooks.SetRebootObstacle(func() string { return work })
			post := reboot("m2")
			post.Timeout = "15s"
			c.start(post)
			c.awaitPause(work)
			c.host("m2").Hooks.SetRebootObstacle(nil)
			c.Consistently(5*time.Second, "no member reboots", func() error { return fixture.CheckEqual(len(c.downedSoFar()), 0) })
			c.control(api.RolloutResume)
			c.awaitFinish("m2")
		},
	})
}

func TestPauseWhileTheHostListsItsInhibitorsPreventsTheReboot(t *testing.T) {
	paused := func(query int32) func(*cluster) {
		return func(c *cluster) {
			var queries atomic.Int32
			c.host("m2").Hooks.SetRebootObstacle(func() string {
				if queries.Add(1) == query {
					time.Sleep(5 * time.Second)
				}
				return ""
			})
			c.start(reboot("m2"))
			c.await("asking the host", func(api.Rollout) bool { return queries.Load() == query })
			c.control(api.RolloutPause)
			c.Consistently(10*time.Second, "no member reboots", func() error { return fixture.CheckEqual(len(c.downedSoFar()), 0) })
			c.control(api.RolloutResume)
			c.awaitFinish("m2")
		}
	}
	withEach(t, 3, map[string]func(*cluster){"before the record of the hook": paused(1), "after it": paused(2)})
}
