package clustertest_test

import (
	"errors"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"incusd/api"
	"incusd/internal/clustertest"
	"incusd/internal/state"
	"incusd/internal/workload/instances"
	"incusd/internal/workload/snapshots"
)

// A snapshotBed drives the instance c1 on its owner.
type snapshotBed struct {
	*clustertest.Cluster
	s *clustertest.Server
}

// newSnapshotBed starts c1 on m1, with the files and the key user.state "then".
func newSnapshotBed(t *testing.T, size int, prepare func(string) []func(*clustertest.Server)) snapshotBed {
	c := withContainers(t, size, prepare)
	b := snapshotBed{c, c.Servers()[0]}
	b.must("POST", "?target=m1", emptyInstance("c1"))
	b.write("then")
	return b
}

func (b snapshotBed) run(method, path string, body any) error {
	return b.s.Run(b.Context(), method, "/1.0/instances"+path, body)
}

func (b snapshotBed) must(method, path string, body any) {
	b.T.Helper()
	if err := b.run(method, path, body); err != nil {
		b.T.Fatalf("%s %s: %v", method, path, err)
	}
}

func (b snapshotBed) set(config api.ConfigMap) {
	b.T.Helper()
	if err := b.s.Do(b.Context(), "PATCH", "/1.0/instances/c1", map[string]any{"config": config}, nil); err != nil {
		b.T.Fatal(err)
	}
}

func (b snapshotBed) write(text string) {
	b.set(api.ConfigMap{"user.state": text})
	b.s.Containers.SetContent(row(b.s, "c1").Root(), text)
}

// state returns the files and the configuration of c1.
func (b snapshotBed) state() string {
	i := row(b.s, "c1")
	return b.s.Containers.Content(i.Root()) + "/" + i.Config["user.state"]
}

func (b snapshotBed) snapshot(instance, name string) {
	b.T.Helper()
	b.must("POST", "/"+instance+"/snapshots", api.InstanceSnapshotsPost{Name: name})
}

// requireSnapshots waits until the hosts match the rows, and checks the names of an instance's snapshots.
func (b snapshotBed) requireSnapshots(instance, want string) {
	b.T.Helper()
	b.Eventually("the hosts match the rows", func() error { return requireConsistent(b.Cluster) })
	var names []string
	for _, snap := range b.s.View().Snapshots(row(b.s, instance).ID) {
		names = append(names, snap.Name)
	}
	if got := strings.Join(names, " "); got != want {
		b.T.Fatalf("%s has the snapshots %q, want %q", instance, got, want)
	}
}

func TestRestoreLeavesTheOldOrTheNewStateAfterAnyFailure(t *testing.T) {
	for point, want := range map[string]string{
		instances.PointRebuildRecorded: "now/now", instances.PointVolumeCreated: "now/now", instances.PointStopped: "now/now", instances.PointRebuilt: "then/then",
	} {
		for _, crash := range []bool{true, false} {
			t.Run(fmt.Sprint(point, " crash=", crash), func(t *testing.T) {
				t.Parallel()
				virtual(t, func(t *testing.T) {
					trap := newTrap(point)
					trap.armed.Store(false)
					b := newSnapshotBed(t, 1, trapOn("m1", trap))
					if err := b.s.Do(b.Context(), "PATCH", "/1.0/instances/c1", map[string]any{"ephemeral": true}, nil); err != nil {
						t.Fatal(err)
					}
					b.snapshot("c1", "old")
					b.write("now")
					b.snapshot("c1", "new")
					trap.armed.Store(true)
					go func() { _ = b.run("PUT", "/c1", api.InstancePut{Restore: "old"}) }()
					if <-trap.caught; crash {
						killHeld(b.Cluster, b.s, trap.release)
						b.s.MustStart()
					} else {
						close(trap.release)
					}
					synctest.Wait()
					b.requireSnapshots("c1", "old new")
					if got := b.state(); got != want || len(b.s.Containers.Running()) != 1 {
						t.Errorf("the state is %s, want %s; running: %v", got, want, b.s.Containers.Running())
					}
				})
			})
		}
	}
}

