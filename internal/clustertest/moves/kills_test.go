package moves_test

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"incusd/api"
	"incusd/internal/clustertest"
	"incusd/internal/clustertest/fixture"
	"incusd/internal/testenv/poll"
)

// A plannedStop is a request that shuts down the container db of m2.
type plannedStop struct {
	method, path string
	body         func(killAfter *int) any
	cause        string
	// after is what m2 has after a success.
	after string
}

func evacuationIn(mode, after string) plannedStop {
	return plannedStop{"POST", "/1.0/cluster/members/m2/state", func(killAfter *int) any {
		return api.ClusterMemberStatePost{Action: "evacuate", Mode: mode, KillAfter: killAfter}
	}, "evacuation", after}
}

var plannedStops = map[string]plannedStop{
	"evacuation that moves": evacuationIn("", "evacuated:"),
	"evacuation that stops": evacuationIn("stop", "evacuated: db"),
	"move": {"POST", "/1.0/instances/db?target=m3", func(killAfter *int) any {
		return api.InstancePost{Migration: true, Refresh: true, KillAfter: killAfter}
	}, "move", ":"},
	"move to another cluster": {"PUT", "/1.0/instances/db/state", func(killAfter *int) any {
		return api.InstanceStatePut{Action: "stop", ForMove: true, KillAfter: killAfter}
	}, "move", ": db"},
}

func forEachPlannedStop(t *testing.T, test func(c *evacuationCluster, stop plannedStop)) {
	for name, stop := range plannedStops {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			fixture.Virtual(t, func(t *testing.T) {
				c := newEvacuationCluster(t, nil)
				c.launch("db", "m2", withKey("boot.autostart", "false"))
				test(c, stop)
			})
		})
	}
}

func (c *evacuationCluster) begin(stop plannedStop, killAfter *int) (op api.Operation) {
	c.t.Helper()
	fixture.Must(c.t, c.m1.Do(c.Context(), stop.method, stop.path, stop.body(killAfter), &op))
	return op
}

// poll returns an operation when it has ended, or after some seconds.
func (c *evacuationCluster) poll(op api.Operation, seconds int) (now api.Operation) {
	c.t.Helper()
	for end := time.Now().Add(time.Duration(seconds) * time.Second); !now.StatusCode.IsFinal() && time.Now().Before(end); {
		now = api.Operation{}
		fixture.Must(c.t, c.m1.Do(c.Context(), "GET", "/1.0/operations/"+op.ID, nil, &now))
		c.Advance(time.Second)
	}
	return now
}

// requireRestartAfterALateExit lets db finish the shutdown that nothing waits for any more.
func (c *evacuationCluster) requireRestartAfterALateExit() {
	c.t.Helper()
	c.want(c.m2, ": db*")
	id := fixture.InstanceRow(c.m2, "db").ID
	c.m2.Containers.Halt(id, false)
	c.Eventually("db runs again", poll.True(func() bool { return slices.Contains(c.m2.Containers.Running(), id) }))
	fixture.AwaitKills(c.Cluster, "")
}

func TestPlannedWorkWaitsForAContainerThatSaves(t *testing.T) {
	forEachPlannedStop(t, func(c *evacuationCluster, stop plannedStop) {
		fixture.SlowShutdowns(c.m2, 40*time.Second)
		op := c.begin(stop, nil)
		const want = `Waiting up to 600 s for the shutdown of "db" in project "default"`
		if text := fmt.Sprint(c.poll(op, 35).Metadata[api.OperationStopProgress]); !strings.HasPrefix(text, want) {
			c.t.Errorf("the progress is %q", text)
		}
		c.want(c.m2, c.maintenanceOf(c.m2)+": db*")
		if op = c.poll(op, 30); op.StatusCode != api.Success || op.Metadata[api.OperationKilled] != nil {
			c.t.Errorf("the result is %+v", op)
		}
		c.want(c.m2, stop.after)
		fixture.AwaitKills(c.Cluster, "")
	})
}

func TestFilesCanBeReadWhileAMoveWaitsForTheShutdown(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c := newEvacuationCluster(t, nil)
		c.launch("db", "m2", withKey("boot.autostart", "false"))
		fixture.SlowShutdowns(c.m2, 5*time.Minute)
		op := c.poll(c.begin(plannedStops["move"], nil), 10)
		begun := time.Now()
		err := c.m1.Do(c.Context(), "GET", "/1.0/instances/db/files?path=/no-such-file", nil, nil)
		if took := time.Since(begun); !errors.Is(err, api.NotFound) || took > 5*time.Second {
			t.Errorf("after %v, the result is %v", took, err)
		}
		if op = c.poll(op, 330); op.StatusCode != api.Success {
			t.Errorf("the result of the move is %+v", op)
		}
	})
}

