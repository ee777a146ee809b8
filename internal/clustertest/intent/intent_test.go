package intent_test

import (
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"
	"testing"
	"time"

	"incusd/api"
	"incusd/internal/clustertest"
	"incusd/internal/clustertest/fixture"
	"incusd/internal/state"
)

// A scene is a cluster of three, whose member m2 runs the container web.
type scene struct {
	*clustertest.Cluster
	*fixture.ActionLog
	t  *testing.T
	id string
}

func withScene(t *testing.T, config api.ConfigMap, test func(s scene)) {
	t.Parallel()
	fixture.Virtual(t, func(t *testing.T) {
		c, log, create := fixture.NewClusterWithActionLog(t)
		create("web", func(post *api.InstancesPost) { post.Config = config })
		test(scene{c, log, t, fixture.InstanceRow(log.Server, "web").ID})
	})
}

// outages returns the doctor's findings about containers that are down.
func (s scene) outages() (all string) {
	diagnosis, err := fixture.Diagnose(s.Servers()[0])
	fixture.Must(s.t, err)
	for _, f := range diagnosis.Findings {
		if f.Code == "instance_down" && f.Severity == api.SeverityError {
			all += f.Cause
		}
	}
	return all
}

// requireOutage requires that the doctor and the state of an instance name a cause.
func (s scene) requireOutage(name, cause string) {
	s.t.Helper()
	var now api.InstanceState
	fixture.Must(s.t, s.Servers()[0].Do(s.Context(), "GET", "/1.0/instances/"+name+"/state", nil, &now))
	if found := s.outages(); !strings.Contains(found, cause) || !strings.Contains(now.Outage, cause) {
		s.t.Fatalf("the doctor reports %q and the state %q, want %q", found, now.Outage, cause)
	}
}

func (s scene) requireNoOutage() {
	s.t.Helper()
	fixture.Must(s.t, fixture.CheckEqual(s.outages(), ""))
}

// awaitMetricOn waits until exactly these members report that web is down.
func (s scene) awaitMetricOn(hosts ...string) {
	s.t.Helper()
	s.Eventually("the metric", func() error {
		var reporters []string
		for _, server := range s.Running() {
			req, err := http.NewRequestWithContext(s.Context(), "GET", "http://unix/1.0/metrics", nil)
			fixture.Must(s.t, err)
			resp, err := server.HTTP().Do(req)
			fixture.Must(s.t, err)
			text, err := io.ReadAll(resp.Body)
			fixture.Must(s.t, errors.Join(err, resp.Body.Close()))
			if strings.Contains(string(text), `incus_instance_down{name="web",project="default"} 1`) {
				reporters = append(reporters, server.Host)
			}
		}
		return fixture.CheckEqual(fmt.Sprint(reporters), fmt.Sprint(hosts))
	})
}

func (s scene) shutDown() {
	s.t.Helper()
	fixture.Must(s.t, s.Server.Do(s.Context(), "PUT", "/internal/shutdown", nil, nil))
	_, err := s.Server.WaitForEnd(s.Context())
	fixture.Must(s.t, err)
}

func (s scene) awaitRunning(names ...string) {
	s.t.Helper()
	s.EventuallyWithin(time.Minute, fmt.Sprint("m2 runs ", names), func() error { return fixture.CheckRunning(s.Server, names...) })
}

func (s scene) stayStopped() {
	s.t.Helper()
	s.Consistently(30*time.Second, "nothing runs", func() error { return fixture.CheckRunning(s.Server) })
}

func (s scene) restartDaemon() {
	s.Server.Kill()
	s.Server.MustStart()
}

func (s scene) boot() {
	s.Server.PowerCut()
	s.Server.MustStart()
}

// failReboot reboots the container from inside, and waits until its starts have failed.
func (s scene) failReboot() {
	s.SetFailure("start web", true)
	s.Server.Containers.Halt(s.id, true)
	fixture.RequireWarning(s.Cluster, state.WarnInstance, api.WarningNew)
	s.requireOutage("web", "it does not want to")
}

func (s scene) evacuate() {
	s.t.Helper()
	fixture.Must(s.t, s.Server.Run(s.Context(), "POST", "/1.0/cluster/members/m2/state", map[string]string{"action": "evacuate"}))
}

func TestRebootWhoseStartFailsIsTriedAgainAtTheNextBoot(t *testing.T) {
	withScene(t, nil, func(s scene) {
		s.failReboot()
		s.SetFailure("start web", false)
		s.boot()
		s.awaitRunning("web")
		s.requireNoOutage()
	})
}

func TestEvacuationStartsAContainerThatHasFailedToStart(t *testing.T) {
	withScene(t, api.ConfigMap{"cluster.evacuate": "migrate"}, func(s scene) {
		s.failReboot()
		s.evacuate()
		target := fixture.ServerNamed(s.Cluster, fixture.InstanceLocation(t, s.Server, "web"))
		fixture.Must(t, fixture.CheckRunning(target, "web"))
		s.requireNoOutage()
	})
}