func TestRefusedRestoreDoesNotInterruptTheContainer(t *testing.T) {
	virtual(t, func(t *testing.T) {
		b := newSnapshotBed(t, 1, unprepared)
		b.set(api.ConfigMap{"security.privileged": "true"})
		b.snapshot("c1", "privileged")
		b.set(api.ConfigMap{"security.privileged": "", "security.protection.start": "true"})
		b.snapshot("c1", "unstartable")
		b.set(api.ConfigMap{"security.protection.start": "", "security.protection.delete": "true"})
		b.snapshot("c1", "lost")
		b.snapshot("c1", "good")
		b.write("now")
		lost, _ := b.s.View().SnapshotNamed(row(b.s, "c1").ID, "lost")
		b.s.Containers.Lose(lost.ID)
		if err := b.s.Do(b.Context(), "PATCH", "/1.0/projects/default", map[string]any{"config": api.ConfigMap{"restricted": "true", "restricted.devices.nic": "allow"}}, nil); err != nil {
			t.Fatal(err)
		}
		log := newActionLog(b.s)
		for name, want := range map[string]string{"privileged": "Privileged containers are forbidden", "unstartable": "startup protection", "lost": "has no data", "none": "does not exist"} {
			err := b.run("PUT", "/c1", api.InstancePut{Restore: name})
			if err == nil || !strings.Contains(err.Error(), want) {
				t.Errorf("%s: %v, want %q", name, err, want)
			}
		}
		if actions := strings.Join(log.read(), ","); strings.Contains(actions, "start") {
			t.Errorf("the container was restarted: %s", actions)
		}
		b.s.Containers.FailOn(func(action, _ string) error {
			if action != "delete" {
				return errors.New("no space left on device")
			}
			return nil
		})
		if err := b.run("PUT", "/c1", api.InstancePut{Restore: "good"}); err == nil || b.state() != "now/now" || len(b.s.Containers.Running()) != 1 {
			t.Errorf("with a full pool: %v, and the state is %s", err, b.state())
		}
		b.s.Containers.FailOn(nil)
		b.must("DELETE", "/c1/snapshots/lost", nil)
		b.must("PUT", "/c1", api.InstancePut{Restore: "c1/privileged", DiskOnly: true})
		if b.requireSnapshots("c1", "privileged unstartable good"); b.state() != "then/now" {
			t.Errorf("after a restore of the disk, the state is %s", b.state())
		}
	})
}

func TestSnapshotIsCompleteOrAbsentAfterAnyCrash(t *testing.T) {
	for point, want := range map[string]string{
		snapshots.PointRecorded: "", instances.PointFrozenForCopy: "", snapshots.PointWritten: "s", snapshots.PointDeleteRecorded: "", snapshots.PointDataDeleted: "",
	} {
		t.Run(point, func(t *testing.T) {
			t.Parallel()
			virtual(t, func(t *testing.T) {
				trap := newTrap(point)
				b := newSnapshotBed(t, 1, trapOn("m1", trap))
				go func() {
					if b.run("POST", "/c1/snapshots", api.InstanceSnapshotsPost{Name: "s"}) == nil {
						_ = b.run("DELETE", "/c1/snapshots/s", nil)
					}
				}()
				<-trap.caught
				killHeld(b.Cluster, b.s, trap.release)
				b.s.MustStart()
				b.requireSnapshots("c1", want)
			})
		})
	}
}

func TestSnapshotsAreCopiedAndRefreshed(t *testing.T) {
	virtual(t, func(t *testing.T) {
		b := newSnapshotBed(t, 2, unprepared)
		var creators sync.WaitGroup
		for _, s := range append(b.Servers(), b.s) {
			creators.Go(func() {
				if err := s.Run(b.Context(), "POST", "/1.0/instances/c1/snapshots", api.InstanceSnapshotsPost{}); err != nil {
					t.Error(err)
				}
			})
		}
		creators.Wait()
		b.write("now")
		only, one := copyOf("only"), copyOf("one")
		only.Source.InstanceOnly, one.Source.Source = true, "c1/snap1"
		b.must("POST", "?target=m2", copyOf("far"))
		for _, post := range []api.InstancesPost{copyOf("near"), only, one} {
			b.must("POST", "?target=m1", post)
		}
		for name, want := range map[string]string{"far": "snap0 snap1 snap2", "near": "snap0 snap1 snap2", "only": "", "one": ""} {
			b.requireSnapshots(name, want)
		}
		if i := row(b.s, "one"); b.s.Containers.Content(i.Root()) != "then" || i.Config["user.state"] != "then" {
			t.Errorf("the copy of a snapshot has %v", i.Config)
		}

		refresh := copyOf("far")
		refresh.Source.Refresh = true
		b.must("DELETE", "/c1/snapshots/snap0", nil)
		b.snapshot("far", "snap3")
		time.Sleep(time.Second)
		b.snapshot("c1", "snap3")
		if err := b.run("POST", "", refresh); !errors.Is(err, api.Conflict) {
			t.Errorf("a refresh over the copy's own snapshot: %v", err)
		}
		b.must("POST", "/far/snapshots/snap3", api.InstanceSnapshotPost{Name: "own"})
		for range 2 {
			b.must("POST", "", refresh)
			b.requireSnapshots("far", "snap1 snap2 own snap3")
		}
		b.must("DELETE", "/far", nil)
		b.requireSnapshots("c1", "snap1 snap2 snap3")
	})
}

