package clustertest_test

import (
	"errors"
	"strings"
	"sync"
	"testing"
	"time"

	"incusd/api"
	"incusd/internal/workload/moves"
	"incusd/internal/workload/snapshots"
)

func TestMoveBetweenPoolsStartsFromTheNewRootOnALaggingFollower(t *testing.T) {
	virtual(t, func(t *testing.T) {
		b := newMoveBed(t)
		m2 := b.Servers()[1]
		if m2.Leads() {
			t.Fatal("m2 leads")
		}
		held := &heldPoint{point: moves.PointPrepared, caught: make(chan struct{}), release: make(chan error, 1)}
		b.hold.Store(held)
		done := make(chan error)
		go func() { done <- b.move(m2, "", api.InstancePost{Pool: "fast"}) }()
		<-held.caught
		b.lags.Store(&m2.Host)
		must(t, set(b.Leader(), "user.x", "1"))
		held.release <- nil
		must(t, <-done)
		b.lags.Store(nil)
		if root := m2.Containers.Spec(row(m2, "c1").ID).Root; !strings.Contains(root, "/fast/") {
			t.Errorf("the container runs on %s", root)
		}
		b.requireRunsOn("m2")
	})
}

func TestGuestThatRebootsDuringThePrecopyCancelsTheMove(t *testing.T) {
	virtual(t, func(t *testing.T) {
		b := newMoveBed(t)
		m2 := b.Servers()[1]
		held, done := b.moveUntil(moves.PointRecorded, m2, "m3")
		m2.Containers.Halt(row(m2, "c1").ID, true)
		time.Sleep(time.Second) // virtual
		held.release <- nil
		if err := <-done; err == nil || !strings.Contains(err.Error(), "rebooted during its move") {
			t.Errorf("the move has returned %v", err)
		}
		b.requireRunsOn("m2")
	})
}

func TestRollbackAfterTheRequestHasEndedStartsTheContainer(t *testing.T) {
	virtual(t, func(t *testing.T) {
		b := newMoveBed(t)
		m2, m3 := b.Servers()[1], b.Servers()[2]
		must(t, m2.Do(b.Context(), "PATCH", "/1.0/instances/c1", api.InstancePut{Config: api.ConfigMap{"boot.autostart": "false"}}, nil))
		m3.Containers.FailOn(func(action, _ string) error {
			return map[string]error{"start": errors.New("no such kernel feature")}[action]
		})
		held, done := b.moveUntil(moves.PointSwitched, m2, "m3")
		b.cancelOperation(m2)
		<-done
		time.Sleep(10 * time.Second) // virtual
		held.release <- nil
		b.requireRunsOn("m2")
	})
}

func TestMoveWithoutACopyChecksItsChanges(t *testing.T) {
	virtual(t, func(t *testing.T) {
		c := withContainers(t, 1, unprepared)
		s := c.Servers()[0]
		must(t, s.Do(c.Context(), "POST", "/1.0/networks", api.NetworksPost{Name: "br0", Type: "bridge"}, nil))
		root := api.ConfigMap{"type": "disk", "path": "/", "pool": "local", "size": "1GiB"}
		nic := api.ConfigMap{"type": "nic", "network": "br0", "ipv4.address": "10.1.2.7"}
		for name, devices := range map[string]map[string]api.ConfigMap{"a": {"root": root}, "other": {"root": root, "eth0": nic}} {
			post := emptyInstance(name)
			post.Start, post.Devices = false, devices
			must(t, s.Run(c.Context(), "POST", "/1.0/instances", post))
		}
		root["size"] = "1MiB"
		rename := api.InstancePost{Name: "b", Migration: true, Devices: map[string]api.ConfigMap{"root": root, "eth0": nic}}
		err, id := s.Run(c.Context(), "POST", "/1.0/instances/a", rename), row(s, "a").ID
		if err == nil || !strings.Contains(err.Error(), "already defined on another NIC") || s.Containers.Size(id) != "1GiB" {
			t.Fatalf("the move has returned %v, and left the size %s", err, s.Containers.Size(id))
		}
		delete(rename.Devices, "eth0")
		if must(t, s.Run(c.Context(), "POST", "/1.0/instances/a", rename)); s.Containers.Size(id) != "1MiB" {
			t.Errorf("the volume has the size %s, which its project does not account", s.Containers.Size(id))
		}
	})
}

