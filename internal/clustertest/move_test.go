package clustertest_test

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"incusd/api"
	"incusd/internal/clustertest"
	"incusd/internal/host/runtime"
	"incusd/internal/raftstore"
	"incusd/internal/state"
	"incusd/internal/workload/moves"
)

// A moveBed is a cluster of three with the real dir pools "local" and "fast". m2 runs c1, which has a snapshot and the volume
// "data" with another one. Whenever the container exits, it writes the number of its runs to both volumes; whenever it starts,
// it must be the only one, and find the latest number.
type moveBed struct {
	*clustertest.Cluster
	t    *testing.T
	hold atomic.Pointer[heldPoint]
	// cleanupFails fails the deletion of leftovers on all members.
	cleanupFails atomic.Bool
	// lags names a member that pauses after each log entry.
	lags atomic.Pointer[string]

	mu            sync.Mutex
	running, runs int
}

// A heldPoint blocks the first member that reaches a failpoint, until it gets the result from release.
type heldPoint struct {
	point, host string
	caught      chan struct{}
	release     chan error
}

func newMoveBed(t *testing.T) *moveBed {
	b := &moveBed{t: t}
	b.Cluster = grow(t, 3, func(host string) []func(*clustertest.Server) {
		return []func(*clustertest.Server){clustertest.WithRealPools, clustertest.OnFailpoint(func(point string) error {
			if h := b.hold.Load(); h != nil && h.point == point && b.hold.CompareAndSwap(h, nil) {
				h.host = host
				close(h.caught)
				return <-h.release
			}
			if slow := b.lags.Load(); point == raftstore.PointPublished && slow != nil && *slow == host {
				time.Sleep(500 * time.Millisecond) // virtual
			}
			if point == moves.PointEnded && b.cleanupFails.Load() {
				return errors.New("device or resource busy")
			}
			return nil
		}), func(s *clustertest.Server) { s.Containers.OnPower = b.onPower }}
	})
	withRoles(b.Cluster, voters("m1", "m2", "m3"))
	m2 := b.Servers()[1]
	for _, pool := range []string{"local", "fast"} {
		for _, s := range b.Servers() {
			must(t, m2.Do(b.Context(), "POST", "/1.0/storage-pools?target="+s.Host, api.StoragePoolsPost{Name: pool, Driver: "dir"}, nil))
		}
		mustCreate(t, m2, pool)
	}
	must(t, m2.Do(b.Context(), "POST", customVolumes, api.StorageVolumesPost{Name: "data"}, nil))
	must(t, m2.Run(b.Context(), "POST", customVolumes+"/data/snapshots", api.StorageVolumeSnapshotsPost{}))
	post := emptyInstance("c1")
	post.Devices["data"] = api.ConfigMap{"type": "disk", "pool": "local", "source": "data", "path": "/srv"}
	must(t, m2.Run(b.Context(), "POST", "/1.0/instances?target=m2", post))
	must(t, m2.Run(b.Context(), "POST", "/1.0/instances/c1/snapshots", api.InstanceSnapshotsPost{Name: "before"}))
	applyLag(b.Cluster, 3)
	return b
}

func (b *moveBed) onPower(s runtime.Spec, running bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if running {
		if b.running++; b.running > 1 {
			b.t.Error("the container runs twice")
		}
	} else {
		b.running--
		b.runs++
	}
	files := []string{filepath.Join(s.Root, "runs")}
	for _, m := range s.Mounts {
		files = append(files, filepath.Join(m.Source, "runs"))
	}
	for _, file := range files {
		want := strings.Repeat("x", b.runs)
		if !running {
			if err := os.WriteFile(file, []byte(want), 0o600); err != nil {
				b.t.Error(err)
			}
		} else if got, _ := os.ReadFile(file); string(got) != want {
			b.t.Errorf("%s has the data of run %d, want %d", file, len(got), b.runs)
		}
	}
}

func (b *moveBed) owner() *clustertest.Server {
	leader := b.Leader()
	return serverOf(b.Cluster, leader.View().MemberName(row(leader, "c1").MemberID))
}

