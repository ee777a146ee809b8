package rollouts_test

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"incusd/api"
	"incusd/internal/clustertest/fixture"
	"incusd/internal/host/hooks"
	"incusd/internal/state"
	"incusd/internal/testenv/poll"
)

//test:quick
func TestRebootTakesEachMemberDownOnceAndBringsItsContainersBack(t *testing.T) {
	withCluster(t, 3, func(c *cluster) {
		c.launch("a", "m1")
		c.launch("b", "m2")
		c.launch("stays", "m2", "cluster.evacuate", "stop")
		c.excludeFromPlacement("m1")
		c.host("m2").Hooks.Set(hooks.BeforeReboot, func(hooks.Run) int {
			if got := c.layout(); got != "m1: a*; m2 evacuated: stays; m3: b*" {
				c.t.Errorf("the hook before-reboot finds %q", got)
			}
			return 0
		})
		c.start(reboot())
		fixture.RequireMentions(c.t, c.tryStart(reboot()), "Another rollout is running")
		r := c.awaitFinish("m2 m3 m1")
		c.requireLayout("m1: a*; m2: b* stays*; m3:")
		fixture.AwaitActivity(c.Cluster, "instances/stays", "create m2 success", "stop evacuation success", "start restoration success")
		if ran := r.Members[0].Hooks; len(ran) != 2 || ran[0].Output != "output of before-reboot" || *ran[0].ExitStatus != 0 {
			c.t.Errorf("m2 has run the hooks %+v", ran)
		}
		var last api.Rollout
		c.must(c.host("m3").Do(c.Context(), "GET", pathRollout, nil, &last))
		if last.ID != r.ID || steps(last) != "m2 done, m3 done, m1 done" {
			c.t.Errorf("the last rollout is %+v", last)
		}
	})
}

// steps lists the step of each member.
func steps(r api.Rollout) string {
	var all []string
	for _, m := range r.Members {
		all = append(all, m.Name+" "+m.Step)
	}
	return strings.Join(all, ", ")
}

func (c *cluster) requireSteps(want string) {
	c.t.Helper()
	if r := c.shown(); steps(r) != want {
		c.t.Fatalf("the steps are %q, want %q; the rollout is %+v", steps(r), want, r)
	}
}

// protected has the keys of a container that fails over to another member.
func protected(more ...string) []string {
	return append([]string{state.ReplicationInterval, "1m", state.ReplicationFailover, "auto"}, more...)
}

func (c *cluster) checkProtected(id string) error {
	view := c.newest()
	r, ok := view.Replication(id)
	if !ok {
		return errors.New("it has no replica")
	}
	if failover, reason := view.FailoverState(r, c.clock.Now()); failover != api.FailoverProtected {
		return fmt.Errorf("it is %s: %s", failover, reason)
	}
	return nil
}

func (c *cluster) launchProtected(name, member string, more ...string) (id string) {
	c.t.Helper()
	id = c.launch(name, member, protected(more...)...)
	c.Eventually(name+" is protected", func() error { return c.checkProtected(id) })
	return id
}

func TestProtectedContainerIsProtectedAgainBeforeTheNextTurn(t *testing.T) {
	withCluster(t, 3, func(c *cluster) {
		id := c.launchProtected("db", "m2")
		check := func(_ *host, point string) error {
			if r := c.shown(); point == decided && r.Step == api.RolloutStepGate {
				if err := c.checkProtected(id); err != nil {
					c.t.Errorf("the gate of %q opens, and %v", r.Member, err)
				}
			}
			return nil
		}
		c.onFailpoint.Store(&check)
		post := reboot()
		post.Timeout = "3m"
		if unprotected := c.plan(post).Members[0].Unprotected; len(unprotected) != 1 || unprotected[0].Name != "db" {
			c.t.Errorf("the plan lists %+v as unprotected", unprotected)
		}
		c.start(post)
		c.awaitFinish("m2 m3 m1")
		c.requireLayout("m1:; m2: db*; m3:")
	})
}

