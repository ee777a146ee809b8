package moves_test

import (
	"fmt"
	"maps"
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

func TestRollingRebootKeepsThirtyContainers(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c := newEvacuationCluster(t, api.ConfigMap{"bridge.mode": "overlay"})
		for n := range 30 {
			c.launch(fmt.Sprint("c", n), "", withKey(state.PlacementGroupKey, fmt.Sprint("service", n/2)))
		}
		// endpoints returns each container's address, and checks that its member announces it.
		endpoints := func() (addresses, members map[string]string) {
			view := c.current()
			addresses, members = map[string]string{}, map[string]string{}
			for _, i := range view.Instances("") {
				e, ok := view.EndpointOf(i.ID, "eth0")
				if !ok || e.IPv4 == "" || e.MemberID != i.MemberID {
					t.Fatalf("%s on %s has the endpoint %+v", i.Name, i.MemberID, e)
				}
				addresses[i.Name], members[i.Name] = e.IPv4+" "+e.HWAddr, view.MemberName(i.MemberID)
			}
			return addresses, members
		}
		addresses, homes := endpoints()
		forward := api.NetworkForwardsPost{ListenAddress: "10.98.0.50"}
		forward.Config = api.ConfigMap{api.ForwardTargetKey: strings.Fields(addresses["c0"])[0]}
		fixture.Must(t, c.m1.Do(c.Context(), "POST", "/1.0/networks/br0/forwards", forward, nil))
		check := func(via *clustertest.Server) (members map[string]string) {
			t.Helper()
			now, members := endpoints()
			var shown api.NetworkForward
			fixture.Must(t, via.Do(c.Context(), "GET", "/1.0/networks/br0/forwards/10.98.0.50", nil, &shown))
			running := len(c.m1.Containers.Running()) + len(c.m2.Containers.Running()) + len(c.m3.Containers.Running())
			if !maps.Equal(now, addresses) || shown.AnnouncedBy != members["c0"] || running != 30 {
				t.Fatalf("%d run; the forward is on %s; the members are %v, and the addresses %v", running, shown.AnnouncedBy, members, now)
			}
			for n := 0; n < 30; n += 2 {
				if members[fmt.Sprint("c", n)] == members[fmt.Sprint("c", n+1)] {
					t.Errorf("c%d and c%d share %s", n, n+1, members[fmt.Sprint("c", n)])
				}
			}
			return members
		}
		due := make(chan *clustertest.Server, 3)
		for _, s := range c.Servers() {
			s.Hooks.Set(hooks.Reboot, func(hooks.Run) int { due <- s; return 0 })
		}
		fixture.Must(t, c.m1.Do(c.Context(), "POST", "/1.0/cluster/rollout", api.RolloutPost{Action: api.RolloutReboot, Settle: "1s"}, nil))
		for _, turn := range [][2]*clustertest.Server{{c.m2, c.m3}, {c.m3, c.m1}, {c.m1, c.m2}} {
			s, via := turn[0], turn[1]
			c.EventuallyWithin(10*time.Minute, "a member reboots", poll.True(func() bool { return len(due) > 0 }))
			fixture.Must(t, fixture.CheckEqual((<-due).Host, s.Host))
			c.want(s, "evacuated:")
			s.Stop()
			s.Containers.PowerCut()
			s.Hardware.PowerCut()
			s.Hooks.Boot()
			c.Advance(time.Minute) // the reboot
			check(via)
			s.MustStart()
		}
		c.EventuallyWithin(10*time.Minute, "the rollout finishes", func() error {
			r, _ := c.m2.StaleView().Rollout()
			return fixture.CheckEqual(r.Status, api.RolloutFinished)
		})
		if members := check(c.m1); !maps.Equal(members, homes) {
			t.Fatalf("the members are %v, and were %v", members, homes)
		}
		for id, restarts := range c.runs {
			if restarts > 2 {
				t.Errorf("%s has restarted %d times", id, restarts)
			}
		}
		c.requireClean()
	})
}