func (b *moveBed) others(s *clustertest.Server) (hosts []string) {
	for _, other := range b.Servers() {
		if other != s {
			hosts = append(hosts, other.Host)
		}
	}
	return hosts
}

func (b *moveBed) move(from *clustertest.Server, target string, post api.InstancePost) error {
	post.Migration, post.Refresh = true, true
	return from.Run(b.Context(), "POST", "/1.0/instances/c1?target="+target, post)
}

// moveUntil begins a move, and returns when a member is held at a failpoint. done gets the result of the request.
func (b *moveBed) moveUntil(point string, from *clustertest.Server, target string) (held *heldPoint, done chan error) {
	b.t.Helper()
	held, done = &heldPoint{point: point, caught: make(chan struct{}), release: make(chan error, 1)}, make(chan error, 1)
	b.hold.Store(held)
	go func() { done <- b.move(from, target, api.InstancePost{}) }()
	select {
	case <-held.caught:
	case err := <-done:
		b.t.Fatalf("the move has ended before %s: %v", point, err)
	}
	return held, done
}

// requireSettled waits until all members are online, no move is left, and every host has exactly what the rows say.
func (b *moveBed) requireSettled(what string) {
	b.t.Helper()
	b.Eventually(what, func() error {
		for _, s := range b.Servers() {
			view := s.View()
			if len(view.Moves()) > 0 || view.Index() < b.Leader().View().Index() || slices.ContainsFunc(view.Members(), func(m *state.Member) bool { return m.Offline }) {
				return fmt.Errorf("%s lags, misses a member, or has %d moves", s.Host, len(view.Moves()))
			}
			if err := checkPools(s); err != nil {
				return err
			}
		}
		return nil
	})
}

func checkPools(s *clustertest.Server) error {
	view := s.View()
	member, _ := view.MemberByName(s.Host)
	var want, running, known []string
	add := func(id, key string) {
		parent, _ := view.SnapshotParent(id)
		want = append(want, filepath.Join(s.Dir(), "storage-pools", parent.Pool, key))
		for _, snap := range view.AllSnapshots(id) {
			want = append(want, filepath.Join(s.Dir(), "storage-pools", snap.Pool, "snapshots", snap.ID))
		}
	}
	for _, i := range view.InstancesOn(member.ID) {
		add(i.ID, "containers/"+i.Root())
		if known = append(known, i.ID); i.Running {
			running = append(running, i.ID)
		}
	}
	for _, e := range view.Entities(state.EntityVolume) {
		if e.Home() == member.ID {
			add(e.ID, "custom/"+e.Project+"_"+e.Name)
		}
	}
	got, _ := filepath.Glob(filepath.Join(s.Dir(), "storage-pools/*/[^.]*/*"))
	got = slices.DeleteFunc(got, func(path string) bool { return filepath.Base(path) == ".records" })
	slices.Sort(want)
	containers, _ := s.Containers.Names()
	containers = slices.DeleteFunc(containers, func(id string) bool { return slices.Contains(known, id) })
	if !slices.Equal(got, want) || !slices.Equal(s.Containers.Running(), running) || len(s.Containers.Plugged()) != len(running) || len(containers) > 0 {
		return fmt.Errorf("%s has %q, runs %q and keeps %q; the rows say %q and %q", s.Host, got, s.Containers.Running(), containers, want, running)
	}
	return nil
}

func (b *moveBed) requireRunsOn(host string) {
	b.t.Helper()
	b.requireSettled("the move has ended")
	if owner := b.owner(); owner.Host != host || len(owner.Containers.Running()) != 1 {
		b.t.Fatalf("%s owns the container and runs %v, want %s", owner.Host, owner.Containers.Running(), host)
	}
}

// cancelOperation cancels the only running operation.
func (b *moveBed) cancelOperation(via *clustertest.Server) {
	b.t.Helper()
	var ops map[string][]string
	must(b.t, via.Do(b.Context(), "GET", "/1.0/operations", nil, &ops))
	must(b.t, via.Do(b.Context(), "DELETE", ops["running"][0], nil, nil))
}

