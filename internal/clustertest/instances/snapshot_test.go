package instances_test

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
	"incusd/internal/clustertest/fixture"
	"incusd/internal/state"
	"incusd/internal/workload/instances"
	"incusd/internal/workload/snapshots"
)

// newInstanceFixture starts c1 on m1, with the files and the key user.state "then".
func newInstanceFixture(t *testing.T, size int, prepare func(string) []func(*clustertest.Server)) fixture.Instance {
	c := fixture.NewClusterWithPool(t, size, prepare)
	b := fixture.Instance{Cluster: c, Owner: c.Servers()[0]}
	b.MustRun("POST", "?target=m1", fixture.EmptyInstance("c1"))
	b.Write("then")
	return b
}

func TestRestoreLeavesTheOldOrTheNewStateAfterAnyFailure(t *testing.T) {
	for point, want := range map[string]string{
		instances.PointRebuildRecorded: "now/now", instances.PointVolumeCreated: "now/now", instances.PointStopped: "now/now", instances.PointRebuilt: "then/then",
	} {
		for _, crash := range []bool{true, false} {
			t.Run(fmt.Sprint(point, " crash=", crash), func(t *testing.T) {
				t.Parallel()
				fixture.Virtual(t, func(t *testing.T) {
					trap := fixture.NewTrap(point)
					trap.Armed.Store(false)
					b := newInstanceFixture(t, 1, fixture.TrapOn("m1", trap))
					if err := b.Owner.Do(b.Context(), "PATCH", "/1.0/instances/c1", map[string]any{"ephemeral": true}, nil); err != nil {
						t.Fatal(err)
					}
					b.Snapshot("c1", "old")
					b.Write("now")
					b.Snapshot("c1", "new")
					trap.Armed.Store(true)
					go func() { _ = b.Run("PUT", "/c1", api.InstancePut{Restore: "old"}) }()
					if <-trap.Caught; crash {
						fixture.KillHeld(b.Cluster, b.Owner, trap.Release)
						b.Owner.MustStart()
					} else {
						close(trap.Release)
					}
					synctest.Wait()
					b.RequireSnapshots("c1", "old new")
					if got := b.State(); got != want || len(b.Owner.Containers.Running()) != 1 {
						t.Errorf("the state is %s, want %s; running: %v", got, want, b.Owner.Containers.Running())
					}
				})
			})
		}
	}
}

func TestRefusedRestoreDoesNotInterruptTheContainer(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		b := newInstanceFixture(t, 1, fixture.Unprepared)
		b.Set(api.ConfigMap{"security.privileged": "true"})
		b.Snapshot("c1", "privileged")
		b.Set(api.ConfigMap{"security.privileged": "", "security.protection.start": "true"})
		b.Snapshot("c1", "unstartable")
		b.Set(api.ConfigMap{"security.protection.start": "", "security.protection.delete": "true"})
		b.Snapshot("c1", "lost")
		b.Snapshot("c1", "good")
		b.Write("now")
		lost, _ := b.Owner.View().SnapshotNamed(fixture.InstanceRow(b.Owner, "c1").ID, "lost")
		b.Owner.Containers.Lose(lost.ID)
		if err := b.Owner.Do(b.Context(), "PATCH", "/1.0/projects/default", map[string]any{"config": api.ConfigMap{"restricted": "true", "restricted.devices.nic": "allow"}}, nil); err != nil {
			t.Fatal(err)
		}
		log := fixture.NewActionLog(b.Owner)
		for name, want := range map[string]string{"privileged": "Privileged containers are forbidden", "unstartable": "startup protection", "lost": "has no data", "none": "does not exist"} {
			err := b.Run("PUT", "/c1", api.InstancePut{Restore: name})
			if err == nil || !strings.Contains(err.Error(), want) {
				t.Errorf("%s: %v, want %q", name, err, want)
			}
		}
		if actions := strings.Join(log.Read(), ","); strings.Contains(actions, "start") {
			t.Errorf("the container was restarted: %s", actions)
		}
		b.Owner.Containers.FailOn(func(action, _ string) error {
			if action != "delete" {
				return errors.New("no space left on device")
			}
			return nil
		})
		if err := b.Run("PUT", "/c1", api.InstancePut{Restore: "good"}); err == nil || b.State() != "now/now" || len(b.Owner.Containers.Running()) != 1 {
			t.Errorf("with a full pool: %v, and the state is %s", err, b.State())
		}
		b.Owner.Containers.FailOn(nil)
		b.MustRun("DELETE", "/c1/snapshots/lost", nil)
		b.MustRun("PUT", "/c1", api.InstancePut{Restore: "c1/privileged", DiskOnly: true})
		if b.RequireSnapshots("c1", "privileged unstartable good"); b.State() != "then/now" {
			t.Errorf("after a restore of the disk, the state is %s", b.State())
		}
	})
}

