package moves_test

import (
	"encoding/json"
	"errors"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"incusd/api"
	"incusd/internal/clustertest/fixture"
	"incusd/internal/testenv/poll"
)

// withAuditedContainer runs a test on a cluster in which m2 runs the container db.
func withAuditedContainer(t *testing.T, test func(c *evacuationCluster)) {
	fixture.Virtual(t, func(t *testing.T) {
		c := newEvacuationCluster(t, nil)
		c.launch("db", "m2")
		c.awaitActivity("db", launched)
		test(c)
	})
}

const launched = "create m2 success"

// request runs a request through m1 a second after the last one, so that their entries have an order.
func (c *evacuationCluster) request(method, path string, body any) {
	c.t.Helper()
	c.Advance(time.Second)
	fixture.Must(c.t, c.m1.Run(c.Context(), method, path, body))
}

// awaitActivity also requires that the entries of a container have one author.
func (c *evacuationCluster) awaitActivity(name string, want ...string) []api.AuditEntry {
	c.t.Helper()
	entries := fixture.AwaitActivity(c.Cluster, "instances/"+name, want...)
	for _, e := range entries {
		if e.User != entries[0].User || e.Protocol != "unix" {
			c.t.Errorf("the entry %+v has another author", e)
		}
	}
	return entries
}

// awaitResult waits until the newest entry about an object has a result and a reason.
func (c *evacuationCluster) awaitResult(object, want string) {
	c.t.Helper()
	c.EventuallyWithin(2*time.Minute, "the entry of "+object+" has ended", func() error {
		e, _ := c.current().FindAudit(func(e *api.AuditEntry) bool { return e.Object == object })
		return fixture.CheckEqual(strings.TrimSpace(e.Result+" "+e.Reason), want)
	})
}

func TestActivityFollowsAContainerAndNotItsName(t *testing.T) {
	withAuditedContainer(t, func(c *evacuationCluster) {
		c.request("PUT", "/1.0/instances/db/state", api.InstanceStatePut{Action: "stop"})
		c.request("POST", "/1.0/instances/db/snapshots", api.InstanceSnapshotsPost{Name: "s"})
		c.request("POST", "/1.0/instances/db", api.InstancePost{Name: "old"})
		c.launch("db", "m3")
		c.request("POST", "/1.0/instances/old?target=m1", api.InstancePost{Migration: true, Name: "moved"})
		c.request("PUT", "/1.0/instances/moved/state", api.InstanceStatePut{Action: "start"})
		want := []string{launched, "stop success", "create success", "rename old success", "move moved m1 success", "start success"}
		c.awaitActivity("moved", want...)
		c.awaitActivity("db", "create m3 success")

		c.request("PUT", "/1.0/instances/moved/state", api.InstanceStatePut{Action: "stop"})
		c.request("DELETE", "/1.0/instances/moved", nil)
		entries := c.awaitActivity("moved", append(want, "stop success", "delete success")...)
		if slices.ContainsFunc(entries, func(e api.AuditEntry) bool { return !e.Deleted }) {
			c.t.Errorf("the entries of the deleted container are %+v", entries)
		}
	})
}

func TestCreationIsAuditedUnderAGeneratedName(t *testing.T) {
	withAuditedContainer(t, func(c *evacuationCluster) {
		c.launch("", "m3")
		c.awaitActivity(c.current().InstancesOn(fixture.MemberID(c.m1, "m3"))[0].Name, "create m3 success")
	})
}

func TestBulkActionIsAuditedForEachContainer(t *testing.T) {
	withAuditedContainer(t, func(c *evacuationCluster) {
		c.launch("web", "m1")
		c.request("PUT", "/1.0/instances", api.InstancesPut{State: &api.InstanceStatePut{Action: "stop"}})
		defer fixture.FailNextStart(fixture.InstanceRow(c.m1, "db").ID, c.m2)()
		c.Advance(time.Second)
		err := c.m1.Run(c.Context(), "PUT", "/1.0/instances", api.InstancesPut{State: &api.InstanceStatePut{Action: "start"}})
		fixture.RequireMentions(c.t, err, "db")
		c.awaitActivity("web", "create m1 success", "stop success", "start success")
		c.awaitActivity("db", launched, "stop success", "start failure internal")
	})
}

func TestEvacuationAndRestorationAreAuditedForEachContainer(t *testing.T) {
	withAuditedContainer(t, func(c *evacuationCluster) {
		c.launch("stays", "m2", withKey("cluster.evacuate", "stop"))
		c.Advance(time.Second)
		c.mustMaintain(c.m1, "evacuate", "m2", "")
		moved := "move evacuation " + fixture.InstanceLocation(c.t, c.m1, "db") + " success"
		c.awaitActivity("db", launched, moved)
		c.awaitActivity("stays", launched, "stop evacuation success")
		c.m2.Stop()
		c.m2.MustStart()
		c.Advance(10 * time.Second)
		c.mustMaintain(c.m1, "restore", "m2", "")
		c.awaitActivity("db", launched, moved, "move m2 success")
		c.awaitActivity("stays", launched, "stop evacuation success", "start restoration success")
	})
}