func TestEvacuationMovesAContainerThatStartsNowhere(t *testing.T) {
	withScene(t, api.ConfigMap{"cluster.evacuate": "migrate"}, func(s scene) {
		s.failReboot()
		for _, host := range []string{"m1", "m3"} {
			fixture.NewActionLog(fixture.ServerNamed(s.Cluster, host)).SetFailure("start web", true)
		}
		s.evacuate()
		s.Advance(30 * time.Second)
		s.requireOutage("web", "it does not want to")
		if i := fixture.InstanceRow(s.Server, "web"); !i.Running || fixture.InstanceLocation(t, s.Server, "web") == "m2" {
			t.Errorf("the row is %+v", i)
		}
	})
}

func TestRenameKeepsTheOutageUntilAStop(t *testing.T) {
	withScene(t, nil, func(s scene) {
		s.failReboot()
		fixture.Must(t, s.Server.Run(s.Context(), "POST", "/1.0/instances/web", api.InstancePost{Name: "www"}))
		s.requireOutage("www", "it does not want to")
		s.MustPower(s.Cluster, "stop www")
		s.requireNoOutage()
	})
}

func TestCrashIsAnOutageAndAPowerOffIsNone(t *testing.T) {
	withScene(t, nil, func(s scene) {
		s.Server.Containers.Crash(s.id)
		fixture.RequireWarning(s.Cluster, state.WarnCrashed, api.WarningNew)
		s.restartDaemon()
		s.stayStopped()
		s.requireOutage("web", "it was killed")

		s.MustPower(s.Cluster, "start web")
		s.Server.Containers.Halt(s.id, false)
		s.stayStopped()
		s.requireNoOutage()
	})
}

func TestStopThatHasTimedOutChangesNothing(t *testing.T) {
	withScene(t, api.ConfigMap{"boot.autorestart": "true"}, func(s scene) {
		s.SetFailure("stop web", true)
		if s.Power(s.Cluster, "web", api.InstanceStatePut{Action: "stop", Timeout: new(2)}) == nil {
			t.Fatal("the stop has succeeded")
		}
		s.Server.Containers.Crash(s.id)
		s.awaitRunning("web")
	})
}

func TestNewDaemonStartsNothingThatAUserOrTheGuestHasStopped(t *testing.T) {
	withScene(t, api.ConfigMap{"boot.autostart": "true"}, func(s scene) {
		s.MustPower(s.Cluster, "stop web")
		s.restartDaemon()
		s.stayStopped()
		s.boot()
		s.awaitRunning("web")

		s.Advance(time.Second) // the start is reported
		s.Server.Kill()
		s.Server.Containers.Halt(s.id, false)
		s.Server.MustStart()
		s.stayStopped()
		s.requireNoOutage()
	})
}

func TestAutostartFalseEndsTheWishOnlyAtABoot(t *testing.T) {
	withScene(t, api.ConfigMap{"boot.autostart": "false"}, func(s scene) {
		s.Server.Kill()
		s.Server.Containers.Halt(s.id, true)
		s.Server.MustStart()
		s.awaitRunning("web")
		s.boot()
		s.stayStopped()
		s.requireNoOutage()
	})
}

func TestAutostartFalseEndsTheOutageOfACrashAtABoot(t *testing.T) {
	withScene(t, api.ConfigMap{"boot.autostart": "false"}, func(s scene) {
		s.Server.Containers.Crash(s.id)
		fixture.RequireWarning(s.Cluster, state.WarnCrashed, api.WarningNew)
		s.boot()
		s.stayStopped()
		s.requireNoOutage()
	})
}

// The daemon applies a boot to 16 containers at a time. Their commands leave a lagging member behind, so the read for the
// 17th fails.
func TestBootThatCannotBeRecordedAtFirstStillApplies(t *testing.T) {
	config := api.ConfigMap{"boot.autostart": "false"}
	withScene(t, config, func(s scene) {
		for n := range 16 {
			post := fixture.EmptyInstance(fmt.Sprint("c", n))
			post.Config = config
			fixture.Must(t, s.Server.Run(s.Context(), "POST", "/1.0/instances?target=m2", post))
		}
		s.Server.Lag(90 * time.Second)
		s.boot()
		s.EventuallyWithin(15*time.Minute, "the boot is recorded", func() error {
			hasBooted, _ := s.Server.Containers.HasBooted()
			return fixture.CheckEqual(hasBooted, false)
		})
		s.Server.Lag(0)
		s.stayStopped()
		for _, i := range s.Servers()[0].View().Instances("") {
			if i.IsWanted() {
				t.Errorf("%s is still wanted", i.Name)
			}
		}
	})
}

