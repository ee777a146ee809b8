package rollouts_test

import (
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"incusd/api"
	"incusd/internal/clustertest"
	"incusd/internal/clustertest/fixture"
	"incusd/internal/host/hooks"
	"incusd/internal/state"
	"incusd/internal/testenv/poll"
)

// loseDuringReboot starts a rollout, and waits for the pause after a member has not returned.
func (c *cluster) loseDuringReboot(member string, post api.RolloutPost) {
	c.t.Helper()
	fixture.ShortenOfflineThreshold(c.t, c.Leader())
	c.host(member).staysDown.Store(true)
	post.Timeout = "15s"
	c.start(post)
	c.awaitPause(member+" has not returned from its reboot within 15s", "incus cluster rollout skip "+member)
}

func TestHostThatNeverReturnsPausesTheRolloutAndIsReported(t *testing.T) {
	withCluster(t, 3, func(c *cluster) {
		c.launch("a", "m2")
		webhook := fixture.NewWebhook(c.Cluster)
		events, err := c.host("m1").Listen(c.ctx, "lifecycle")
		c.must(err)
		paused := make(chan api.EventLifecycleInfo, 10)
		go func() {
			for event := range events {
				var info api.EventLifecycleInfo
				if json.Unmarshal(event.Metadata, &info) == nil && info.Action == "cluster-rollout-paused" {
					paused <- info
				}
			}
		}()
		c.loseDuringReboot("m2", reboot())
		fixture.RequireMentions(c.t, errors.New(c.layout()), "m2 evacuated:;", "a*")
		r := c.shown()
		c.Eventually("the event arrives", func() error { return fixture.CheckEqual(len(paused), 1) })
		if event := <-paused; event.Context["reason"] != r.Reason || event.Context["hint"] != r.Hint {
			c.t.Errorf("the event is %+v", event)
		}
		webhook.AwaitOne("warning-created", "type", state.WarnRollout)
		c.must(fixture.CheckEqual(fixture.FindingCodes(c.t, c.Leader())["rollout_stopped"], true))

		c.skip("m2") // but it counts as down
		webhook.AwaitOne("warning-resolved", "type", state.WarnRollout)
		c.awaitPause("no quorum without m3")
		c.requireDowned("m2")
		c.boot(c.host("m2"))
		c.control(api.RolloutResume)
		if r := c.awaitFinish("m2 m3 m1"); !strings.Contains(r.Members[0].Note, "incus cluster restore m2") {
			c.t.Errorf("the rollout is %+v", r)
		}
	})
}

func TestRolloutLeavesAHostThatNeverReturns(t *testing.T) {
	withEach(t, 4, map[string]func(*cluster){
		"by skip": func(c *cluster) {
			c.launch("a", "m4")
			c.excludeFromPlacement("m2", "m3")
			c.loseDuringReboot("m4", reboot("m4", "m2"))
			c.skip("m4")
			c.awaitFinish("m4 m2")
			c.requireLayout("m1: a*; m2:; m3:; m4 evacuated:")
		},
		"by cancel": func(c *cluster) {
			c.loseDuringReboot("m4", reboot())
			c.control(api.RolloutCancel)
			c.awaitStatus(api.RolloutCanceled)
			c.requireDowned("m4")
		},
	})
}

func TestFailedHookPausesTheRolloutAndKeepsItsOutput(t *testing.T) {
	for _, hook := range []string{hooks.BeforeReboot, hooks.Reboot, hooks.Upgrade} {
		t.Run(hook, func(t *testing.T) {
			withCluster(t, 3, func(c *cluster) {
				m2, post, downed := c.host("m2"), reboot("m2"), "m2"
				if hook == hooks.Upgrade {
					post, downed = c.upgrade(newVersion), "m2 m3 m1"
				}
				m2.Hooks.Set(hook, func(hooks.Run) int { return 3 })
				c.start(post)
				r := c.awaitPause("The hook "+hook+" on m2 has exited with status 3: output of "+hook, "incus cluster rollout resume")
				if ran := r.Members[0].Hooks; len(ran) != 1 || *ran[0].ExitStatus != 3 {
					c.t.Errorf("the hooks are %+v", ran)
				}
				c.requireAtRest()
				m2.Hooks.Set(hook, func(hooks.Run) int { return 0 })
				c.installHooks(m2)
				c.control(api.RolloutResume)
				c.awaitFinish(downed)
			})
		})
	}
}

// launchHealthy creates a container on m2 whose health check passes only on the members given.
func (c *cluster) launchHealthy(name string, listensOn ...string) (id string) {
	c.t.Helper()
	id = c.launch(name, "m2", "healthcheck.tcp", "80", "healthcheck.interval", "1s")
	for _, member := range listensOn {
		c.host(member).Containers.SetListening(id, true)
	}
	c.Eventually(name+" is healthy", func() error {
		var now api.InstanceState
		if err := c.host("m2").Do(c.Context(), "GET", "/1.0/instances/"+name+"/state", nil, &now); err != nil || now.Health == nil {
			return fmt.Errorf("it has no health: %v", err)
		}
		return fixture.CheckEqual(now.Health.Status, api.HealthHealthy)
	})
	return id
}

