package instances_test

import (
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	"incusd/api"
	"incusd/internal/clustertest"
	"incusd/internal/clustertest/fixture"
	"incusd/internal/state"
	"incusd/internal/testenv/poll"
)

func TestLocalDecisionsSurviveAPowerCutAndAreWrittenBack(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c, d, create := fixture.NewClusterWithActionLog(t)
		m1, m2 := fixture.ServerNamed(c, "m1"), d.Server
		create("stopped", func(p *api.InstancesPost) { p.Config = api.ConfigMap{"boot.autostart": "true"} })
		create("ephemeral", func(p *api.InstancesPost) { p.Ephemeral = true })
		create("rebooted", nil)
		create("new", fixture.NotStarted)
		audited := func(want ...string) error {
			var got []string
			for _, e := range m1.View().AuditAfter(0) {
				if e.Object == "instances/new" && e.Result == api.AuditSuccess {
					got = append(got, e.Action)
				}
			}
			if !slices.Equal(got, want) {
				return fmt.Errorf("audited %v, want %v", got, want)
			}
			return nil
		}
		c.Eventually("the result of the creation is committed", func() error { return audited("create") }) // a kill would lose it
		c.Net.Isolate("m2", "m1", "m3")
		d.MustPower(c, "stop stopped", "stop ephemeral", "start new", "restart new", "freeze new", "unfreeze new")
		m2.Containers.Halt(fixture.StaleInstanceRow(m2, "rebooted").ID, true)
		c.Eventually("the reboot completes", func() error { return fixture.CheckRunning(m2, "new", "rebooted") })

		m2.Kill()
		m2.Containers.PowerCut()
		m2.MustStart()
		c.Eventually("autostart needs no quorum", func() error { return fixture.CheckRunning(m2, "new", "rebooted") })
		d.MustPower(c, "restart rebooted")
		if len(m2.Containers.Roots()) != 4 {
			t.Error("the ephemeral instance was deleted without a quorum")
		}
		var shown api.Instance
		if err := m2.Do(c.Context(), "GET", "/1.0/instances/new", nil, &shown); err != nil || shown.Config["volatile.idmap.current"] == "" {
			t.Errorf("the keys of the local start are not shown: %v, %v", shown.Config, err)
		}

		d.Read()
		c.Net.Heal()
		c.Eventually("the rows agree", func() error { return fixture.CheckHostsMatchRows(c) })
		c.Consistently(time.Minute, "the same containers run", func() error { return fixture.CheckRunning(m2, "new", "rebooted") })
		if err := fixture.CheckHostsMatchRows(c); err != nil ||
			fixture.InstanceRow(m1, "ephemeral") != nil {
			t.Errorf("%v; ephemeral: %v", err, fixture.InstanceRow(m1, "ephemeral"))
		}
		if actions := d.Read(); !slices.Equal(actions, []string{"delete ephemeral"}) {
			t.Errorf("actions after the quorum has returned: %v", actions)
		}
		if got := fixture.InstanceRow(m1, "new").Config["volatile.idmap.current"]; got != shown.Config["volatile.idmap.current"] {
			t.Errorf("the stored ID map is %q", got)
		}
		fixture.Must(t, audited("create", "start", "restart", "freeze", "unfreeze"))
	})
}

func TestLateProposalDoesNotUndoALocalStop(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c, d, create := fixture.NewClusterWithActionLog(t)
		create("c1", nil)
		before := fixture.InstanceRow(d.Server, "c1")
		c.Net.Isolate("m2", "m1", "m3")
		d.MustPower(c, "stop c1")
		c.Net.Heal()
		c.Eventually("the rows agree", func() error { return fixture.CheckHostsMatchRows(c) })
		late := state.InstancePower{ID: before.ID, Generation: before.Generation, Running: true}
		if err := d.Server.Propose(c.Context(), state.KindInstancePower, late); !errors.Is(err, api.NotOwner) {
			t.Errorf("the late start: %v", err)
		}
		d.MustPower(c, "start c1")
	})
}

func TestMajorityWinsOverALocalStart(t *testing.T) {
	for name, change := range map[string]func(*testing.T, *clustertest.Cluster, *state.Instance){
		"reassigned": reassign,
		"evacuated": func(t *testing.T, c *clustertest.Cluster, _ *state.Instance) {
			post := api.ClusterMemberStatePost{Action: "evacuate"}
			if err := fixture.ServerNamed(c, "m1").Run(c.Context(), "POST", "/1.0/cluster/members/m2/state", post); err != nil {
				t.Fatal(err)
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			fixture.Virtual(t, func(t *testing.T) {
				c, d, create := fixture.NewClusterWithActionLog(t)
				create("c1", fixture.NotStarted)
				c.Net.Isolate("m2", "m1", "m3")
				d.MustPower(c, "start c1")
				c.EventuallyWithin(time.Minute, "m2 is offline", poll.True(func() bool { return c.Leader().Offline("m2") }))
				c.Consistently(40*time.Second, "c1 runs during the partition", func() error { return fixture.CheckRunning(d.Server, "c1") })
				change(t, c, fixture.InstanceRow(c.Leader(), "c1"))
				c.Net.Heal()
				c.Eventually("it stops", func() error { return fixture.CheckRunning(d.Server) })
				if roots := d.Server.Containers.Roots(); len(roots) != 1 {
					t.Errorf("m2 has the volumes %v", roots)
				}
			})
		})
	}
}

func TestOtherMembersInstancesAndChangesNeedAQuorum(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c, d, create := fixture.NewClusterWithActionLog(t)
		create("c1", fixture.NotStarted)
		if err := d.Server.Run(c.Context(), "POST", "/1.0/instances?target=m3", fixture.EmptyInstance("other")); err != nil {
			t.Fatal(err)
		}
		c.Net.Isolate("m2", "m1", "m3")
		body := api.InstanceStatePut{Action: "stop"}
		if err := d.Power(c, "other", body); err == nil || len(fixture.ServerNamed(c, "m3").Containers.Running()) != 1 {
			t.Errorf("stop of another member's instance: %v", err)
		}
		if err := d.Server.Run(c.Context(), "DELETE", "/1.0/instances/c1", nil); !errors.Is(err, api.NoQuorum) {
			t.Errorf("delete: %v", err)
		}
		c.Net.Heal()
	})
}

func TestForceRemovedServerManagesItsContainers(t *testing.T) {
	for _, online := range []bool{true, false} {
		t.Run(fmt.Sprint("online=", online), func(t *testing.T) {
			fixture.Virtual(t, func(t *testing.T) {
				c, d, create := fixture.NewClusterWithActionLog(t)
				m2 := d.Server
				create("c1", nil)
				fixture.CommitHint(c, m2)
				if !online {
					m2.Kill()
				}
				c.Eventually("m2 is removed", func() error {
					return fixture.ServerNamed(c, "m1").Do(c.Context(), "DELETE", "/1.0/cluster/members/m2?force=1", nil, nil)
				})
				c.Advance(10 * time.Second) // a member that runs learns of its removal
				if online {
					m2.Kill()
				}
				m2.MustStart()
				d.MustPower(c, "stop c1", "start c1")
				m2.Kill()
				m2.Containers.PowerCut()
				m2.MustStart()
				c.Eventually("it is autostarted", func() error {
					var list []api.Instance
					if err := m2.Do(c.Context(), "GET", "/1.0/instances?recursion=1", nil, &list); err != nil ||
						len(list) != 1 || list[0].Status != "Running" {
						return fmt.Errorf("%v: %v", list, err)
					}
					return nil
				})
				m2.Stop()
			})
		})
	}
}