func TestSnapshotIsCompleteOrAbsentAfterAnyCrash(t *testing.T) {
	for point, want := range map[string]string{
		snapshots.PointRecorded: "", instances.PointFrozenForCopy: "", snapshots.PointWritten: "s", snapshots.PointDeleteRecorded: "", snapshots.PointDataDeleted: "",
	} {
		t.Run(point, func(t *testing.T) {
			t.Parallel()
			fixture.Virtual(t, func(t *testing.T) {
				trap := fixture.NewTrap(point)
				b := newInstanceFixture(t, 1, fixture.TrapOn("m1", trap))
				go func() {
					if b.Run("POST", "/c1/snapshots", api.InstanceSnapshotsPost{Name: "s"}) == nil {
						_ = b.Run("DELETE", "/c1/snapshots/s", nil)
					}
				}()
				<-trap.Caught
				fixture.KillHeld(b.Cluster, b.Owner, trap.Release)
				b.Owner.MustStart()
				b.RequireSnapshots("c1", want)
			})
		})
	}
}

func TestSnapshotsAreCopiedAndRefreshed(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		b := newInstanceFixture(t, 2, fixture.Unprepared)
		var creators sync.WaitGroup
		for _, s := range append(b.Servers(), b.Owner) {
			creators.Go(func() {
				if err := s.Run(b.Context(), "POST", "/1.0/instances/c1/snapshots", api.InstanceSnapshotsPost{}); err != nil {
					t.Error(err)
				}
			})
		}
		creators.Wait()
		b.Write("now")
		only, one := copyOf("only"), copyOf("one")
		only.Source.InstanceOnly, one.Source.Source = true, "c1/snap1"
		b.MustRun("POST", "?target=m2", copyOf("far"))
		for _, post := range []api.InstancesPost{copyOf("near"), only, one} {
			b.MustRun("POST", "?target=m1", post)
		}
		for name, want := range map[string]string{"far": "snap0 snap1 snap2", "near": "snap0 snap1 snap2", "only": "", "one": ""} {
			b.RequireSnapshots(name, want)
		}
		if i := fixture.InstanceRow(b.Owner, "one"); b.Owner.Containers.Content(i.Root()) != "then" || i.Config["user.state"] != "then" {
			t.Errorf("the copy of a snapshot has %v", i.Config)
		}

		refresh := copyOf("far")
		refresh.Source.Refresh = true
		b.MustRun("DELETE", "/c1/snapshots/snap0", nil)
		b.Snapshot("far", "snap3")
		time.Sleep(time.Second)
		b.Snapshot("c1", "snap3")
		if err := b.Run("POST", "", refresh); !errors.Is(err, api.Conflict) {
			t.Errorf("a refresh over the copy's own snapshot: %v", err)
		}
		b.MustRun("POST", "/far/snapshots/snap3", api.InstanceSnapshotPost{Name: "own"})
		for range 2 {
			b.MustRun("POST", "", refresh)
			b.RequireSnapshots("far", "snap1 snap2 own snap3")
		}
		b.MustRun("DELETE", "/far", nil)
		b.RequireSnapshots("c1", "snap1 snap2 snap3")
	})
}