// kill kills a member, and then releases the failpoint.
func (b *moveBed) kill(victim *clustertest.Server, held *heldPoint) {
	killed := make(chan struct{})
	go func() { victim.Kill(); close(killed) }()
	b.Eventually("the victim is down", func() error { return map[bool]error{true: errors.New("it runs")}[victim.Runs()] })
	held.release <- map[bool]error{true: errCrash}[held.host == victim.Host]
	<-killed
}

func TestSourceDoesNotStartFromAReplicaOlderThanTheMove(t *testing.T) {
	virtual(t, func(t *testing.T) {
		b := newMoveBed(t)
		m2, m3 := b.Servers()[1], b.Servers()[2]
		before := commitHint(b.Cluster, m2)
		held, done := b.moveUntil(moves.PointStarted, m2, "m3")
		m2.Kill()
		held.release <- nil
		<-done
		must(t, os.WriteFile(hintFile(m2), before, 0o600))
		b.Net.Isolate("m2", "m1", "m3")
		m2.MustStart()
		if i := row(m2, "c1"); i.Operation().Kind != "" || m2.View().MemberName(i.MemberID) != "m2" {
			t.Fatalf("the replica is not stale: %+v", i)
		}
		time.Sleep(time.Minute)
		if err := m2.Run(b.Context(), "PUT", "/1.0/instances/c1/state", api.InstanceStatePut{Action: "start"}); !errors.Is(err, api.NoQuorum) {
			t.Errorf("a local start: %v", err)
		}
		b.Net.Heal()
		b.requireRunsOn(m3.Host)
	})
}

func TestFailedOrCancelledMoveLeavesTheContainerRunningOnItsSource(t *testing.T) {
	virtual(t, func(t *testing.T) {
		b := newMoveBed(t)
		m2, m3 := b.Servers()[1], b.Servers()[2]
		must(t, m2.Do(b.Context(), "PATCH", "/1.0/instances/c1", api.InstancePut{Config: api.ConfigMap{"boot.autostart": "false"}}, nil))
		m3.Containers.FailOn(func(action, _ string) error {
			return map[string]error{"start": errors.New("no such kernel feature")}[action]
		})
		err := b.move(m2, "m3", api.InstancePost{Pool: "fast", InstanceOnly: true, Config: api.ConfigMap{"user.moved": "1"}})
		if err == nil || !strings.Contains(err.Error(), `did not start on member "m3"`) || len(m2.Containers.Running()) != 1 {
			t.Fatalf("the move has returned %v, and the source runs %v", err, m2.Containers.Running())
		}
		b.requireRunsOn("m2")
		if i := row(m2, "c1"); i.Config["user.moved"] != "" || m2.View().SnapshotCount(i.ID) != 1 {
			t.Errorf("the instance is %+v", i)
		}
		m3.Containers.FailOn(nil)

		for _, point := range []string{moves.PointRecorded, moves.PointSent} {
			held, done := b.moveUntil(point, m2, "m3")
			b.cancelOperation(m2)
			held.release <- nil
			if err := <-done; err == nil {
				t.Errorf("cancelled at %s, the move has succeeded", point)
			}
			b.requireRunsOn("m2")
		}
	})
}