func TestGateRequiresItsConditionsForTheWholeSettleTime(t *testing.T) {
	withCluster(t, 3, func(c *cluster) {
		post := reboot("m2")
		post.Settle = "6s"
		c.start(post)
		c.Advance(4 * time.Second)
		c.host("m3").Kill()
		c.awaitWaiting("m3 does not answer")
		c.boot(c.host("m3"))
		calm := time.Now()
		c.await("past the gate", func(r api.Rollout) bool { return r.Step != api.RolloutStepGate })
		if waited := time.Since(calm); waited < 6*time.Second {
			c.t.Errorf("the gate has opened %s after m3 has returned", waited)
		}
		if r := c.awaitFinish("m2"); r.EndedAt.Sub(r.Members[0].EndedAt) < 6*time.Second {
			c.t.Errorf("the last gate has not settled: %+v", r)
		}
	})
}

func TestMemberThatAUserHasEvacuatedStaysEvacuated(t *testing.T) {
	withCluster(t, 3, func(c *cluster) {
		c.launch("a", "m2")
		c.must(fixture.ChangeMemberState(c.Leader(), "m2", "evacuate"))
		before := c.layout()
		c.start(reboot("m2"))
		c.awaitFinish("m2")
		c.requireLayout(before)
	})
}

func TestNeitherHealingNorTheShutdownActionLeavesAMemberEvacuated(t *testing.T) {
	withEach(t, 3, map[string]func(*cluster){
		"shutdown action": func(c *cluster) {
			c.launch("a", "m2")
			c.must(fixture.SetConfig(c.Leader(), "core.shutdown_action", "evacuate"))
			c.start(reboot("m2"))
			c.awaitFinish("m2")
			c.requireLayout("m1:; m2: a*; m3:")
		},
		"healing before the turn": func(c *cluster) {
			c.launch("a", "m2")
			c.healQuickly()
			post := reboot("m2")
			post.Settle, post.Timeout = "2s", "5m"
			c.start(post)
			c.host("m2").cutPower()
			c.Eventually("m2 is healed", func() error { return fixture.CheckEqual(c.layout(), "m1:; m2 evacuated: a; m3:") })
			c.boot(c.host("m2"))
			c.awaitFinish("m2")
			c.requireLayout("m1:; m2: a*; m3:")
		},
		"healing during a slow installation": func(c *cluster) {
			c.launch("a", "m2")
			c.healQuickly()
			c.host("m2").staysDown.Store(true)
			post := c.upgrade(newVersion)
			post.Timeout = "5m"
			c.start(post)
			c.awaitWaiting("waiting for m2 to return")
			c.Consistently(40*time.Second, "m2 is not healed", func() error { return fixture.CheckEqual(c.layout(), "m1:; m2: a*; m3:") })
			c.boot(c.host("m2"))
			c.awaitFinish("m2 m3 m1")
			c.requireLayout("m1:; m2: a*; m3:")
		},
	})
}

func (c *cluster) healQuickly() {
	fixture.ShortenOfflineThreshold(c.t, c.Leader())
	c.must(fixture.SetConfig(c.Leader(), "cluster.healing_threshold", "11"))
}

func TestLaggingFollowersTakeTheirTurnsOnce(t *testing.T) {
	withCluster(t, 3, func(c *cluster) {
		c.launch("a", "m2")
		for _, s := range c.Servers() {
			s.Lag(time.Second)
		}
		post := reboot("m1", "m2")
		post.Timeout = "2m"
		c.start(post)
		c.awaitFinish("m2 m1")
		c.requireLayout("m1:; m2: a*; m3:")
	})
}

//test:long
func TestNextLeaderContinuesAtEachStep(t *testing.T) {
	for _, step := range rebootSteps {
		t.Run(step, func(t *testing.T) {
			withCluster(t, 3, func(c *cluster) {
				c.launch("a", "m2")
				release := c.startUntil(reboot("m2"), "m2", step)
				c.Net.Isolate("m1", "m2", "m3")
				release()
				c.Eventually("another member leads", poll.True(func() bool { return c.host("m2").Leads() || c.host("m3").Leads() }))
				c.Net.Heal()
				c.awaitFinish("m2")
				c.requireLayout("m1:; m2: a*; m3:")
			})
		})
	}
}