func TestRefusedRefreshKeepsTheCopysSnapshots(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		b := newInstanceFixture(t, 1, fixture.Unprepared)
		b.Snapshot("c1", "old")
		refresh := copyOf("c2")
		b.MustRun("POST", "", refresh)
		b.MustRun("DELETE", "/c1/snapshots/old", nil)
		b.Snapshot("c1", "new")
		fixture.Must(t, b.Owner.Do(b.Context(), "PATCH", "/1.0/projects/default", api.ProjectPut{Config: api.ConfigMap{"restricted": "true", "restricted.devices.nic": "allow"}}, nil))
		refresh.Source.Refresh = true
		if err := b.Run("POST", "", refresh); !errors.Is(err, api.ProjectRestricted) {
			t.Errorf("the refresh: %v", err)
		}
		b.RequireSnapshots("c2", "old")
	})
}

func TestSlowSnapshotsDelayNeitherARebootNorOtherSchedulesForLong(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		var slow atomic.Bool
		b := newInstanceFixture(t, 1, func(string) []func(*clustertest.Server) {
			return []func(*clustertest.Server){clustertest.OnFailpoint(func(point string) error {
				if point == snapshots.PointRecorded && slow.Swap(false) {
					time.Sleep(5 * time.Minute)
				}
				return nil
			})}
		})
		b.Set(api.ConfigMap{"snapshots.schedule": "@startup, * * * * *"})
		slow.Store(true)
		b.Owner.Containers.Halt(fixture.InstanceRow(b.Owner, "c1").ID, true)
		if time.Sleep(4 * time.Minute); len(b.Owner.View().OpenWarnings(state.WarnSchedule)) != 1 {
			t.Error("a scheduled run keeps waiting for the busy instance")
		}
		if time.Sleep(2 * time.Minute); len(b.Owner.Containers.Running()) != 1 {
			t.Error("the container has not restarted")
		}
	})
}

func TestInterruptedCopyLeavesNoSnapshots(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		trap := fixture.NewTrap(instances.PointVolumeCreated)
		trap.Armed.Store(false)
		b := newInstanceFixture(t, 1, fixture.TrapOn("m1", trap))
		b.Snapshot("c1", "s")
		trap.Armed.Store(true)
		go func() { _ = b.Run("POST", "", copyOf("c2")) }()
		<-trap.Caught
		fixture.KillHeld(b.Cluster, b.Owner, trap.Release)
		b.Owner.MustStart()
		if b.RequireSnapshots("c1", "s"); len(b.Owner.Containers.Roots()) != 2 {
			t.Errorf("the host has the volumes %v", b.Owner.Containers.Roots())
		}
	})
}

func TestScheduleCatchesUpOnceAndWarnsOfFailures(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		b := newInstanceFixture(t, 1, fixture.Unprepared)
		warnings := func() int { synctest.Wait(); return len(b.Owner.View().OpenWarnings(state.WarnSchedule)) }
		time.Sleep(time.Until(time.Now().Truncate(time.Minute).Add(70 * time.Second)))
		b.Set(api.ConfigMap{"snapshots.schedule": "* * * * *, @startup", "snapshots.expiry": "150S"})
		b.Owner.Kill()
		time.Sleep(time.Hour)
		for range 2 {
			b.Owner.MustStart()
			time.Sleep(15 * time.Second)
			b.RequireSnapshots("c1", "snap0")
			b.Owner.Kill()
		}
		b.Owner.MustStart()
		time.Sleep(time.Minute)
		b.RequireSnapshots("c1", "snap0 snap1")

		b.Owner.Containers.FailOn(func(string, string) error { return errors.New("no space left on device") })
		if time.Sleep(time.Minute); warnings() != 1 {
			t.Fatal("a failed run raises no warning")
		}
		b.Owner.Containers.FailOn(nil)
		if time.Sleep(time.Minute); warnings() != 0 {
			t.Fatal("the warning outlasts a successful run")
		}
		b.RequireSnapshots("c1", "snap1 snap2") // the first has expired

		b.MustRun("PUT", "/c1/state", api.InstanceStatePut{Action: "stop"})
		time.Sleep(3 * time.Minute)
		b.RequireSnapshots("c1", "")
		b.MustRun("PUT", "/c1/state", api.InstanceStatePut{Action: "start"})
		b.RequireSnapshots("c1", "snap0")
	})
}