func TestRefusedRefreshKeepsTheCopysSnapshots(t *testing.T) {
	virtual(t, func(t *testing.T) {
		b := newSnapshotBed(t, 1, unprepared)
		b.snapshot("c1", "old")
		refresh := copyOf("c2")
		b.must("POST", "", refresh)
		b.must("DELETE", "/c1/snapshots/old", nil)
		b.snapshot("c1", "new")
		must(t, b.s.Do(b.Context(), "PATCH", "/1.0/projects/default", api.ProjectPut{Config: api.ConfigMap{"restricted": "true", "restricted.devices.nic": "allow"}}, nil))
		refresh.Source.Refresh = true
		if err := b.run("POST", "", refresh); !errors.Is(err, api.ProjectRestricted) {
			t.Errorf("the refresh: %v", err)
		}
		b.requireSnapshots("c2", "old")
	})
}

func TestSlowSnapshotsDelayNeitherARebootNorOtherSchedulesForLong(t *testing.T) {
	virtual(t, func(t *testing.T) {
		var slow atomic.Bool
		b := newSnapshotBed(t, 1, func(string) []func(*clustertest.Server) {
			return []func(*clustertest.Server){clustertest.OnFailpoint(func(point string) error {
				if point == snapshots.PointRecorded && slow.Swap(false) {
					time.Sleep(5 * time.Minute)
				}
				return nil
			})}
		})
		b.set(api.ConfigMap{"snapshots.schedule": "@startup, * * * * *"})
		slow.Store(true)
		b.s.Containers.Halt(row(b.s, "c1").ID, true)
		if time.Sleep(4 * time.Minute); len(b.s.View().OpenWarnings(state.WarnSchedule)) != 1 {
			t.Error("a scheduled run keeps waiting for the busy instance")
		}
		if time.Sleep(2 * time.Minute); len(b.s.Containers.Running()) != 1 {
			t.Error("the container has not restarted")
		}
	})
}

func TestInterruptedCopyLeavesNoSnapshots(t *testing.T) {
	virtual(t, func(t *testing.T) {
		trap := newTrap(instances.PointVolumeCreated)
		trap.armed.Store(false)
		b := newSnapshotBed(t, 1, trapOn("m1", trap))
		b.snapshot("c1", "s")
		trap.armed.Store(true)
		go func() { _ = b.run("POST", "", copyOf("c2")) }()
		<-trap.caught
		killHeld(b.Cluster, b.s, trap.release)
		b.s.MustStart()
		if b.requireSnapshots("c1", "s"); len(b.s.Containers.Roots()) != 2 {
			t.Errorf("the host has the volumes %v", b.s.Containers.Roots())
		}
	})
}

func TestScheduleCatchesUpOnceAndWarnsOfFailures(t *testing.T) {
	virtual(t, func(t *testing.T) {
		b := newSnapshotBed(t, 1, unprepared)
		warnings := func() int { synctest.Wait(); return len(b.s.View().OpenWarnings(state.WarnSchedule)) }
		time.Sleep(time.Until(time.Now().Truncate(time.Minute).Add(70 * time.Second)))
		b.set(api.ConfigMap{"snapshots.schedule": "* * * * *, @startup", "snapshots.expiry": "150S"})
		b.s.Kill()
		time.Sleep(time.Hour)
		for range 2 {
			b.s.MustStart()
			time.Sleep(15 * time.Second)
			b.requireSnapshots("c1", "snap0")
			b.s.Kill()
		}
		b.s.MustStart()
		time.Sleep(time.Minute)
		b.requireSnapshots("c1", "snap0 snap1")

		b.s.Containers.FailOn(func(string, string) error { return errors.New("no space left on device") })
		if time.Sleep(time.Minute); warnings() != 1 {
			t.Fatal("a failed run raises no warning")
		}
		b.s.Containers.FailOn(nil)
		if time.Sleep(time.Minute); warnings() != 0 {
			t.Fatal("the warning outlasts a successful run")
		}
		b.requireSnapshots("c1", "snap1 snap2") // the first has expired

		b.must("PUT", "/c1/state", api.InstanceStatePut{Action: "stop"})
		time.Sleep(3 * time.Minute)
		b.requireSnapshots("c1", "")
		b.must("PUT", "/c1/state", api.InstanceStatePut{Action: "start"})
		b.requireSnapshots("c1", "snap0")
	})
}