func TestRemovalOfATargetThatDiedBeforeTheStartReturnsTheInstance(t *testing.T) {
	virtual(t, func(t *testing.T) {
		b := newMoveBed(t)
		m1, m2, m3 := b.Servers()[0], b.Servers()[1], b.Servers()[2]
		must(t, m2.Do(b.Context(), "PATCH", "/1.0/instances/c1", api.InstancePut{Config: api.ConfigMap{"boot.autostart": "true"}}, nil))
		start := func() error {
			return m2.Run(b.Context(), "PUT", "/1.0/instances/c1/state", api.InstanceStatePut{Action: "start"})
		}
		held, done := b.moveUntil(moves.PointSwitched, m2, "m3")
		b.kill(m3, held)
		if err := <-done; !errors.Is(err, api.OutcomeUnknown) || !strings.Contains(api.AsError(err).Hint, "incus cluster remove --force m3") {
			t.Fatalf("the move has returned %#v", err)
		}
		m2.Stop()
		m2.MustStart()
		time.Sleep(5 * time.Minute)
		if err := start(); err == nil || len(m2.Containers.Running()) > 0 {
			t.Fatalf("the source runs %v while the target owns the instance: %v", m2.Containers.Running(), err)
		}

		must(t, remove(b.Context(), m1, "m3", true))
		time.Sleep(time.Minute)
		var warnings []api.Warning
		must(t, m1.Do(b.Context(), "GET", "/1.0/warnings?recursion=1", nil, &warnings))
		if !slices.ContainsFunc(warnings, func(w api.Warning) bool { return strings.Contains(w.LastMessage, "start it when no other copy runs") }) {
			t.Errorf("the warnings are %+v", warnings)
		}
		if b.owner() != m2 || len(m2.Containers.Running()) > 0 || len(m2.View().Moves()) > 0 {
			t.Fatalf("%s owns the instance, the source runs %v, and the moves are %v", b.owner().Host, m2.Containers.Running(), m2.View().Moves())
		}
		must(t, start()) // onPower checks the data of both volumes
		must(t, checkPools(m2))
		must(t, b.move(m2, "m1", api.InstancePost{}))
		if view := m1.View(); len(m1.Containers.Running()) != 1 || view.SnapshotCount(row(m1, "c1").ID) != 1 {
			t.Errorf("after another move, m1 runs %v, and the instance is %+v", m1.Containers.Running(), row(m1, "c1"))
		}
	})
}

func TestFailingCleanupAfterAMoveRaisesAWarning(t *testing.T) {
	virtual(t, func(t *testing.T) {
		b := newMoveBed(t)
		m2 := b.Servers()[1]
		requireWarnings := func(want int) {
			b.Eventually("the warnings match the cleanup", func() error {
				if open := m2.View().OpenWarnings(state.WarnMoveCleanup); len(open) != want {
					return fmt.Errorf("the open warnings are %v", open)
				}
				return nil
			})
		}
		b.cleanupFails.Store(true)
		must(t, b.move(m2, "m3", api.InstancePost{}))
		requireWarnings(2)
		b.cleanupFails.Store(false)
		b.requireRunsOn("m3")
		requireWarnings(0)
	})
}

func TestInstanceAndVolumeMoveBetweenPoolsAndProjects(t *testing.T) {
	virtual(t, func(t *testing.T) {
		b := newMoveBed(t)
		m1, m2 := b.Servers()[0], b.Servers()[1]
		id, mac := row(m2, "c1").ID, row(m2, "c1").Config["volatile.eth0.hwaddr"]
		toFast := api.StorageVolumePost{Name: "files", Pool: "fast"}
		if err := m1.Run(b.Context(), "POST", customVolumes+"/data", toFast); !errors.Is(err, api.InUse) {
			t.Errorf("move the volume of a running container: %v", err)
		}
		if err := m1.Run(b.Context(), "POST", "/1.0/instances/c1?target=m3", api.InstancePost{Migration: true}); !errors.Is(err, api.BadRequest) {
			t.Errorf("move a running container without a restart: %v", err)
		}
		must(t, b.move(m1, "", api.InstancePost{Pool: "fast"}))
		b.requireRunsOn("m2")

		must(t, m1.Run(b.Context(), "PUT", "/1.0/instances/c1/state", api.InstanceStatePut{Action: "stop"}))
		must(t, m1.Do(b.Context(), "PATCH", "/1.0/instances/c1", api.InstancePut{Config: api.ConfigMap{"boot.autostart": "true"}}, nil))
		must(t, m1.Run(b.Context(), "POST", customVolumes+"/data", toFast))
		must(t, b.move(m1, "@default", api.InstancePost{InstanceOnly: true}))
		shop := api.ProjectsPost{Name: "shop"}
		shop.Config = api.ConfigMap{state.FeatureVolumes: "true"}
		must(t, m1.Do(b.Context(), "POST", "/1.0/projects", shop, nil))
		must(t, b.move(m1, "", api.InstancePost{Name: "c2", Project: "shop"}))
		b.requireSettled("the moves have ended")
		i, _ := m1.View().InstanceNamed("shop", "c2")
		if i.ID != id || i.Running || i.Config["volatile.eth0.hwaddr"] != mac || m1.View().SnapshotCount(id) != 0 || m1.View().MemberName(i.MemberID) == "m2" {
			t.Errorf("the instance is %+v", i)
		}

		const files = "/1.0/storage-pools/fast/volumes/custom/files"
		must(t, m1.Run(b.Context(), "PUT", "/1.0/instances/c2/state?project=shop", api.InstanceStatePut{Action: "start"}))
		must(t, m1.Run(b.Context(), "PUT", "/1.0/instances/c2/state?project=shop", api.InstanceStatePut{Action: "stop"}))
		must(t, m1.Run(b.Context(), "DELETE", "/1.0/instances/c2?project=shop", nil))
		must(t, m1.Run(b.Context(), "POST", files+"?project=shop&target=m2", api.StorageVolumePost{
			Name: "data", Pool: "local", Project: "default", Migration: true, Source: api.StorageVolumeSource{Location: m1.View().MemberName(i.MemberID)},
		}))
		b.requireSettled("the volume has moved")
		must(t, restoreVolume(m1, "data", "snap0"))
		must(t, m1.Do(b.Context(), "DELETE", customVolumes+"/data", nil, nil))
		b.requireSettled("the volume is deleted")
	})
}

