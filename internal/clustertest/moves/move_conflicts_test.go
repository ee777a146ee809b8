package moves_test

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"incusd/api"
	"incusd/internal/clustertest"
	"incusd/internal/clustertest/fixture"
	"incusd/internal/testenv/poll"
	"incusd/internal/workload/moves"
	"incusd/internal/workload/snapshots"
)

func TestMoveBetweenPoolsStartsFromTheNewRootOnALaggingFollower(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c := fixture.NewMoveCluster(t)
		m2 := c.Servers()[1]
		if m2.Leads() {
			t.Fatal("m2 leads")
		}
		held := &fixture.HeldPoint{Point: moves.PointPrepared, Caught: make(chan struct{}), Release: make(chan error, 1)}
		c.Hold.Store(held)
		done := make(chan error)
		go func() { done <- c.Move(m2, "", api.InstancePost{Pool: "fast"}) }()
		<-held.Caught
		c.Lags.Store(&m2.Host)
		fixture.Must(t, fixture.SetConfig(c.Leader(), "user.x", "1"))
		held.Release <- nil
		fixture.Must(t, <-done)
		c.Lags.Store(nil)
		if root := m2.Containers.Spec(fixture.InstanceRow(m2, "c1").ID).Root; !strings.Contains(root, "/fast/") {
			t.Errorf("the container runs on %s", root)
		}
		c.RequireRunsOn("m2")
	})
}

func TestGuestThatRebootsDuringThePrecopyCancelsTheMove(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c := fixture.NewMoveCluster(t)
		m2 := c.Servers()[1]
		held, done := c.MoveUntil(moves.PointRecorded, m2, "m3")
		m2.Containers.Halt(fixture.InstanceRow(m2, "c1").ID, true)
		c.Advance(time.Second) // the daemon notices the reboot
		held.Release <- nil
		if err := <-done; err == nil || !strings.Contains(err.Error(), "rebooted during its move") {
			t.Errorf("the move has returned %v", err)
		}
		c.RequireRunsOn("m2")
	})
}

func TestRollbackAfterTheRequestHasEndedStartsTheContainer(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c := fixture.NewMoveCluster(t)
		m2, m3 := c.Servers()[1], c.Servers()[2]
		patch := api.InstancePut{Config: api.ConfigMap{"boot.autostart": "false"}}
		fixture.Must(t, m2.Do(c.Context(), "PATCH", "/1.0/instances/c1", patch, nil))
		m3.Containers.FailOn(func(action, _ string) error {
			return map[string]error{"start": errors.New("no such kernel feature")}[action]
		})
		held, done := c.MoveUntil(moves.PointSwitched, m2, "m3")
		c.CancelOperation(m2)
		<-done
		c.Advance(10 * time.Second) // the target fails long after the request has ended
		held.Release <- nil
		c.RequireRunsOn("m2")
	})
}

func TestMoveWithoutACopyChecksItsChanges(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c := fixture.NewClusterWithPool(t, 1, fixture.Unprepared)
		s := c.Servers()[0]
		fixture.Must(t, s.Do(c.Context(), "POST", "/1.0/networks", api.NetworksPost{Name: "br0", Type: "bridge"}, nil))
		root := api.ConfigMap{"type": "disk", "path": "/", "pool": "local", "size": "1GiB"}
		nic := api.ConfigMap{"type": "nic", "network": "br0", "ipv4.address": "10.1.2.7"}
		for name, devices := range map[string]map[string]api.ConfigMap{"a": {"root": root}, "other": {"root": root, "eth0": nic}} {
			post := fixture.EmptyInstance(name)
			post.Start, post.Devices = false, devices
			fixture.Must(t, s.Run(c.Context(), "POST", "/1.0/instances", post))
		}
		root["size"] = "1MiB"
		rename := api.InstancePost{Name: "b", Migration: true, Devices: map[string]api.ConfigMap{"root": root, "eth0": nic}}
		err, id := s.Run(c.Context(), "POST", "/1.0/instances/a", rename), fixture.InstanceRow(s, "a").ID
		if err == nil || !strings.Contains(err.Error(), "already defined on another NIC") || s.Containers.Size(id) != "1GiB" {
			t.Fatalf("the move has returned %v, and left the size %s", err, s.Containers.Size(id))
		}
		delete(rename.Devices, "eth0")
		fixture.Must(t, s.Run(c.Context(), "POST", "/1.0/instances/a", rename))
		if s.Containers.Size(id) != "1MiB" {
			t.Errorf("the volume has the size %s, which its project does not account", s.Containers.Size(id))
		}
	})
}

