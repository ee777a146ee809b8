package moves_test

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"incusd/api"
	"incusd/internal/clustertest/fixture"
	"incusd/internal/host/storage"
	"incusd/internal/state"
	"incusd/internal/workload/moves"
)

func TestSourceDoesNotStartFromAReplicaOlderThanTheMove(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c := fixture.NewMoveCluster(t)
		m2, m3 := c.Servers()[1], c.Servers()[2]
		before := fixture.CommitHint(c.Cluster, m2)
		held, done := c.MoveUntil(moves.PointStarted, m2, "m3")
		m2.Kill()
		held.Release <- nil
		<-done
		fixture.Must(t, os.WriteFile(fixture.HintFile(m2), before, 0o600))
		c.Net.Isolate("m2", "m1", "m3")
		m2.MustStart()
		stale := m2.StaleView()
		if i, _ := stale.InstanceNamed("default", "c1"); i.Operation().Kind != "" || stale.MemberName(i.MemberID) != "m2" {
			t.Fatalf("the replica is not stale: %+v", i)
		}
		c.Consistently(time.Minute, "the source does not start the container", func() error { return fixture.CheckRunning(m2) })
		put := api.InstanceStatePut{Action: "start"}
		if err := m2.Run(c.Context(), "PUT", "/1.0/instances/c1/state", put); !errors.Is(err, api.NoQuorum) {
			t.Errorf("a local start: %v", err)
		}
		c.Net.Heal()
		c.RequireRunsOn(m3.Host)
	})
}

//test:quick
func TestFailedOrCancelledMoveLeavesTheContainerRunningOnItsSource(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c := fixture.NewMoveCluster(t)
		m2, m3 := c.Servers()[1], c.Servers()[2]
		patch := api.InstancePut{Config: api.ConfigMap{"boot.autostart": "false"}}
		fixture.Must(t, m2.Do(c.Context(), "PATCH", "/1.0/instances/c1", patch, nil))
		m3.Containers.FailOn(func(action, _ string) error {
			return map[string]error{"start": errors.New("no such kernel feature")}[action]
		})
		err := c.Move(m2, "m3", api.InstancePost{Pool: "fast", InstanceOnly: true, Config: api.ConfigMap{"user.moved": "1"}})
		if err == nil || !strings.Contains(err.Error(), `did not start on member "m3"`) || len(m2.Containers.Running()) != 1 {
			t.Fatalf("the move has returned %v, and the source runs %v", err, m2.Containers.Running())
		}
		c.RequireRunsOn("m2")
		if i := fixture.InstanceRow(m2, "c1"); i.Config["user.moved"] != "" || m2.View().SnapshotCount(i.ID) != 1 {
			t.Errorf("the instance is %+v", i)
		}
		m3.Containers.FailOn(nil)

		for _, point := range []string{moves.PointRecorded, moves.PointSent} {
			held, done := c.MoveUntil(point, m2, "m3")
			c.CancelOperation(m2)
			held.Release <- nil
			if err := <-done; err == nil {
				t.Errorf("cancelled at %s, the move has succeeded", point)
			}
			c.RequireRunsOn("m2")
		}
	})
}

func TestMoveThatOmitsASnapshotKeepsItsSource(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c := fixture.NewMoveCluster(t)
		m2 := c.Servers()[1]
		for n, want := range []string{`snapshot "before" of the instance "c1"`, `snapshot "snap0" of the volume "data"`} {
			m2.BeforeSend.Store(new(func(out *storage.Outgoing) { out.Sources[n].Snapshots = nil }))
			err := c.Move(m2, "m3", api.InstancePost{})
			fixture.Must(t, fixture.CheckReason(err, api.CopyDiffers))
			fixture.RequireMentions(t, err, want)
			c.RequireRunsOn("m2")
		}
		m2.BeforeSend.Store(new(func(out *storage.Outgoing) { out.Verify = new(storage.Verification) }))
		fixture.RequireMentions(t, c.Move(m2, "m3", api.InstancePost{}), `The instance "c1" belongs to the move`)
		c.RequireRunsOn("m2")
	})
}