func TestHarmToAContainerStopsTheRolloutAtTheFirstMember(t *testing.T) {
	post := reboot()
	post.Timeout = "8s"
	withEach(t, 3, map[string]func(*cluster){
		"unhealthy after its move": func(c *cluster) {
			id := c.launchHealthy("web", "m2")
			release := c.startUntil(post, "m2", api.RolloutStepEvacuate)
			c.host("m2").Containers.SetListening(id, false)
			release()
			c.awaitPause("web on m2 is not healthy", "incus stop web")
			c.requireDowned("m2")
			for _, h := range c.all() {
				h.Containers.SetListening(id, true)
			}
			c.control(api.RolloutResume)
			c.awaitFinish("m2 m3 m1")
		},
		"exited by itself": func(c *cluster) {
			id := c.launch("web", "m2")
			release := c.startUntil(post, "m2", api.RolloutStepRestore)
			c.host("m2").Containers.Halt(id, false)
			release()
			c.awaitPause("web", "has exited", "incus start")
			c.requireDowned("m2")
		},
	})
}

func TestGateIgnoresContainersThatUsersHaveChangedOrThatWereBroken(t *testing.T) {
	withCluster(t, 3, func(c *cluster) {
		c.launch("stopped", "m1")
		c.launch("deleted", "m1")
		reconfigured := c.launchHealthy("reconfigured", "m2")
		c.launch("broken", "m1", "healthcheck.tcp", "80")
		post := reboot("m3")
		c.must(fixture.CheckEqual(fmt.Sprint(c.plan(post).Broken), "[broken]"))
		release, m1 := c.startUntil(post, "m3", api.RolloutStepRestore), c.host("m1")
		for _, name := range []string{"stopped", "deleted"} {
			c.must(m1.Run(c.Context(), "PUT", "/1.0/instances/"+name+"/state", api.InstanceStatePut{Action: "stop"}))
		}
		c.must(m1.Run(c.Context(), "DELETE", "/1.0/instances/deleted", nil))
		c.host("m2").Containers.SetListening(reconfigured, false)
		patch := map[string]any{"config": api.ConfigMap{"healthcheck.tcp": ""}}
		c.must(m1.Run(c.Context(), "PATCH", "/1.0/instances/reconfigured", patch))
		c.Advance(5 * time.Second) // its probes would fail
		release()
		c.awaitFinish("m3")
	})
}

func TestErrorOfTheDoctorClosesTheGateUnlessItIsIgnored(t *testing.T) {
	withCluster(t, 3, func(c *cluster) {
		c.host("m3").Hardware.FailPool("local")
		c.must(poll.Every(2*time.Second, 2*time.Minute, func() error { // a diagnosis is costly
			return fixture.CheckEqual(fixture.FindingCodes(c.t, c.Leader())["pool_failed"], true)
		}))
		post := reboot("m2")
		post.Timeout = "5s"
		fixture.RequireMentions(c.t, fmt.Errorf("%q", c.plan(post).Notes), "pool_failed")
		c.start(post)
		c.awaitPause("the doctor reports pool_failed", "--ignore pool_failed")
		c.requireDowned("")
		resume := func(ignore ...string) error {
			return c.tryControl(api.RolloutStatePost{Action: api.RolloutResume, Ignore: ignore})
		}
		fixture.RequireMentions(c.t, resume("pool"), "Unknown finding")
		c.must(resume("pool_failed"))
		c.awaitFinish("m2")

		post.Ignore = []string{"pool_failed"}
		c.start(post)
		c.awaitFinish("m2 m2")
	})
}

func TestSlowCopyThatMakesProgressDoesNotTimeOut(t *testing.T) {
	withServers(t, 3, []func(*clustertest.Server){clustertest.WithRealPools}, func(c *cluster) {
		c.launch("big", "m2")
		data := make([]byte, 3<<20)
		_, _ = rand.Read(data) // it never fails
		root := filepath.Join(c.host("m2").Dir(), "storage-pools/local/containers", fixture.InstanceRow(c.Leader(), "big").Root())
		c.must(os.WriteFile(filepath.Join(root, "rootfs/data"), data, 0o600))
		c.Net.Throttle("m2", "m1", 100<<10)
		c.Net.Throttle("m2", "m3", 100<<10)
		post := reboot("m2")
		post.Timeout = "15s"
		c.start(post)
		if r := c.awaitFinish("m2"); r.EndedAt.Sub(r.StartedAt) < 30*time.Second {
			c.t.Errorf("the copy was not slow: %+v", r)
		}
	})
}