func TestCrashOfTheDueMemberNeverRebootsItTwice(t *testing.T) {
	crashAt := func(c *cluster, point, step string) {
		c.launch("a", "m2")
		reached := c.holdAt(point, "m2", step)
		c.start(reboot("m2"))
		release, m2 := reached(), c.host("m2")
		killed := make(chan struct{})
		go func() { m2.Kill(); close(killed) }()
		c.Eventually("m2 has crashed", func() error { return fixture.CheckEqual(m2.Runs(), false) })
		release(fixture.ErrCrash)
		<-killed
		c.boot(m2)
	}
	cases := map[string]func(*cluster){
		"after the record of the reboot": func(c *cluster) {
			crashAt(c, recorded, api.RolloutStepReboot)
			c.awaitPause("stopped just before it started the hook reboot")
			c.requireDowned("")
			c.control(api.RolloutResume)
			c.awaitFinish("m2")
		},
	}
	for _, step := range []string{api.RolloutStepEvacuate, api.RolloutStepReboot, api.RolloutStepRestore} {
		cases["before the report of "+step] = func(c *cluster) {
			crashAt(c, decided, step)
			c.awaitFinish("m2")
			c.requireLayout("m1:; m2: a*; m3:")
		}
	}
	withEach(t, 3, cases)
}

// The boot ID is the same after the restart, so only the local record prevents a second run.
func TestRestartedDaemonDoesNotRepeatARebootThatIsPending(t *testing.T) {
	withCluster(t, 3, func(c *cluster) {
		m2, runs := c.host("m2"), make(chan struct{}, 10)
		m2.Hooks.Set(hooks.Reboot, func(hooks.Run) int { runs <- struct{}{}; return 0 })
		post := reboot("m2")
		post.Timeout = "10s"
		c.start(post)
		c.awaitWaiting("has not rebooted yet")
		m2.Kill()
		c.boot(m2)
		c.awaitPause("The step reboot of m2 has made no progress for 10s")
		m2.cutPower()
		c.boot(m2)
		c.Eventually("the step ends", func() error { return fixture.CheckEqual(c.shown().Step, api.RolloutStepRestore) })
		c.control(api.RolloutResume)
		c.awaitStatus(api.RolloutFinished)
		c.must(fixture.CheckEqual(len(runs), 1))
	})
}

func TestDueMemberWaitsIfAnotherOneHasFailedSinceTheGate(t *testing.T) {
	withCluster(t, 4, func(c *cluster) {
		reached := c.holdAt(recorded, "m2", api.RolloutStepReboot)
		c.start(reboot("m2"))
		release := reached()
		c.host("m3").cutPower()
		release(nil)
		c.awaitWaiting("m3 does not answer")
		c.requireDowned("")
		c.boot(c.host("m3"))
		c.awaitFinish("m2")
	})
}

func TestQuorumRecoveryAndRestoreCancelTheRollout(t *testing.T) {
	pause := func(c *cluster) {
		release := c.startUntil(reboot("m1"), "m1", api.RolloutStepBeforeReboot)
		c.control(api.RolloutPause)
		release()
		c.RequireConverged()
	}
	requireCanceled := func(c *cluster) {
		if r := c.shown(); r.Status != api.RolloutCanceled || !strings.Contains(r.Members[0].Note, "has canceled the rollout") {
			c.t.Errorf("the rollout is %+v", r)
		}
		c.Consistently(5*time.Second, "no member reboots", func() error { return fixture.CheckEqual(len(c.downedSoFar()), 0) })
	}
	withEach(t, 3, map[string]func(*cluster){
		"recovery": func(c *cluster) {
			pause(c)
			for _, h := range slices.Backward(c.all()) {
				h.Kill()
			}
			fixture.RecoverOn(c.Cluster, c.Servers()[0])
			requireCanceled(c)
		},
		"restore": func(c *cluster) {
			pause(c)
			fixture.RestoreWithout(c.Cluster, c.Servers()...)
			requireCanceled(c)
		},
	})
}
