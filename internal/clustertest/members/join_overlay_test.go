package members_test

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"incusd/api"
	"incusd/internal/clustertest/fixture"
	"incusd/internal/state"
)

func TestHostThatCannotCreateAnOverlayJoinsAndCatchesUp(t *testing.T) {
	t.Parallel()
	for name, tt := range map[string]struct {
		action    string
		hasOwnNet bool
	}{"the check fails": {"check", false}, "the creation fails": {"create", false}, "after its own network": {"check", true}} {
		t.Run(name, func(t *testing.T) {
			fixture.Virtual(t, func(t *testing.T) {
				c := fixture.NewClusterWithPool(t, 1, fixture.Unprepared)
				first, second := c.Servers()[0], c.AddServer()
				installWireGuard(api.MeshKernel, first, second)
				fixture.Must(t, createOverlay(first, "net0", "10.7.0.1/24"))
				if tt.hasOwnNet {
					fixture.MustCreateNetwork(t, second, "net0")
				}
				repair := fixture.FailAction(second, tt.action, "network net0", errors.New("no VXLAN"))
				second.MustJoin(first)
				statusIs := func(want state.EntityStatus) func() error {
					return func() error {
						row, _ := first.View().Network(api.DefaultProject, "net0")
						return fixture.CheckEqual(row.Members[fixture.MemberID(first, second.Host)].Status, want)
					}
				}
				c.Consistently(20*time.Second, "the network is unavailable", statusIs(state.EntityUnavailable))
				d, err := fixture.Diagnose(first)
				fixture.Must(t, err)
				found := fmt.Sprint(d.Findings)
				if !strings.Contains(found, "no VXLAN") || !strings.Contains(found, "retries by itself") {
					t.Errorf("the doctor reports %s", found)
				}
				var plan api.RolloutPlan
				reboot := api.RolloutPost{Action: api.RolloutReboot}
				fixture.Must(t, first.Do(c.Context(), "POST", "/1.0/cluster/rollout/plan", reboot, &plan))
				if len(plan.Members) == 0 || strings.Contains(fmt.Sprint(plan.Notes), "no VXLAN") {
					t.Errorf("the plan of a rollout is %+v", plan)
				}

				create := func(name, query string) error {
					post := fixture.InstanceOnOverlay(name)
					post.Start = false
					return first.Run(c.Context(), "POST", "/1.0/instances"+query, post)
				}
				onSecond := "?target=" + second.Host
				fixture.RequireMentions(t, create("a", onSecond), "net0")
				fixture.Must(t, setNetwork(first, "net0", "ipv4.address", "10.8.0.1/24")) // which may be the remedy
				for _, name := range []string{"a", "b"} {
					fixture.Must(t, create(name, ""))
					fixture.Must(t, fixture.CheckEqual(fixture.InstanceLocation(t, first, name), first.Host))
				}
				move := func() error {
					return first.Run(c.Context(), "POST", "/1.0/instances/a"+onSecond, api.InstancePost{Name: "a", Migration: true})
				}
				fixture.RequireMentions(t, move(), "net0")

				repair()
				c.Eventually("the network is created", statusIs(state.EntityCreated))
				fixture.Must(t, move())
			})
		})
	}
}

func TestHostThatCannotCreateAStandardBridgeIsRefused(t *testing.T) {
	t.Parallel()
	fixture.Virtual(t, func(t *testing.T) {
		c := fixture.NewClusterWithPool(t, 1, fixture.Unprepared)
		first, second := c.Servers()[0], c.AddServer()
		fixture.MustCreateNetwork(t, first, "br0")
		fixture.FailAction(second, "check", "network br0", errors.New("no bridges"))
		fixture.RequireMentions(t, second.Join(c.Context(), first.MustToken(second.Host)), "no bridges")
	})
}