func TestStopAndItsLaterKillHaveTheirOwnTimes(t *testing.T) {
	withAuditedContainer(t, func(c *evacuationCluster) {
		fixture.SlowShutdowns(c.m2, 0)
		c.Advance(time.Second)
		fixture.Must(c.t, c.m1.Do(c.Context(), "PUT", "/1.0/instances/db/state", api.InstanceStatePut{Action: "stop"}, nil))
		c.Advance(20 * time.Second)
		c.request("PUT", "/1.0/instances/db/state", api.InstanceStatePut{Action: "stop", Force: true})
		c.Advance(time.Second)
		entries := fixture.Activity(c.Cluster, "instances/db")
		forced := slices.IndexFunc(entries, func(e api.AuditEntry) bool { return e.Action == "stop" && e.Detail == "forced" })
		if forced < 2 || entries[1].Detail != "" || entries[1].Result == api.AuditStarted ||
			entries[forced].Began().Sub(entries[1].Began()) < 20*time.Second {
			c.t.Errorf("the entries are %+v", entries)
		}
	})
}

func TestEntriesOfCanceledWorkEnd(t *testing.T) {
	forEachPlannedStop(t, func(c *evacuationCluster, stop plannedStop) {
		fixture.SlowShutdowns(c.m2, 0)
		op := c.begin(stop, nil)
		c.poll(op, 3)
		fixture.Must(c.t, c.m1.Do(c.Context(), "DELETE", "/1.0/operations/"+op.ID, nil, nil))
		op = c.poll(op, 4)
		failure, _ := op.Failure()
		if failure == nil || !errors.Is(failure, api.OperationCanceled) || strings.Contains(failure.Message, "context") {
			c.t.Errorf("the result is %v", failure)
		}
		object := "instances/db"
		if stop.cause == "evacuation" {
			object = "cluster/members/m2"
		}
		c.awaitResult(object, "failure canceled")
		c.Eventually("all entries have ended", poll.True(func() bool {
			_, isOpen := c.current().FindAudit(func(e *api.AuditEntry) bool { return e.Result == api.AuditStarted })
			return !isOpen
		}))
	})
}

func TestEntryEndsWithoutItsDaemon(t *testing.T) {
	for name, test := range map[string]func(c *evacuationCluster){
		"restart after a crash": func(c *evacuationCluster) {
			c.Net.Isolate("m2", "m1", "m3")
			c.m2.Kill()
			c.Net.Heal()
			c.m2.MustStart()
			c.Advance(5 * time.Second)
			fixture.AwaitActivity(c.Cluster, "instances/db", launched, "stop unknown interrupted")
		},
		"restart of the member that has forwarded the request": func(c *evacuationCluster) {
			c.m1.Kill()
			c.m1.MustStart()
			c.Advance(5 * time.Second)
			c.awaitResult("instances/db", "started")
		},
		"partition": func(c *evacuationCluster) {
			c.Net.Isolate("m2", "m1", "m3")
			c.awaitResult("instances/db", "unknown interrupted")
			c.Net.Heal()
			c.Advance(10 * time.Second)
			c.m2.Containers.Halt(fixture.InstanceRow(c.m1, "db").ID, false)
			c.awaitResult("instances/db", "success")
		},
	} {
		t.Run(name, func(t *testing.T) {
			withAuditedContainer(t, func(c *evacuationCluster) {
				fixture.SlowShutdowns(c.m2, 0)
				c.Advance(time.Second)
				fixture.Must(c.t, c.m1.Do(c.Context(), "PUT", "/1.0/instances/db/state", api.InstanceStatePut{Action: "stop"}, nil))
				c.awaitResult("instances/db", "started")
				test(c)
			})
		})
	}
}

func TestChangeRecordsTheFormerValuesAndNoSecret(t *testing.T) {
	withAuditedContainer(t, func(c *evacuationCluster) {
		for _, n := range []string{"1", "2"} {
			c.Advance(time.Second)
			for path, config := range map[string]api.ConfigMap{
				"/1.0/instances/db": {"boot.stop.priority": n, "environment.A": "SECRET" + n, "user.a": "SECRET" + n},
				"/1.0":              {"core.shutdown_timeout": n, "logging.a.target.address": "https://secret.invalid/SECRET" + n},
			} {
				fixture.Must(c.t, c.m1.Do(c.Context(), "PATCH", path, map[string]any{"config": config}, nil))
			}
		}
		c.Advance(time.Second)
		for object, key := range map[string]string{"instances/db": "boot.stop.priority", "server": "core.shutdown_timeout"} {
			entries := fixture.Activity(c.Cluster, object)
			first, second := entries[len(entries)-2].Former, entries[len(entries)-1].Former
			if !maps.Equal(first, map[string]string{key: ""}) || !maps.Equal(second, map[string]string{key: "1"}) {
				c.t.Errorf("the former values of %s are %q and %q", object, first, second)
			}
		}
		if all, err := json.Marshal(c.current().AuditAfter(0)); err != nil || strings.Contains(strings.ToLower(string(all)), "secret") {
			c.t.Errorf("%v: %s", err, all)
		}
	})
}