func (c *evacuationCluster) maintenanceOf(s *clustertest.Server) string {
	m, _ := c.current().MemberByName(s.Host)
	return string(m.Maintenance)
}

//test:long
func TestPlannedWorkFailsAfterTenMinutesWithTheContainerRunning(t *testing.T) {
	forEachPlannedStop(t, func(c *evacuationCluster, stop plannedStop) {
		fixture.SlowShutdowns(c.m2, 0)
		begun := time.Now()
		op := c.poll(c.begin(stop, nil), 630)
		failure, _ := op.Failure()
		if took := time.Since(begun); failure == nil || !errors.Is(failure, api.NotShutDown) || took < 10*time.Minute ||
			!strings.Contains(failure.Hint, "--kill-after") {
			c.t.Fatalf("after %v, the result is %+v", took, op)
		}
		c.requireRestartAfterALateExit()
	})
}

func TestPlannedWorkReportsTheKillThatItsFlagPermits(t *testing.T) {
	forEachPlannedStop(t, func(c *evacuationCluster, stop plannedStop) {
		fixture.SlowShutdowns(c.m2, 0)
		if err := c.m1.Do(c.Context(), stop.method, stop.path, stop.body(new(-1)), nil); !errors.Is(err, api.BadRequest) {
			c.t.Errorf("a negative time: %v", err)
		}
		op := c.poll(c.begin(stop, new(3)), 20)
		killed := fmt.Sprint(op.Metadata[api.OperationKilled])
		if op.StatusCode != api.Success || !strings.HasPrefix(killed, `Killed "db"`) || strings.Contains(killed, "\n") {
			c.t.Errorf("the result is %+v", op)
		}
		c.want(c.m2, stop.after)
		if kills := fixture.Kills(c.Cluster); !strings.HasPrefix(kills, "db: "+stop.cause) || strings.Contains(kills, "\n") {
			c.t.Errorf("the audit log has %q", kills)
		}
	})
}

func TestKillIsAnEventOnEveryMember(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c := newEvacuationCluster(t, nil)
		c.launch("db", "m2", withKey("boot.host_shutdown_timeout", "2"))
		fixture.SlowShutdowns(c.m2, 0)
		events, err := c.m1.Listen(c.Context(), api.EventLifecycle)
		fixture.Must(t, err)
		c.begin(plannedStops["move"], nil)
		for e := range events {
			var info api.EventLifecycleInfo
			fixture.Must(t, json.Unmarshal(e.Metadata, &info))
			if info.Action != "instance-killed" {
				continue
			}
			if info.Source != "/1.0/instances/db" || info.Context["cause"] != "move: not shut down after 2 s (boot.host_shutdown_timeout)" {
				t.Errorf("the event is %+v", info)
			}
			return
		}
		t.Error("no event has reported the kill")
	})
}

func TestMemberThatCannotKillAContainerStaysEvacuated(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c := newEvacuationCluster(t, nil)
		c.launch("db", "m2")
		c.m2.Containers.Unkillable.Store(true)
		_, err := c.maintain(c.m1, "evacuate", "m2", api.EvacuationForceStop)
		fixture.RequireMentions(t, err, `has not been able to stop "db"`)
		c.want(c.m2, "evacuated: db*")
		c.m2.Containers.Unkillable.Store(false)
		c.EventuallyWithin(2*time.Minute, "db has stopped", poll.True(func() bool { return len(c.m2.Containers.Running()) == 0 }))
	})
}

func TestCanceledWaitKillsNothing(t *testing.T) {
	forEachPlannedStop(t, func(c *evacuationCluster, stop plannedStop) {
		fixture.SlowShutdowns(c.m2, 0)
		op := c.begin(stop, new(8))
		c.poll(op, 3)
		fixture.Must(c.t, c.m1.Do(c.Context(), "DELETE", "/1.0/operations/"+op.ID, nil, nil))
		if op = c.poll(op, 4); op.StatusCode != api.Cancelled || stop.cause == "evacuation" && !strings.Contains(op.Err, "shutting down") {
			c.t.Errorf("the result is %+v", op)
		}
		c.Advance(10 * time.Second)
		c.requireRestartAfterALateExit()
	})
}

// checkHealth gives db a passing health check with the action "restart", and returns its ID.
func (c *evacuationCluster) checkHealth() string {
	c.t.Helper()
	id := fixture.InstanceRow(c.m2, "db").ID
	c.m2.Containers.SetListening(id, true)
	config := api.ConfigMap{"healthcheck.tcp": "80", "healthcheck.interval": "5s", "healthcheck.action": "restart"}
	fixture.Must(c.t, c.m1.Do(c.Context(), "PATCH", "/1.0/instances/db", api.InstancePut{Config: config}, nil))
	return id
}

