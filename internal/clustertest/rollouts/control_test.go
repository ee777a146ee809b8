package rollouts_test

import (
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"incusd/api"
	"incusd/internal/cluster/join"
	"incusd/internal/clustertest/fixture"
)

// requireAtRest requires that the rollout begins no further step, and takes down no further member.
func (c *cluster) requireAtRest() {
	c.t.Helper()
	c.Advance(time.Second) // a step that has had its effect may still be reported
	describe := func() string { return steps(c.shown()) + "; " + c.layout() + "; " + strings.Join(c.downedSoFar(), " ") }
	before := describe()
	c.Consistently(3*time.Second, "the rollout rests", func() error { return fixture.CheckEqual(describe(), before) })
}

func TestPauseHoldsEachStepUntilTheResumption(t *testing.T) {
	withCluster(t, 3, func(c *cluster) {
		c.launch("a", "m2")
		proceed := func() { c.start(reboot("m2")) }
		for _, step := range rebootSteps {
			reached := c.holdAt(decided, "m2", step)
			proceed()
			release := reached()
			c.control(api.RolloutPause)
			release(nil)
			c.requireAtRest()
			c.awaitPause("An administrator has paused", "incus cluster rollout resume")
			proceed = func() { c.control(api.RolloutResume) }
		}
		proceed()
		c.awaitFinish("m2")
		c.requireLayout("m1:; m2: a*; m3:")
		fixture.RequireMentions(c.t, c.tryControl(api.RolloutStatePost{Action: api.RolloutPause}), "The rollout is finished")
	})
}

// hasRebooted reports whether a member has rebooted by the end of a step.
func hasRebooted(step string) bool {
	return slices.Index(rebootSteps, step) >= slices.Index(rebootSteps, api.RolloutStepReboot)
}

func TestCancelAtEachStepRestoresTheMemberAndTouchesNoOther(t *testing.T) {
	withCluster(t, 3, func(c *cluster) {
		c.launch("a", "m2")
		var downed []string
		for _, step := range rebootSteps {
			release := c.startUntil(reboot("m2", "m1"), "m2", step)
			c.control(api.RolloutCancel)
			release()
			c.awaitStatus(api.RolloutCanceled)
			if hasRebooted(step) {
				downed = append(downed, "m2")
			}
			c.requireDowned(strings.Join(downed, " "))
			c.requireLayout("m1:; m2: a*; m3:")
		}
	})
}

//test:long
func TestSkipAtEachStepRestoresTheMemberAndContinues(t *testing.T) {
	withCluster(t, 3, func(c *cluster) {
		c.launch("a", "m2")
		var downed []string
		for _, step := range rebootSteps {
			release := c.startUntil(reboot("m2"), "m2", step)
			c.skip("m2")
			release()
			c.awaitStatus(api.RolloutFinished)
			if hasRebooted(step) {
				downed = append(downed, "m2")
				c.requireSteps("m2 done")
			} else {
				c.requireSteps("m2 skipped")
			}
			c.requireDowned(strings.Join(downed, " "))
			c.requireLayout("m1:; m2: a*; m3:")
		}
	})
}

func TestCancelInterruptsAnEvacuation(t *testing.T) {
	withCluster(t, 3, func(c *cluster) {
		c.launch("a", "m2")
		c.launch("deaf", "m2", "boot.host_shutdown_timeout", "20")
		c.host("m2").Containers.FailOn(func(action, _ string) error { return map[string]error{"stop": errors.New("ignored")}[action] })
		c.start(reboot())
		c.Advance(3 * time.Second)
		c.requireSteps("m2 evacuate, m3 pending, m1 pending")
		c.control(api.RolloutCancel)
		c.awaitStatus(api.RolloutCanceled)
		c.requireDowned("")
		c.requireLayout("m1:; m2: a* deaf*; m3:")
	})
}

//test:long
func TestRemovedMemberIsSkipped(t *testing.T) {
	withEach(t, 4, map[string]func(*cluster){
		"before its turn": func(c *cluster) {
			release := c.startUntil(reboot("m2", "m3"), "m2", api.RolloutStepRestore)
			c.must(fixture.RemoveMember(c.Context(), c.Leader(), "m3", false))
			release()
			if r := c.awaitFinish("m2"); r.Members[1].Step != api.RolloutStepSkipped || !strings.Contains(r.Members[1].Note, "removed") {
				c.t.Errorf("the rollout is %+v", r)
			}
		},
		"after it has not returned": func(c *cluster) {
			c.loseDuringReboot("m4", reboot("m4", "m2"))
			c.must(fixture.RemoveMember(c.Context(), c.Leader(), "m4", true))
			c.Eventually("the rollout resumes", func() error { return fixture.CheckEqual(c.shown().Reason, "") })
			c.awaitFinish("m4 m2")
		},
		"and replaced": func(c *cluster) {
			c.loseDuringReboot("m4", reboot("m4", "m2"))
			fresh := c.addHost()
			c.must(fixture.JoinWith(fresh.Server, fixture.ReplacementToken(c.Leader(), "m4"), fixture.PoolSource("local", "/srv")))
			c.host("m4").inHook.Store(false)
			c.Eventually("the turn of m4 ends", func() error { return fixture.CheckEqual(c.shown().Step != api.RolloutStepReboot, true) })
			c.control(api.RolloutResume)
			c.awaitFinish("m4 m2")
		},
	})
}

//test:long
func TestManualMaintenanceIsAllowedAndTheGateWaitsForIt(t *testing.T) {
	withEach(t, 3, map[string]func(*cluster){
		"evacuation of another member": func(c *cluster) {
			c.launch("deaf", "m3", "boot.host_shutdown_timeout", "5")
			c.host("m3").Containers.FailOn(func(action, _ string) error { return map[string]error{"stop": errors.New("ignored")}[action] })
			c.excludeFromPlacement("m2")
			post := reboot("m2", "m3")
			post.Settle = "2s"
			c.start(post)
			evacuated := make(chan error, 1)
			go func() { evacuated <- fixture.ChangeMemberState(c.Servers()[0], "m3", "evacuate") }()
			c.awaitWaiting("m3 is evacuating")
			c.must(<-evacuated)
			c.awaitFinish("m2 m3")
			c.requireLayout("m1: deaf*; m2:; m3 evacuated:")
		},
		"restoration of the due member": func(c *cluster) {
			c.launch("a", "m2")
			release := c.startUntil(reboot("m2"), "m2", api.RolloutStepBeforeReboot)
			c.must(fixture.ChangeMemberState(c.Leader(), "m2", "restore"))
			release()
			c.awaitPause("m2 was restored before its reboot")
			c.requireDowned("")
			c.control(api.RolloutResume)
			c.awaitFinish("m2")
			c.requireLayout("m1:; m2: a*; m3:")
		},
		"join": func(c *cluster) {
			post := reboot()
			post.Settle = "2s"
			c.start(post)
			joiner, admitted := c.addHost(), make(chan struct{})
			hold := func(h *host, point string) error {
				if h == joiner && point == join.PointAdmitted {
					<-admitted
				}
				return nil
			}
			c.onFailpoint.Store(&hold)
			token, joined := c.Leader().MustToken("m4"), make(chan error, 1)
			go func() { joined <- fixture.JoinWith(joiner.Server, token, fixture.PoolSource("local", "/srv")) }()
			c.awaitWaiting("m4 is joining")
			close(admitted)
			c.must(<-joined)
			c.awaitFinish("m2 m3 m1")
		},
	})
}
