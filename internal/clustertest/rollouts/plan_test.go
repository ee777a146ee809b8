package rollouts_test

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"strings"
	"testing"

	"incusd/api"
	"incusd/client"
	"incusd/internal/clustertest/fixture"
	"incusd/internal/host/hooks"
	"incusd/internal/trust"
)

// requireTurns compares the members of a plan, such as "m2 voter, m1 leader".
func (c *cluster) requireTurns(post api.RolloutPost, want string) {
	c.t.Helper()
	var turns []string
	for _, m := range c.plan(post).Members {
		turns = append(turns, m.Name+" "+m.Role)
	}
	if got := strings.Join(turns, ", "); got != want {
		c.t.Fatalf("the plan has %q, want %q", got, want)
	}
}

func TestMembersWithoutAVoteComeFirstThenTheWitnessAndTheLeaderLast(t *testing.T) {
	withCluster(t, 2, func(c *cluster) {
		c.addWitness()
		c.must(fixture.SetConfig(c.Leader(), "cluster.max_standby", "1"))
		for range 2 {
			h := c.addHost()
			c.must(fixture.JoinWith(h.Server, c.Leader().MustToken(h.Host), fixture.PoolSource("local", "/srv")))
		}
		c.requireTurns(reboot(), "m5 spare, m4 stand-by, m3 witness, m2 voter, m1 leader")
		c.start(reboot())
		c.awaitFinish("m5 m4 m3 m2 m1")
	})
}

func TestRebootSelectsMembersByNameGroupAndNeed(t *testing.T) {
	withCluster(t, 3, func(c *cluster) {
		group := map[string]any{"name": "rack", "members": []string{"m1", "m3"}}
		c.must(c.Leader().Do(c.Context(), "POST", "/1.0/cluster/groups", group, nil))
		c.requireTurns(reboot("@rack"), "m3 voter, m1 leader")
		c.requireTurns(reboot("m1", "m2", "m1"), "m2 voter, m1 leader")
		fixture.RequireMentions(c.t, c.tryStart(reboot("m9")), `member "m9" not found`)
		fixture.RequireMentions(c.t, c.tryStart(reboot("@shelf")), `group "shelf" not found`)

		post := reboot()
		post.IfNeeded = true
		fixture.RequireMentions(c.t, c.tryStart(post), "No member needs this rollout")
		c.host("m3").Hooks.SetPendingReboot("a newer kernel is installed")
		c.must(fixture.CheckEqual(fixture.FindingCodes(c.t, c.Leader())["reboot_required"], true))
		c.must(fixture.CheckEqual(c.plan(post).Members[0].PendingReboot, "a newer kernel is installed"))
		c.start(post)
		c.awaitFinish("m3")
		c.requireTurns(post, "")
	})
}

func TestPlanListsMovesAndStopsAndRefusesAnOutage(t *testing.T) {
	withCluster(t, 3, func(c *cluster) {
		c.launch("moves", "m2")
		c.launch("asks", "m2", "cluster.evacuate", "stop")
		if plan := c.plan(reboot()); plan.Refusal(false) != nil {
			c.t.Errorf("the plan is refused: %+v", plan)
		}
		c.launchTied("tied", "m2")
		plan := c.plan(reboot())
		turn := plan.Members[0]
		if got := fmt.Sprint(turn.Moves, turn.Stops, turn.KeepsQuorum); got != "[moves] [asks tied] true" || turn.Moves[0].Target == "" ||
			!strings.Contains(turn.Stops[1].Reason, "not on a managed network") || len(plan.Outages) != 1 {
			c.t.Errorf("the plan has %s: %+v", got, plan)
		}
		post := reboot("m2")
		fixture.RequireMentions(c.t, c.tryStart(post), "tied on m2 would stop", "--allow-outage")
		c.must(fixture.CheckReason(c.Leader().Do(c.Context(), "GET", pathRollout, nil, nil), api.NotFound))
		post.AllowOutage = true
		c.start(post)
		c.awaitFinish("m2")
		c.requireLayout("m1:; m2: asks* moves* tied*; m3:")
	})
}