func (c *evacuationCluster) beginAndCancel(stop plannedStop) {
	c.t.Helper()
	fixture.SlowShutdowns(c.m2, 0)
	op := c.begin(stop, nil)
	c.poll(op, 3)
	fixture.Must(c.t, c.m1.Do(c.Context(), "DELETE", "/1.0/operations/"+op.ID, nil, nil))
	c.poll(op, 4)
}

func TestHealthCheckDoesNotKillAContainerThatOutlastsPlannedWork(t *testing.T) {
	forEachPlannedStop(t, func(c *evacuationCluster, stop plannedStop) {
		id := c.checkHealth()
		c.beginAndCancel(stop)
		c.Advance(10 * time.Second) // it still passes probes
		c.m2.Containers.SetListening(id, false)
		c.Advance(time.Minute)
		c.m2.Kill()
		c.m2.MustStart()
		c.Advance(70 * time.Second)
		c.requireRestartAfterALateExit()
		c.EventuallyWithin(3*time.Minute, "the next run is restarted", poll.True(func() bool {
			return strings.HasPrefix(fixture.Kills(c.Cluster), "db: health restart")
		}))
	})
}

//test:long
func TestContainerThatHasIgnoredAPlannedStopRegainsItsHealthRestarts(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c := newEvacuationCluster(t, nil)
		c.launch("db", "m2")
		id := c.checkHealth()
		c.beginAndCancel(plannedStops["move"])
		c.Advance(610 * time.Second)
		c.m2.Containers.SetListening(id, false)
		c.Advance(time.Minute)
		fixture.AwaitKills(c.Cluster, "db: health restart: not shut down after 30 s (boot.host_shutdown_timeout)")
	})
}

func TestRestorationSaysWhatAnotherMemberWaitsFor(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c := newEvacuationCluster(t, nil)
		c.launch("db", "m2")
		c.mustMaintain(c.m1, "evacuate", "m2", "")
		fixture.SlowShutdowns(c.m1, 25*time.Second)
		fixture.SlowShutdowns(c.m3, 25*time.Second)
		var op api.Operation
		fixture.Must(t, c.m1.Do(c.Context(), "POST", "/1.0/cluster/members/m2/state", api.ClusterMemberStatePost{Action: "restore"}, &op))
		if now := c.poll(op, 20); !strings.HasPrefix(fmt.Sprint(now.Metadata[api.OperationStopProgress]), "Waiting up to 600 s") {
			t.Errorf("the operation is %+v", now)
		}
		if op = c.poll(op, 30); op.StatusCode != api.Success || op.Metadata[api.OperationStopProgress] != nil {
			t.Errorf("the result is %+v", op)
		}
	})
}

func TestContainerRunsAgainAfterACrashDuringTheWaitOfItsMove(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c := newEvacuationCluster(t, nil)
		c.launch("db", "m2", withKey("boot.autostart", "false"))
		fixture.SlowShutdowns(c.m2, 0)
		c.poll(c.begin(plannedStops["move"], nil), 3)
		c.m2.Kill()
		c.m2.MustStart()
		c.Eventually("the move is aborted", poll.True(func() bool { return len(c.current().Moves()) == 0 }))
		c.requireRestartAfterALateExit()
	})
}

func TestRestorationReportsAKillOnAnotherMember(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c := newEvacuationCluster(t, nil)
		c.launch("db", "m2", withKey("boot.host_shutdown_timeout", "2"))
		c.mustMaintain(c.m1, "evacuate", "m2", "")
		fixture.SlowShutdowns(c.m1, 0)
		fixture.SlowShutdowns(c.m3, 0)
		var op api.Operation
		fixture.Must(t, c.m1.Do(c.Context(), "POST", "/1.0/cluster/members/m2/state", api.ClusterMemberStatePost{Action: "restore"}, &op))
		if op = c.poll(op, 20); !strings.Contains(fmt.Sprint(op.Metadata[api.OperationKilled]), "after 2 s (boot.host_shutdown_timeout)") {
			t.Errorf("the result is %+v", op)
		}
	})
}

func TestKillAtAHostShutdownWithoutAQuorumIsAuditedAfterTheBoot(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c := newEvacuationCluster(t, nil)
		c.launch("db", "m2")
		fixture.SlowShutdowns(c.m2, 0)
		c.m1.Kill()
		c.m3.Kill()
		ctx, cancel := context.WithTimeout(context.Background(), 2*time.Minute)
		defer cancel()
		fixture.Must(t, c.m2.Do(ctx, "PUT", "/internal/shutdown", nil, nil))
		_, err := c.m2.WaitForEnd(c.Context())
		fixture.Must(t, err)
		for _, s := range c.Servers() {
			s.MustStart()
		}
		fixture.AwaitKills(c.Cluster, "db: host shutdown: not shut down after 30 s (boot.host_shutdown_timeout)")
	})
}
