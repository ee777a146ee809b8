package clustertest_test

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"incusd/api"
	"incusd/internal/clustertest"
	"incusd/internal/state"
)

// onM2 returns a cluster of three voters, and the log of m2, on which create launches instances.
func onM2(t *testing.T) (c *clustertest.Cluster, d *actionLog, create func(name string, change func(*api.InstancesPost))) {
	c = withContainers(t, 3, unprepared)
	withRoles(c, voters("m1", "m2", "m3"))
	d = newActionLog(serverOf(c, "m2"))
	return c, d, func(name string, change func(*api.InstancesPost)) {
		t.Helper()
		post := emptyInstance(name)
		if change != nil {
			change(&post)
		}
		if err := d.s.Run(c.Context(), "POST", "/1.0/instances?target=m2", post); err != nil {
			t.Fatal(err)
		}
	}
}

func notStarted(post *api.InstancesPost) { post.Start = false }

// mustPower runs actions such as "stop c1", each of which must be prompt.
func (d *actionLog) mustPower(c *clustertest.Cluster, actions ...string) {
	c.T.Helper()
	for _, text := range actions {
		action, name, _ := strings.Cut(text, " ")
		begun := time.Now()
		if err := d.power(c, name, api.InstanceStatePut{Action: action}); err != nil || time.Since(begun) > 3*time.Second {
			c.T.Fatalf("%s after %s: %v", text, time.Since(begun), err)
		}
	}
}

func row(s *clustertest.Server, name string) *state.Instance {
	i, _ := s.View().InstanceNamed("default", name)
	return i
}

func TestLocalDecisionsSurviveAPowerCutAndAreWrittenBack(t *testing.T) {
	virtual(t, func(t *testing.T) {
		c, d, create := onM2(t)
		m1, m2 := serverOf(c, "m1"), d.s
		create("stopped", func(p *api.InstancesPost) { p.Config = api.ConfigMap{"boot.autostart": "true"} })
		create("ephemeral", func(p *api.InstancesPost) { p.Ephemeral = true })
		create("rebooted", nil)
		create("new", notStarted)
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
		d.mustPower(c, "stop stopped", "stop ephemeral", "start new", "restart new", "freeze new", "unfreeze new")
		m2.Containers.Halt(row(m2, "rebooted").ID, true)
		c.Eventually("the reboot completes", func() error { return runs(m2, "new", "rebooted") })

		m2.Kill()
		m2.Containers.PowerCut()
		m2.MustStart()
		c.Eventually("autostart needs no quorum", func() error { return runs(m2, "new", "rebooted") })
		d.mustPower(c, "restart rebooted")
		if len(m2.Containers.Roots()) != 4 {
			t.Error("the ephemeral instance was deleted without a quorum")
		}
		var shown api.Instance
		if err := m2.Do(c.Context(), "GET", "/1.0/instances/new", nil, &shown); err != nil || shown.Config["volatile.idmap.current"] == "" {
			t.Errorf("the keys of the local start are not shown: %v, %v", shown.Config, err)
		}

		d.read()
		c.Net.Heal()
		c.Eventually("the rows agree", func() error { return checkHostsMatchRows(c) })
		time.Sleep(time.Minute)
		if err := errors.Join(runs(m2, "new", "rebooted"), checkHostsMatchRows(c)); err != nil || row(m1, "ephemeral") != nil {
			t.Errorf("%v; ephemeral: %v", err, row(m1, "ephemeral"))
		}
		if actions := d.read(); !slices.Equal(actions, []string{"delete ephemeral"}) {
			t.Errorf("actions after the quorum has returned: %v", actions)
		}
		if got := row(m1, "new").Config["volatile.idmap.current"]; got != shown.Config["volatile.idmap.current"] {
			t.Errorf("the stored ID map is %q", got)
		}
		must(t, audited("create", "start", "restart", "freeze", "unfreeze"))
	})
}

func TestLateProposalDoesNotUndoALocalStop(t *testing.T) {
	virtual(t, func(t *testing.T) {
		c, d, create := onM2(t)
		create("c1", nil)
		before := row(d.s, "c1")
		c.Net.Isolate("m2", "m1", "m3")
		d.mustPower(c, "stop c1")
		c.Net.Heal()
		c.Eventually("the rows agree", func() error { return checkHostsMatchRows(c) })
		late := state.InstancePower{ID: before.ID, Generation: before.Generation, Running: true}
		if err := d.s.Propose(c.Context(), state.KindInstancePower, late); !errors.Is(err, api.NotOwner) {
			t.Errorf("the late start: %v", err)
		}
		d.mustPower(c, "start c1")
	})
}