func TestFencedContainerIsAnOutageOnItsMember(t *testing.T) {
	withScene(t, api.ConfigMap{state.ReplicationInterval: "1m", state.ReplicationFailover: "auto"}, func(s scene) {
		s.EventuallyWithin(3*time.Minute, "it is protected", func() error {
			r, _ := s.Server.View().Replication(s.id)
			return fixture.CheckEqual(r.Protection.Armed, true)
		})
		s.Net.Isolate("m2", "m1", "m3")
		s.Net.Isolate("m1", "m3")
		s.EventuallyWithin(time.Minute, "it is fenced", func() error {
			var now api.InstanceState
			if err := s.Server.Do(s.Context(), "GET", "/1.0/instances/web/state", nil, &now); err != nil {
				return err
			}
			return fixture.CheckEqual(strings.Contains(now.Outage, "fenced"), true)
		})
		s.Net.Heal()
	})
}

func TestShutdownOfAHostIsAnOutageAndThatOfADaemonIsNone(t *testing.T) {
	withScene(t, nil, func(s scene) {
		s.Server.Stop()
		s.requireNoOutage()
		s.Server.MustStart()
		s.Advance(5 * time.Second) // it has cleared its flag
		s.shutDown()
		fixture.Must(t, fixture.CheckEqual(s.outages(), "web (project default) is down: its member m2 has shut down"))
		s.requireOutage("web", "has shut down")
		s.awaitMetricOn("m1")
		s.Server.MustStart()
		s.awaitRunning("web")
		s.Eventually("the outage ends", func() error { return fixture.CheckEqual(s.outages(), "") })
	})
}

func TestHealingHidesNoOutage(t *testing.T) {
	withScene(t, nil, func(s scene) {
		m1 := s.Servers()[0]
		s.Server.PowerCut()
		fixture.RequireOffline(t, s.Cluster, m1, s.Server)
		s.awaitMetricOn("m1")
		fixture.Must(t, fixture.SetConfig(m1, "cluster.healing_threshold", "11"))
		s.EventuallyWithin(time.Minute, "m2 is healed", func() error {
			m, _ := m1.View().MemberByName("m2")
			return fixture.CheckEqual(m.Maintenance, state.MaintenanceEvacuated)
		})
		s.requireOutage("web", "healing has evacuated its member m2")
		s.awaitMetricOn("m1")

		s.Server.MustStart()
		s.stayStopped()
		s.requireOutage("web", "healing has evacuated its member m2")
		s.awaitMetricOn("m2")
		fixture.Must(t, fixture.ChangeMemberState(m1, "m2", "restore"))
		s.requireNoOutage()
		s.evacuate()
		s.requireNoOutage()
		s.shutDown()
		s.requireNoOutage()
		s.awaitMetricOn()
	})
}

func TestEvacuationAtAShutdownIsAnOutageUntilAUserAcceptsIt(t *testing.T) {
	withScene(t, api.ConfigMap{"cluster.evacuate": "stop"}, func(s scene) {
		m1 := s.Servers()[0]
		fixture.Must(t, fixture.SetConfig(m1, "core.shutdown_action", "evacuate"))
		s.shutDown()
		s.requireOutage("web", "m2 has evacuated itself at a shutdown")
		s.awaitMetricOn("m1")
		accept := api.ClusterMemberStatePost{Action: "evacuate", Mode: "stop"}
		fixture.Must(t, m1.Run(s.Context(), "POST", "/1.0/cluster/members/m2/state", accept))
		s.requireNoOutage()
		s.awaitMetricOn()
	})
}

func TestRestoreFailsForAFailedStartAndWaitsForASlowOne(t *testing.T) {
	withScene(t, api.ConfigMap{"cluster.evacuate": "stop"}, func(s scene) {
		restore := func() error { return fixture.ChangeMemberState(s.Servers()[0], "m2", "restore") }
		s.evacuate()
		s.SetFailure("start web", true)
		fixture.RequireMentions(t, restore(), `"web"`, "it does not want to")
		fixture.Must(t, restore()) // it names web in a note

		s.SetFailure("start web", false)
		s.MustPower(s.Cluster, "start web")
		s.evacuate()
		s.Server.Containers.FailOn(func(action, _ string) error {
			if action == "start" {
				time.Sleep(10 * time.Second)
			}
			return nil
		})
		fixture.Must(t, restore())
		fixture.Must(t, fixture.CheckRunning(s.Server, "web"))
	})
}

func TestRestoreOfAnOfflineMemberNamesTheContainersThatHaveNotStarted(t *testing.T) {
	withScene(t, api.ConfigMap{"cluster.evacuate": "stop"}, func(s scene) {
		s.evacuate()
		s.Server.PowerCut()
		m1 := s.Servers()[0]
		s.Eventually("m2 is offline", func() error { return fixture.CheckEqual(s.Leader().Offline("m2"), true) })
		var op api.Operation
		fixture.Must(t, m1.Do(s.Context(), "POST", "/1.0/cluster/members/m2/state", api.ClusterMemberStatePost{Action: "restore"}, &op))
		ended, err := m1.Client().Wait(s.Context(), &op, nil)
		fixture.Must(t, err)
		if shown := fmt.Sprint(ended.Metadata); !strings.Contains(shown, "Not started yet") || !strings.Contains(shown, "web") {
			t.Errorf("the result is %s", shown)
		}
		s.Server.MustStart()
		s.awaitRunning("web")
	})
}