func TestScheduledSnapshotThatIsDueDuringAMoveIsTakenOnTheTarget(t *testing.T) {
	virtual(t, func(t *testing.T) {
		b := newMoveBed(t)
		m2 := b.Servers()[1]
		due := time.Now().Add(2 * time.Minute).Local()
		must(t, m2.Do(b.Context(), "PATCH", "/1.0/instances/c1", api.InstancePut{Config: api.ConfigMap{"snapshots.schedule": strconv.Itoa(due.Minute()) + " * * * *, @startup"}}, nil))
		time.Sleep(time.Until(due.Truncate(time.Minute)) - 5*time.Second)
		held, done := b.moveUntil(moves.PointPrecopied, m2, "m3")
		time.Sleep(10 * time.Second)
		held.release <- nil
		must(t, <-done)
		time.Sleep(time.Minute)
		b.requireRunsOn("m3")
		if view := m2.View(); view.SnapshotCount(row(m2, "c1").ID) != 2 || len(view.OpenWarnings(state.WarnSchedule)) > 0 {
			t.Errorf("%d snapshots, and the warnings %v", view.SnapshotCount(row(m2, "c1").ID), view.OpenWarnings(state.WarnSchedule))
		}
	})
}

func TestTransfersReportTheirProgress(t *testing.T) {
	virtual(t, func(t *testing.T) {
		b := newMoveBed(t)
		m1 := b.Servers()[0]
		events, err := m1.Listen(b.Context(), "operation")
		must(t, err)
		requireProgress := func(description, name string, err error) {
			t.Helper()
			must(t, err)
			var op api.Operation
			for op.Description != description || !op.StatusCode.IsFinal() {
				op = api.Operation{}
				must(t, json.Unmarshal((<-events).Metadata, &op))
			}
			if last, _ := op.Metadata["fs_progress"].(string); !regexp.MustCompile(`^` + name + `: [\d.]+k?B \([\d.]+[kM]?B/s\)$`).MatchString(last) {
				t.Errorf("the progress of %q is %q", op.Description, last)
			}
		}
		requireProgress("Migrating instance", "data", b.move(m1, "m3", api.InstancePost{})) // the volume follows the root disk
		requireProgress("Creating instance", "c1", m1.Run(b.Context(), "POST", "/1.0/instances?target=m1", api.InstancesPost{
			Name: "c2", Source: api.InstanceSource{Type: "copy", Source: "c1"},
			InstancePut: api.InstancePut{Devices: map[string]api.ConfigMap{"data": {"type": "none"}}},
		}))
		requireProgress("Copying storage volume", "data", m1.Run(b.Context(), "POST", customVolumes+"?target=m1", api.StorageVolumesPost{
			Name: "copy", Source: map[string]any{"type": "copy", "pool": "local", "name": "data", "location": "m3"},
		}))
		requireProgress("Moving storage volume", "copy", m1.Run(b.Context(), "POST", customVolumes+"/copy", api.StorageVolumePost{Name: "copy", Pool: "fast"}))
	})
}