func TestMajorityWinsOverALocalStart(t *testing.T) {
	for name, change := range map[string]func(*testing.T, *clustertest.Cluster, *state.Instance){
		"reassigned": reassign,
		"evacuated": func(t *testing.T, c *clustertest.Cluster, _ *state.Instance) {
			if err := serverOf(c, "m1").Run(c.Context(), "POST", "/1.0/cluster/members/m2/state", api.ClusterMemberStatePost{Action: "evacuate"}); err != nil {
				t.Fatal(err)
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			virtual(t, func(t *testing.T) {
				c, d, create := onM2(t)
				create("c1", notStarted)
				c.Net.Isolate("m2", "m1", "m3")
				d.mustPower(c, "start c1")
				time.Sleep(time.Minute)
				change(t, c, row(d.s, "c1"))
				c.Net.Heal()
				c.Eventually("it stops", func() error { return runs(d.s) })
				if roots := d.s.Containers.Roots(); len(roots) != 1 {
					t.Errorf("m2 has the volumes %v", roots)
				}
			})
		})
	}
}

func TestOtherMembersInstancesAndChangesNeedAQuorum(t *testing.T) {
	virtual(t, func(t *testing.T) {
		c, d, create := onM2(t)
		create("c1", notStarted)
		if err := d.s.Run(c.Context(), "POST", "/1.0/instances?target=m3", emptyInstance("other")); err != nil {
			t.Fatal(err)
		}
		c.Net.Isolate("m2", "m1", "m3")
		if err := d.power(c, "other", api.InstanceStatePut{Action: "stop"}); err == nil || len(serverOf(c, "m3").Containers.Running()) != 1 {
			t.Errorf("stop of another member's instance: %v", err)
		}
		if err := d.s.Run(c.Context(), "DELETE", "/1.0/instances/c1", nil); !errors.Is(err, api.NoQuorum) {
			t.Errorf("delete: %v", err)
		}
		c.Net.Heal()
	})
}

func TestForceRemovedServerManagesItsContainers(t *testing.T) {
	for _, online := range []bool{true, false} {
		t.Run(fmt.Sprint("online=", online), func(t *testing.T) {
			virtual(t, func(t *testing.T) {
				c, d, create := onM2(t)
				m2 := d.s
				create("c1", nil)
				if time.Sleep(time.Second); !online {
					m2.Kill()
				}
				c.Eventually("m2 is removed", func() error {
					return serverOf(c, "m1").Do(c.Context(), "DELETE", "/1.0/cluster/members/m2?force=1", nil, nil)
				})
				if time.Sleep(10 * time.Second); online {
					m2.Kill()
				}
				m2.MustStart()
				d.mustPower(c, "stop c1", "start c1")
				m2.Kill()
				m2.Containers.PowerCut()
				m2.MustStart()
				c.Eventually("it is autostarted", func() error {
					var list []api.Instance
					if err := m2.Do(c.Context(), "GET", "/1.0/instances?recursion=1", nil, &list); err != nil || len(list) != 1 || list[0].Status != "Running" {
						return fmt.Errorf("%v: %v", list, err)
					}
					return nil
				})
				m2.Stop()
			})
		})
	}
}

// A noSpaceLog refuses all entries while full is set.
type noSpaceLog struct {
	raft.LogStore
	full *atomic.Bool
}

func (l noSpaceLog) StoreLogs(entries []*raft.Log) error {
	if l.full.Load() {
		return syscall.ENOSPC
	}
	return l.LogStore.StoreLogs(entries)
}

func TestPowerStateChangesWhileTheLogCannotBeWritten(t *testing.T) {
	virtual(t, func(t *testing.T) {
		var full atomic.Bool
		c := withContainers(t, 1, func(string) []func(*clustertest.Server) {
			return []func(*clustertest.Server){clustertest.OnDisk(func(log raft.LogStore) raft.LogStore { return noSpaceLog{log, &full} })}
		})
		d := newActionLog(c.Servers()[0])
		d.create(c, "c1", true, nil)
		d.create(c, "c2", false, nil)
		full.Store(true)
		if err := d.power(c, "c1", api.InstanceStatePut{Action: "stop"}); err != nil { // it may wait for a proposal's timeout
			t.Fatal(err)
		}
		d.mustPower(c, "start c2")
		time.Sleep(20 * time.Second)
		d.read()
		full.Store(false)
		c.Eventually("the rows agree", func() error { return errors.Join(runs(d.s, "c2"), checkHostsMatchRows(c)) })
		if actions := d.read(); len(actions) > 0 {
			t.Errorf("actions after the disk has room again: %v", actions)
		}
	})
}