func TestRemovalOfATargetThatDiedBeforeTheStartReturnsTheInstance(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c := fixture.NewMoveCluster(t)
		m1, m2, m3 := c.Servers()[0], c.Servers()[1], c.Servers()[2]
		patch := api.InstancePut{Config: api.ConfigMap{"boot.autostart": "true"}}
		fixture.Must(t, m2.Do(c.Context(), "PATCH", "/1.0/instances/c1", patch, nil))
		start := func() error {
			return m2.Run(c.Context(), "PUT", "/1.0/instances/c1/state", api.InstanceStatePut{Action: "start"})
		}
		held, done := c.MoveUntil(moves.PointSwitched, m2, "m3")
		c.Kill(m3, held)
		if err := <-done; !errors.Is(err, api.OutcomeUnknown) ||
			!strings.Contains(api.AsError(err).Hint, "incus cluster remove --force m3") {
			t.Fatalf("the move has returned %#v", err)
		}
		m2.Stop()
		m2.MustStart()
		c.Consistently(5*time.Minute, "the source does not start the container", func() error { return fixture.CheckRunning(m2) })
		if err := start(); err == nil || len(m2.Containers.Running()) > 0 {
			t.Fatalf("the source runs %v while the target owns the instance: %v", m2.Containers.Running(), err)
		}

		fixture.Must(t, fixture.RemoveMember(c.Context(), m1, "m3", true))
		c.Consistently(time.Minute, "the source waits for a request", func() error { return fixture.CheckRunning(m2) })
		var warnings []api.Warning
		fixture.Must(t, m1.Do(c.Context(), "GET", "/1.0/warnings?recursion=1", nil, &warnings))
		if !slices.ContainsFunc(warnings, func(w api.Warning) bool {
			return strings.Contains(w.LastMessage, "start it when no other copy runs")
		}) {
			t.Errorf("the warnings are %+v", warnings)
		}
		if c.Owner() != m2 || len(m2.Containers.Running()) > 0 || len(m2.View().Moves()) > 0 {
			t.Fatalf("%s owns the instance, the source runs %v, and the moves are %v",
				c.Owner().Host, m2.Containers.Running(), m2.View().Moves())
		}
		fixture.Must(t, start()) // onPower checks the data of both volumes
		fixture.Must(t, fixture.CheckPools(m2))
		fixture.Must(t, c.Move(m2, "m1", api.InstancePost{}))
		if view := m1.View(); len(m1.Containers.Running()) != 1 || view.SnapshotCount(fixture.InstanceRow(m1, "c1").ID) != 1 {
			t.Errorf("after another move, m1 runs %v, and the instance is %+v", m1.Containers.Running(), fixture.InstanceRow(m1, "c1"))
		}
	})
}

func TestFailingCleanupAfterAMoveRaisesAWarning(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c := fixture.NewMoveCluster(t)
		m2 := c.Servers()[1]
		requireWarnings := func(want int) {
			c.Eventually("the warnings match the cleanup", func() error {
				if open := m2.View().OpenWarnings(state.WarnMoveCleanup); len(open) != want {
					return fmt.Errorf("the open warnings are %v", open)
				}
				return nil
			})
		}
		c.CleanupFails.Store(true)
		fixture.Must(t, c.Move(m2, "m3", api.InstancePost{}))
		requireWarnings(2)
		c.CleanupFails.Store(false)
		c.RequireRunsOn("m3")
		requireWarnings(0)
	})
}

//test:quick
func TestInstanceAndVolumeMoveBetweenPoolsAndProjects(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c := fixture.NewMoveCluster(t)
		m1, m2 := c.Servers()[0], c.Servers()[1]
		id, mac := fixture.InstanceRow(m2, "c1").ID, fixture.InstanceRow(m2, "c1").Config["volatile.eth0.hwaddr"]
		toFast := api.StorageVolumePost{Name: "files", Pool: "fast"}
		if err := m1.Run(c.Context(), "POST", fixture.CustomVolumes+"/data", toFast); !errors.Is(err, api.InUse) {
			t.Errorf("move the volume of a running container: %v", err)
		}
		post := api.InstancePost{Migration: true}
		if err := m1.Run(c.Context(), "POST", "/1.0/instances/c1?target=m3", post); !errors.Is(err, api.BadRequest) {
			t.Errorf("move a running container without a restart: %v", err)
		}
		fixture.Must(t, c.Move(m1, "", api.InstancePost{Pool: "fast"}))
		c.RequireRunsOn("m2")

		fixture.Must(t, m1.Run(c.Context(), "PUT", "/1.0/instances/c1/state", api.InstanceStatePut{Action: "stop"}))
		patch := api.InstancePut{Config: api.ConfigMap{"boot.autostart": "true"}}
		fixture.Must(t, m1.Do(c.Context(), "PATCH", "/1.0/instances/c1", patch, nil))
		fixture.Must(t, m1.Run(c.Context(), "POST", fixture.CustomVolumes+"/data", toFast))
		fixture.Must(t, c.Move(m1, "@default", api.InstancePost{InstanceOnly: true}))
		shop := api.ProjectsPost{Name: "shop"}
		shop.Config = api.ConfigMap{state.ProjectFeatureVolumes: "true"}
		fixture.Must(t, m1.Do(c.Context(), "POST", "/1.0/projects", shop, nil))
		fixture.Must(t, c.Move(m1, "", api.InstancePost{Name: "c2", Project: "shop"}))
		c.RequireSettled("the moves have ended")
		i, _ := m1.View().InstanceNamed("shop", "c2")
		if i.ID != id || i.Running || i.Config["volatile.eth0.hwaddr"] != mac ||
			m1.View().SnapshotCount(id) != 0 || m1.View().MemberName(i.MemberID) == "m2" {
			t.Errorf("the instance is %+v", i)
		}

		const files = "/1.0/storage-pools/fast/volumes/custom/files"
		fixture.Must(t, m1.Run(c.Context(), "PUT", "/1.0/instances/c2/state?project=shop", api.InstanceStatePut{Action: "start"}))
		fixture.Must(t, m1.Run(c.Context(), "PUT", "/1.0/instances/c2/state?project=shop", api.InstanceStatePut{Action: "stop"}))
		fixture.Must(t, m1.Run(c.Context(), "DELETE", "/1.0/instances/c2?project=shop", nil))
		fixture.Must(t, m1.Run(c.Context(), "POST", files+"?project=shop&target=m2", api.StorageVolumePost{
			Name: "data", Pool: "local", Project: "default", Migration: true,
			Source: api.StorageVolumeSource{Location: m1.View().MemberName(i.MemberID)},
		}))
		c.RequireSettled("the volume has moved")
		fixture.Must(t, fixture.RestoreVolume(m1, "data", "snap0"))
		fixture.Must(t, m1.Do(c.Context(), "DELETE", fixture.CustomVolumes+"/data", nil, nil))
		c.RequireSettled("the volume is deleted")
	})
}