func TestContainerThatWasTiedToItsHostAfterThePlanIsNotStopped(t *testing.T) {
	withCluster(t, 3, func(c *cluster) {
		c.launch("moves", "m2")
		release := c.startUntil(reboot("m2"), "m2", api.RolloutStepGate)
		c.launchTied("tied", "m2")
		release()
		c.awaitPause("m2 cannot be evacuated", "tied", "cluster.evacuate=stop")
		c.requireLayout("m1:; m2: moves* tied*; m3:")
	})
}

func TestPlanRefusesTheLossOfTheQuorumAndAHostWithoutHooks(t *testing.T) {
	withCluster(t, 3, func(c *cluster) {
		c.host("m2").Hooks.Set(hooks.Reboot, nil)
		fixture.RequireMentions(c.t, c.tryStart(reboot()), "On m2")
		c.host("m3").cutPower()
		post := reboot("m1")
		post.AllowOutage = true
		fixture.RequireMentions(c.t, c.tryStart(post), `"m3" does not answer`)
		fixture.RequireOffline(c.t, c.Cluster, c.Leader(), c.host("m3").Server)
		c.must(fixture.CheckEqual(c.plan(post).Members[0].KeepsQuorum, false))
		fixture.RequireMentions(c.t, c.tryStart(post), "without a quorum", "start the offline members")
	})
}

func TestClustersOfOneAndTwoNeedTheFlag(t *testing.T) {
	for size, layout := range map[int]string{1: "m1: a*", 2: "m1: a*; m2:"} {
		t.Run(fmt.Sprint(size), func(t *testing.T) {
			withCluster(t, size, func(c *cluster) {
				c.launch("a", "m1")
				run := func(post api.RolloutPost) {
					fixture.RequireMentions(c.t, c.tryStart(post), "is the only voter", "--allow-outage")
					post.AllowOutage = true
					c.start(post)
					c.awaitStatus(api.RolloutFinished)
					c.requireLayout(layout)
				}
				run(reboot())
				run(c.upgrade(newVersion))
				c.must(fixture.CheckEqual(len(c.downedSoFar()), 2*size))
			})
		})
	}
}

func TestTenantNeitherSeesNorControlsRollouts(t *testing.T) {
	withCluster(t, 3, func(c *cluster) {
		m1 := c.host("m1")
		project := api.ProjectsPost{Name: "red", ProjectPut: api.ProjectPut{Config: api.ConfigMap{"restricted": "true"}}}
		c.must(m1.Do(c.Context(), "POST", "/1.0/projects", project, nil))
		pair, err := trust.Generate(trust.Client)
		c.must(err)
		post := map[string]any{"type": "client", "certificate": trust.EncodePEM(pair.Cert), "restricted": true, "projects": []string{"red"}}
		c.must(m1.Do(c.Context(), "POST", "/1.0/certificates", post, nil))
		dial := func(ctx context.Context, _, address string) (net.Conn, error) {
			return c.Net.Dialer("laptop")(ctx, address)
		}
		config := &tls.Config{InsecureSkipVerify: true, Certificates: []tls.Certificate{pair.TLS}}
		tenant := client.HTTPS(m1.Address(), config, client.Options{Dial: dial}).WithProject("red")
		defer tenant.Close()

		upgrade := c.upgrade(newVersion)
		defer c.startUntil(upgrade, "m2", api.RolloutStepGate)()
		ctx := c.Context()
		for request, err := range map[string]error{
			"show":    errorOf(tenant.Rollout(ctx)),
			"plan":    errorOf(tenant.PlanRollout(ctx, reboot())),
			"start":   errorOf(tenant.StartRollout(ctx, reboot())),
			"cancel":  errorOf(tenant.UpdateRolloutState(ctx, api.RolloutStatePost{Action: api.RolloutCancel})),
			"upload":  errorOf(tenant.UploadRolloutPackage(ctx, strings.NewReader(""))),
			"delete":  tenant.DeleteRolloutPackage(ctx, upgrade.Packages[0]),
			"pending": errorOf(tenant.PendingReboots(ctx)),
		} {
			if !errors.Is(err, api.NotAuthorized) {
				c.t.Errorf("%s: %v", request, err)
			}
		}
	})
}

func errorOf[T any](_ T, err error) error { return err }