func TestVolumeDoesNotMoveFromUnderAContainerWhoseProfileHasLostIt(t *testing.T) {
	virtual(t, func(t *testing.T) {
		b := newEvacuationBed(t, nil)
		must(t, b.m2.Do(b.Context(), "POST", customVolumes, api.StorageVolumesPost{Name: "data"}, nil))
		disk := api.ProfilePut{Devices: map[string]api.ConfigMap{"data": {"type": "disk", "pool": "local", "source": "data", "path": "/srv"}}}
		must(t, b.m2.Do(b.Context(), "PUT", "/1.0/profiles/default", disk, nil))
		b.launch("c1", "m2")

		held := &firstToReach{snapshots.PointRecorded, make(chan string, 1), make(chan error, 1)}
		b.hold.Store(held)
		var busy sync.WaitGroup
		defer busy.Wait()
		busy.Go(func() { _ = b.m2.Run(b.Context(), "POST", "/1.0/instances/c1/snapshots", api.InstanceSnapshotsPost{}) })
		<-held.caught
		time.AfterFunc(10*time.Second, func() { held.release <- nil })
		busy.Go(func() { _ = b.m2.Do(b.Context(), "PUT", "/1.0/profiles/default", api.ProfilePut{}, nil) })
		time.Sleep(time.Second) // virtual
		post := api.StorageVolumePost{Name: "data", Migration: true, Source: api.StorageVolumeSource{Location: "m2"}}
		if err := b.m2.Run(b.Context(), "POST", customVolumes+"/data?target=m3", post); err == nil || !strings.Contains(err.Error(), "still mounted") {
			t.Errorf("the move has returned %v", err)
		}
	})
}

func TestCancelledCopyLeavesNothing(t *testing.T) {
	virtual(t, func(t *testing.T) {
		b := newMoveBed(t)
		m1 := b.Servers()[0]
		instance := api.InstancesPost{Name: "c2", Source: api.InstanceSource{Type: "copy", Source: "c1"}}
		instance.Devices = map[string]api.ConfigMap{"data": {"type": "none"}}
		volume := api.StorageVolumesPost{Name: "copy", Source: map[string]any{"type": "copy", "pool": "local", "name": "data", "location": "m2"}}
		for path, post := range map[string]any{"/1.0/instances": instance, customVolumes: volume} {
			b.Net.Delay("m2", "m1", 300*time.Millisecond)
			done := make(chan error)
			go func() { done <- m1.Run(b.Context(), "POST", path+"?target=m1", post) }()
			time.Sleep(time.Second) // virtual: the transfer needs more round trips
			b.cancelOperation(m1)
			if err := <-done; err == nil {
				t.Errorf("the cancelled POST %s has succeeded", path)
			}
			b.Net.Heal()
			b.requireRunsOn("m2")
			if len(m1.View().Instances("")) > 1 || m1.Do(b.Context(), "GET", customVolumes+"/copy", nil, nil) == nil {
				t.Errorf("the cancelled POST %s has left its copy", path)
			}
		}
	})
}

func TestOperationOfAMemberThatRespondsLateIsFound(t *testing.T) {
	virtual(t, func(t *testing.T) {
		b := newMoveBed(t)
		m1, m2 := b.Servers()[0], b.Servers()[1]
		held, done := b.moveUntil(moves.PointRecorded, m2, "m3")
		var ops map[string][]string
		must(t, m2.Do(b.Context(), "GET", "/1.0/operations", nil, &ops))
		b.Net.Cut("m1", "m2")
		time.AfterFunc(7*time.Second, b.Net.Heal)
		if err := m1.Do(b.Context(), "GET", ops["running"][0], nil, nil); err != nil {
			t.Error(err)
		}
		held.release <- nil
		<-done
	})
}