func TestVolumeDoesNotMoveFromUnderAContainerWhoseProfileHasLostIt(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c := newEvacuationCluster(t, nil)
		fixture.Must(t, c.m2.Do(c.Context(), "POST", fixture.CustomVolumes, api.StorageVolumesPost{Name: "data"}, nil))
		disk := api.ProfilePut{
			Devices: map[string]api.ConfigMap{"data": {"type": "disk", "pool": "local", "source": "data", "path": "/srv"}},
		}
		fixture.Must(t, c.m2.Do(c.Context(), "PUT", "/1.0/profiles/default", disk, nil))
		c.launch("c1", "m2")

		held := &firstToReach{snapshots.PointRecorded, make(chan string, 1), make(chan error, 1)}
		c.hold.Store(held)
		var busy sync.WaitGroup
		defer busy.Wait()
		busy.Go(func() { _ = c.m2.Run(c.Context(), "POST", "/1.0/instances/c1/snapshots", api.InstanceSnapshotsPost{}) })
		<-held.caught
		time.AfterFunc(20*time.Second, func() { held.release <- nil }) // later than the profile's trial waits
		busy.Go(func() { _ = c.m2.Do(c.Context(), "PUT", "/1.0/profiles/default", api.ProfilePut{}, nil) })
		c.Eventually("the profile has lost the device", poll.True(func() bool {
			profile, _ := c.m2.View().Profile(api.DefaultProject, "default")
			return len(profile.Devices) == 0
		}))
		post := api.StorageVolumePost{Name: "data", Migration: true, Source: api.StorageVolumeSource{Location: "m2"}}
		if err := c.m2.Run(c.Context(), "POST", fixture.CustomVolumes+"/data?target=m3", post); err == nil ||
			!strings.Contains(err.Error(), "still mounted") {
			t.Errorf("the move has returned %v", err)
		}
	})
}

func TestCancelledCopyLeavesNothing(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c := fixture.NewMoveCluster(t)
		m1 := c.Servers()[0]
		instance := api.InstancesPost{Name: "c2", Source: api.InstanceSource{Type: "copy", Source: "c1"}}
		instance.Devices = map[string]api.ConfigMap{"data": {"type": "none"}}
		volume := api.StorageVolumesPost{
			Name: "copy", Source: map[string]any{"type": "copy", "pool": "local", "name": "data", "location": "m2"},
		}
		for path, post := range map[string]any{"/1.0/instances": instance, fixture.CustomVolumes: volume} {
			c.Net.Delay("m2", "m1", 300*time.Millisecond)
			done := make(chan error)
			go func() { done <- m1.Run(c.Context(), "POST", path+"?target=m1", post) }()
			c.Advance(time.Second) // the transfer needs more round trips
			c.CancelOperation(m1)
			if err := <-done; err == nil {
				t.Errorf("the cancelled POST %s has succeeded", path)
			}
			c.Net.Heal()
			c.RequireRunsOn("m2")
			if len(m1.View().Instances("")) > 1 || m1.Do(c.Context(), "GET", fixture.CustomVolumes+"/copy", nil, nil) == nil {
				t.Errorf("the cancelled POST %s has left its copy", path)
			}
		}
	})
}

// duringOperationOfM2 runs a test while m2 has a running operation with that URL.
func duringOperationOfM2(t *testing.T, test func(t *testing.T, c *clustertest.Cluster, url string)) {
	fixture.Virtual(t, func(t *testing.T) {
		c := fixture.NewMoveCluster(t)
		m2 := c.Servers()[1]
		held, done := c.MoveUntil(moves.PointRecorded, m2, "m3")
		var ops map[string][]string
		fixture.Must(t, m2.Do(c.Context(), "GET", "/1.0/operations", nil, &ops))
		test(t, c.Cluster, ops["running"][0])
		held.Release <- nil
		<-done
	})
}

func TestOperationOfAMemberThatRespondsLateIsFound(t *testing.T) {
	duringOperationOfM2(t, func(t *testing.T, c *clustertest.Cluster, url string) {
		c.Net.Cut("m1", "m2")
		time.AfterFunc(7*time.Second, c.Net.Heal)
		if err := c.Servers()[0].Do(c.Context(), "GET", url, nil, nil); err != nil {
			t.Error(err)
		}
	})
}

func TestWaitNamesTheMemberThatStopsResponding(t *testing.T) {
	duringOperationOfM2(t, func(t *testing.T, c *clustertest.Cluster, url string) {
		time.AfterFunc(time.Second, func() { c.Net.Cut("m1", "m2") })
		err := c.Servers()[0].Do(c.Context(), "GET", url+"/wait", nil, nil)
		if !errors.Is(err, api.MemberOffline) || !strings.Contains(err.Error(), `"m2"`) {
			t.Errorf("got %v", err)
		}
		c.Net.Heal()
	})
}

func TestOperationIsNotReportedMissingWhileItsMemberMayRun(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c := clustertest.New(t, 3)
		asked := c.Leader()
		other := c.Servers()[(slices.Index(c.Servers(), asked)+1)%3]
		c.Timeout = time.Minute
		get := func() error { return asked.Do(c.Context(), "GET", "/1.0/operations/unknown", nil, nil) }
		c.RequireConverged()
		c.Net.Delay(other.Host, asked.Host, 12*time.Second)
		if err := get(); !errors.Is(err, api.MemberOffline) {
			t.Errorf("with a member that stalls: %v", err)
		}
		c.Net.Heal()
		other.Kill()
		c.Eventually("the operation is not found", func() error {
			if err := get(); !errors.Is(err, api.NotFound) {
				return fmt.Errorf("got %w", err)
			}
			return nil
		})
		if m, _ := asked.View().FindMember(other.Host); m.Offline {
			t.Error("the refused connection did not count as an answer")
		}
	})
}
