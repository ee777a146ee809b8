package instances_test

import (
	"slices"
	"testing"
	"time"

	"incusd/api"
	"incusd/internal/base/collect"
	"incusd/internal/clustertest/fixture"
)

func TestUsageHistoryFollowsTheInstanceAndNotItsName(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c := fixture.NewClusterWithPool(t, 3, fixture.Unprepared)
		via, source, target := c.Servers()[0], c.Servers()[1], c.Servers()[2]
		run := func(method, path string, body any) {
			fixture.Must(t, via.Run(c.Context(), method, "/1.0/instances"+path, body))
		}
		measured := func(h *api.UsageHistory) int {
			return len(collect.Filter(h.Memory, func(v *float32) bool { return v != nil }))
		}
		want := func(name string, minutes int, unavailable ...string) {
			t.Helper()
			h, err := via.Client().InstanceHistory(c.Context(), name, api.HistoryHour)
			fixture.Must(t, err)
			if measured(h) != minutes || !slices.Equal(h.Unavailable, unavailable) {
				t.Errorf("%s has %d minutes without %v, want %d without %v", name, measured(h), h.Unavailable, minutes, unavailable)
			}
		}
		runFor := func(minutes time.Duration) {
			c.Advance(time.Until(time.Now().Truncate(time.Minute).Add(time.Minute)))
			run("PUT", "/web/state", api.InstanceStatePut{Action: "start"})
			c.Advance(minutes*time.Minute - 20*time.Second)
			run("PUT", "/web/state", api.InstanceStatePut{Action: "stop"})
		}
		post := fixture.EmptyInstance("web")
		post.Start = false
		run("POST", "?target="+source.Host, post)
		runFor(2)
		run("POST", "/web?target="+target.Host, api.InstancePost{Migration: true})
		runFor(1)
		run("POST", "/web", api.InstancePost{Name: "old"})
		run("POST", "?target="+target.Host, post)
		want("old", 3)
		want("web", 0)

		source.Stop()
		want("old", 1, source.Host)
		source.MustStart()
		c.RequireConverged()
		want("old", 3)
		host, err := source.Client().ResourcesHistory(c.Context(), api.HistoryHour)
		fixture.Must(t, err)
		if measured(host) < 3 {
			t.Errorf("the restarted member has %d minutes", measured(host))
		}
		_, err = via.Client().InstanceHistory(c.Context(), "old", "year")
		fixture.Must(t, fixture.CheckReason(err, api.BadRequest))
	})
}
