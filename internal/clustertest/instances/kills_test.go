package instances_test

import (
	"errors"
	"strings"
	"testing"
	"time"

	"incusd/api"
	"incusd/internal/clustertest/fixture"
)

func TestUpdateWaitsForAContainerThatSavesAndItsRollbackKills(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c := newUpdateCluster(t, 1)
		update := func(version string) (op api.Operation) {
			post := api.InstanceUpdatePost{Source: &api.InstanceSource{Type: "image", Alias: version}, Timeout: 20}
			fixture.Must(t, c.Owner.Do(c.Context(), "POST", "/1.0/instances/c1/update", post, &op))
			for !op.StatusCode.IsFinal() {
				fixture.Must(t, c.Owner.Do(c.Context(), "GET", "/1.0/operations/"+op.ID+"/wait?timeout=5", nil, &op))
			}
			return op
		}
		fixture.SlowShutdowns(c.Owner, 9*time.Minute)
		if op := update("v2"); op.StatusCode != api.Success {
			t.Fatalf("the update: %+v", op)
		}
		fixture.AwaitKills(c.Cluster, "")

		fixture.SlowShutdowns(c.Owner, 0)
		if op := update("v1"); !strings.Contains(op.Err, "has not shut down within 600 s") {
			t.Fatalf("the update of a container that does not stop: %+v", op)
		}
		c.Owner.Containers.Halt(c.id, false)
		c.require("v2", true)

		c.Owner.Containers.FailOn(func(action, _ string) error {
			if action == "stop" && c.started.Load() == "broken" {
				return errors.New("ignored")
			}
			return nil
		})
		if op := update("broken"); op.Metadata[api.OperationKilled] == nil {
			t.Errorf("the rollback: %+v", op)
		}
		fixture.AwaitKills(c.Cluster, "c1: rollback of an update: not shut down after 30 s (boot.host_shutdown_timeout)")
	})
}

func TestContainerThatOutlastsItsRestartStartsAgain(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c := fixture.NewClusterWithPool(t, 1, fixture.Unprepared)
		s := c.Servers()[0]
		fixture.LaunchOn(s, "db")
		fixture.SlowShutdowns(s, 0)
		if err := s.Run(c.Context(), "PUT", "/1.0/instances/db/state", api.InstanceStatePut{Action: "restart", Timeout: new(2)}); err == nil {
			t.Fatal("the restart has succeeded")
		}
		s.Containers.Halt(fixture.InstanceRow(s, "db").ID, false)
		c.Eventually("db runs again", func() error { return fixture.CheckRunning(s, "db") })
		fixture.Must(t, s.Run(c.Context(), "PUT", "/1.0/instances/db/state", api.InstanceStatePut{Action: "stop", Force: true}))
		fixture.AwaitKills(c, "db: forced stop")
	})
}

func TestTenantMaySetAShutdownTimeoutThatDelaysNoOtherProject(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c := fixture.NewClusterWithPool(t, 1, fixture.Unprepared)
		s := c.Servers()[0]
		team := api.ProjectsPost{Name: "team"}
		team.Config = api.ConfigMap{"restricted": "true"}
		fixture.Must(t, s.Do(c.Context(), "POST", "/1.0/projects", team, nil))
		launch := func(timeout string) error {
			post := fixture.EmptyInstance("slow")
			delete(post.Devices, "eth0")
			post.Config = api.ConfigMap{"boot.host_shutdown_timeout": timeout, "boot.stop.priority": "9"}
			return s.Run(c.Context(), "POST", "/1.0/instances?project=team", post)
		}
		if err := launch("601"); err == nil || !strings.Contains(err.Error(), "low-level") {
			t.Errorf("601 seconds: %v", err)
		}
		fixture.Must(t, launch("60"))
		fixture.LaunchOn(s, "db")
		fixture.SlowShutdowns(s, 0)
		go func() { _ = s.Do(t.Context(), "PUT", "/internal/shutdown", nil, nil) }()
		c.Advance(40 * time.Second)
		fixture.AwaitKills(c, "db: host shutdown: not shut down after 30 s (boot.host_shutdown_timeout)")
		c.Advance(30 * time.Second)
		s.Stop()
		s.MustStart()
	})
}
