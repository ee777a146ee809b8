package faults_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"incusd/api"
	"incusd/internal/clustertest"
	"incusd/internal/clustertest/fixture"
)

// A daemon that does not get to run is tested with real processes, in test/alerts.

func TestMemberBehindASlowNetworkIsNamedWithTheCause(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c := clustertest.New(t, 3)
		fixture.Must(t, fixture.SetConfig(c.Leader(), "cluster.election_timeout", "350")) // the threshold follows it
		delay := func(d time.Duration) {
			for _, other := range []string{"m1", "m2"} {
				c.Net.Delay(other, "m3", d)
				c.Net.Delay("m3", other, d)
			}
		}
		const tooShort = "notice election_timeout"
		delay(130 * time.Millisecond)
		c.Advance(20 * time.Second) // the leader averages the round trips
		w := fixture.RequireWarning(c, "Slow cluster member", api.WarningNew)
		if w.EntityURL != "/1.0/cluster/members/m3" || !strings.Contains(w.LastMessage, "the cause is the network") {
			t.Errorf("the warning is %+v", w)
		}
		for _, s := range c.Servers()[:2] {
			if d := requireFindings(s, "warning member_slow m3", tooShort); !strings.Contains(d.Findings[0].Cause, "is the network") {
				t.Errorf("%s finds %+v", s.Host, d.Findings)
			}
		}
		delay(0)
		c.Advance(20 * time.Second) // the leader averages the round trips
		fixture.RequireWarning(c, "Slow cluster member", api.WarningResolved)
		requireFindings(c.Leader(), tooShort)
	})
}

func TestWarningAboutASlowDiskNamesNoMemberOnAStandaloneServer(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c, disk := clustertest.New(t, 0), &slowDisk{}
		s := c.AddServer(clustertest.OnDisk(func(l raft.LogStore) raft.LogStore { return &slowLog{l, disk} }))
		disk.take(400 * time.Millisecond)
		for n := range 40 {
			fixture.Must(t, fixture.SetConfig(s, "user.x", fmt.Sprint(n)))
			c.Advance(time.Second)
		}
		var warnings []api.Warning
		fixture.Must(t, s.Do(c.Context(), "GET", "/1.0/warnings?recursion=1", nil, &warnings))
		if len(warnings) != 1 || !strings.Contains(warnings[0].LastMessage, "The disk of this server is slow") {
			t.Errorf("the warnings are %+v", warnings)
		}
	})
}

func TestMemberWithASlowDiskIsNamedWithTheCause(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c := clustertest.New(t, 2)
		disk := &slowDisk{}
		c.AddServer(clustertest.OnDisk(func(l raft.LogStore) raft.LogStore { return &slowLog{l, disk} })).MustJoin(c.Leader())
		disk.take(400 * time.Millisecond)
		for n := range 20 {
			if err := fixture.SetConfig(c.Leader(), "user.x", fmt.Sprint(n)); err != nil {
				t.Fatal(err)
			}
			c.Advance(time.Second)
		}
		if w := fixture.RequireWarning(c, "Slow cluster member", api.WarningNew); w.Location != "m3" ||
			!strings.Contains(w.LastMessage, "The disk of m3 is slow") {
			t.Errorf("the warning is %+v", w)
		}
	})
}