func TestScheduledSnapshotThatIsDueDuringAMoveIsTakenOnTheTarget(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c := fixture.NewMoveCluster(t)
		m2 := c.Servers()[1]
		due := time.Now().Add(2 * time.Minute).Local()
		patch := api.InstancePut{Config: api.ConfigMap{"snapshots.schedule": strconv.Itoa(due.Minute()) + " * * * *, @startup"}}
		fixture.Must(t, m2.Do(c.Context(), "PATCH", "/1.0/instances/c1", patch, nil))
		c.Advance(time.Until(due.Truncate(time.Minute)) - 5*time.Second)
		held, done := c.MoveUntil(moves.PointPrecopied, m2, "m3")
		c.Advance(10 * time.Second) // the snapshot becomes due
		held.Release <- nil
		fixture.Must(t, <-done)
		c.Advance(time.Minute) // the schedule runs on the target
		c.RequireRunsOn("m3")
		if view := m2.View(); view.SnapshotCount(fixture.InstanceRow(m2, "c1").ID) != 2 || len(view.OpenWarnings(state.WarnSchedule)) > 0 {
			t.Errorf("%d snapshots, and the warnings %v",
				view.SnapshotCount(fixture.InstanceRow(m2, "c1").ID), view.OpenWarnings(state.WarnSchedule))
		}
	})
}

func TestTransfersReportTheirProgress(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c := fixture.NewMoveCluster(t)
		m1 := c.Servers()[0]
		events, err := m1.Listen(c.Context(), "operation")
		fixture.Must(t, err)
		requireProgress := func(description, name string, err error) {
			t.Helper()
			fixture.Must(t, err)
			var op api.Operation
			for op.Description != description || !op.StatusCode.IsFinal() {
				op = api.Operation{}
				fixture.Must(t, json.Unmarshal((<-events).Metadata, &op))
			}
			if last, _ := op.Metadata["fs_progress"].(string); !regexp.MustCompile(`^` + name + `: [\d.]+k?B \([\d.]+[kM]?B/s\)$`).MatchString(last) {
				t.Errorf("the progress of %q is %q", op.Description, last)
			}
		}
		requireProgress("Migrating instance", "data", c.Move(m1, "m3", api.InstancePost{})) // the volume follows the root disk
		requireProgress("Creating instance", "c1", m1.Run(c.Context(), "POST", "/1.0/instances?target=m1", api.InstancesPost{
			Name: "c2", Source: api.InstanceSource{Type: "copy", Source: "c1"},
			InstancePut: api.InstancePut{Devices: map[string]api.ConfigMap{"data": {"type": "none"}}},
		}))
		requireProgress("Copying storage volume", "data",
			m1.Run(c.Context(), "POST", fixture.CustomVolumes+"?target=m1", api.StorageVolumesPost{
				Name: "copy", Source: map[string]any{"type": "copy", "pool": "local", "name": "data", "location": "m3"},
			}))
		post := api.StorageVolumePost{Name: "copy", Pool: "fast"}
		requireProgress("Moving storage volume", "copy", m1.Run(c.Context(), "POST", fixture.CustomVolumes+"/copy", post))
	})
}
