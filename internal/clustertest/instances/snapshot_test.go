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
	f := fixture.Instance{Cluster: c, Owner: c.Servers()[0]}
	f.MustRun("POST", "?target=m1", fixture.EmptyInstance("c1"))
	f.Write("then")
	return f
}

func TestRestoreLeavesTheOldOrTheNewStateAfterAnyFailure(t *testing.T) {
	for point, want := range map[string]string{
		instances.PointRebuildRecorded: "now/now", instances.PointVolumeCreated: "now/now",
		instances.PointStopped: "now/now", instances.PointRebuilt: "then/then",
	} {
		for _, crash := range []bool{true, false} {
			t.Run(fmt.Sprint(point, " crash=", crash), func(t *testing.T) {
				t.Parallel()
				fixture.Virtual(t, func(t *testing.T) {
					trap := fixture.NewTrap(point)
					trap.Armed.Store(false)
					c := newInstanceFixture(t, 1, fixture.TrapOn("m1", trap))
					if err := c.Owner.Do(c.Context(), "PATCH", "/1.0/instances/c1", map[string]any{"ephemeral": true}, nil); err != nil {
						t.Fatal(err)
					}
					c.Snapshot("c1", "old")
					c.Write("now")
					c.Snapshot("c1", "new")
					trap.Armed.Store(true)
					go func() { _ = c.Run("PUT", "/c1", api.InstancePut{Restore: "old"}) }()
					<-trap.Caught
					if crash {
						fixture.KillBlocked(c.Cluster, c.Owner, trap.Release)
						c.Owner.MustStart()
					} else {
						close(trap.Release)
					}
					synctest.Wait()
					c.RequireSnapshots("c1", "old new")
					if got := c.State(); got != want || len(c.Owner.Containers.Running()) != 1 {
						t.Errorf("the state is %s, want %s; running: %v", got, want, c.Owner.Containers.Running())
					}
				})
			})
		}
	}
}

func TestRefusedRestoreDoesNotInterruptTheContainer(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c := newInstanceFixture(t, 1, fixture.Unprepared)
		c.Set(api.ConfigMap{"security.privileged": "true"})
		c.Snapshot("c1", "privileged")
		c.Set(api.ConfigMap{"security.privileged": "", "security.protection.start": "true"})
		c.Snapshot("c1", "unstartable")
		c.Set(api.ConfigMap{"security.protection.start": "", "security.protection.delete": "true"})
		c.Snapshot("c1", "lost")
		c.Snapshot("c1", "good")
		c.Write("now")
		lost, _ := c.Owner.View().SnapshotNamed(fixture.InstanceRow(c.Owner, "c1").ID, "lost")
		c.Owner.Containers.Lose(lost.ID)
		patch := map[string]any{"config": api.ConfigMap{"restricted": "true", "restricted.devices.nic": "allow"}}
		if err := c.Owner.Do(c.Context(), "PATCH", "/1.0/projects/default", patch, nil); err != nil {
			t.Fatal(err)
		}
		log := fixture.NewActionLog(c.Owner)
		for name, want := range map[string]string{
			"privileged":  "Privileged containers are forbidden",
			"unstartable": "startup protection",
			"lost":        "has no data",
			"none":        "does not exist",
		} {
			err := c.Run("PUT", "/c1", api.InstancePut{Restore: name})
			if err == nil || !strings.Contains(err.Error(), want) {
				t.Errorf("%s: %v, want %q", name, err, want)
			}
		}
		if actions := strings.Join(log.Read(), ","); strings.Contains(actions, "start") {
			t.Errorf("the container was restarted: %s", actions)
		}
		c.Owner.Containers.FailOn(func(action, _ string) error {
			if action != "delete" {
				return errors.New("no space left on device")
			}
			return nil
		})
		put := api.InstancePut{Restore: "good"}
		if err := c.Run("PUT", "/c1", put); err == nil || c.State() != "now/now" || len(c.Owner.Containers.Running()) != 1 {
			t.Errorf("with a full pool: %v, and the state is %s", err, c.State())
		}
		c.Owner.Containers.FailOn(nil)
		c.MustRun("DELETE", "/c1/snapshots/lost", nil)
		c.MustRun("PUT", "/c1", api.InstancePut{Restore: "c1/privileged", DiskOnly: true})
		c.RequireSnapshots("c1", "privileged unstartable good")
		if c.State() != "then/now" {
			t.Errorf("after a restore of the disk, the state is %s", c.State())
		}
	})
}

func TestSnapshotIsCompleteOrAbsentAfterAnyCrash(t *testing.T) {
	for point, want := range map[string]string{
		snapshots.PointRecorded: "", instances.PointFrozenForCopy: "", snapshots.PointWritten: "s",
		snapshots.PointDeleteRecorded: "", snapshots.PointDataDeleted: "",
	} {
		t.Run(point, func(t *testing.T) {
			t.Parallel()
			fixture.Virtual(t, func(t *testing.T) {
				trap := fixture.NewTrap(point)
				c := newInstanceFixture(t, 1, fixture.TrapOn("m1", trap))
				go func() {
					if c.Run("POST", "/c1/snapshots", api.InstanceSnapshotsPost{Name: "s"}) == nil {
						_ = c.Run("DELETE", "/c1/snapshots/s", nil)
					}
				}()
				<-trap.Caught
				fixture.KillBlocked(c.Cluster, c.Owner, trap.Release)
				c.Owner.MustStart()
				c.RequireSnapshots("c1", want)
			})
		})
	}
}

//test:quick
func TestSnapshotsAreCopiedAndRefreshed(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c := newInstanceFixture(t, 2, fixture.Unprepared)
		var creators sync.WaitGroup
		for _, s := range append(c.Servers(), c.Owner) {
			creators.Go(func() {
				if err := s.Run(c.Context(), "POST", "/1.0/instances/c1/snapshots", api.InstanceSnapshotsPost{}); err != nil {
					t.Error(err)
				}
			})
		}
		creators.Wait()
		c.Write("now")
		only, one := copyOf("only"), copyOf("one")
		only.Source.InstanceOnly, one.Source.Source = true, "c1/snap1"
		c.MustRun("POST", "?target=m2", copyOf("far"))
		for _, post := range []api.InstancesPost{copyOf("near"), only, one} {
			c.MustRun("POST", "?target=m1", post)
		}
		for name, want := range map[string]string{"far": "snap0 snap1 snap2", "near": "snap0 snap1 snap2", "only": "", "one": ""} {
			c.RequireSnapshots(name, want)
		}
		if i := fixture.InstanceRow(c.Owner, "one"); c.Owner.Containers.Content(i.Root()) != "then" || i.Config["user.state"] != "then" {
			t.Errorf("the copy of a snapshot has %v", i.Config)
		}

		refresh := copyOf("far")
		refresh.Source.Refresh = true
		c.MustRun("DELETE", "/c1/snapshots/snap0", nil)
		c.Snapshot("far", "snap3")
		c.Advance(time.Second) // snapshots are ordered by their times
		c.Snapshot("c1", "snap3")
		if err := c.Run("POST", "", refresh); !errors.Is(err, api.Conflict) {
			t.Errorf("a refresh over the copy's own snapshot: %v", err)
		}
		c.MustRun("POST", "/far/snapshots/snap3", api.InstanceSnapshotPost{Name: "own"})
		for range 2 {
			c.MustRun("POST", "", refresh)
			c.RequireSnapshots("far", "snap1 snap2 own snap3")
		}
		c.MustRun("DELETE", "/far", nil)
		c.RequireSnapshots("c1", "snap1 snap2 snap3")
	})
}

func TestRefusedRefreshKeepsTheCopysSnapshots(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c := newInstanceFixture(t, 1, fixture.Unprepared)
		c.Snapshot("c1", "old")
		refresh := copyOf("c2")
		c.MustRun("POST", "", refresh)
		c.MustRun("DELETE", "/c1/snapshots/old", nil)
		c.Snapshot("c1", "new")
		patch := api.ProjectPut{Config: api.ConfigMap{"restricted": "true", "restricted.devices.nic": "allow"}}
		fixture.Must(t, c.Owner.Do(c.Context(), "PATCH", "/1.0/projects/default", patch, nil))
		refresh.Source.Refresh = true
		if err := c.Run("POST", "", refresh); !errors.Is(err, api.ProjectRestricted) {
			t.Errorf("the refresh: %v", err)
		}
		c.RequireSnapshots("c2", "old")
	})
}

func TestSlowSnapshotsDelayNeitherARebootNorOtherSchedulesForLong(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		var slow atomic.Bool
		c := newInstanceFixture(t, 1, func(string) []func(*clustertest.Server) {
			return []func(*clustertest.Server){clustertest.OnFailpoint(func(point string) error {
				if point == snapshots.PointRecorded && slow.Swap(false) {
					time.Sleep(5 * time.Minute)
				}
				return nil
			})}
		})
		c.Set(api.ConfigMap{"snapshots.schedule": "@startup, * * * * *"})
		slow.Store(true)
		slowUntil := time.Now().Add(5 * time.Minute)
		c.Owner.Containers.Halt(fixture.InstanceRow(c.Owner, "c1").ID, true)
		c.EventuallyWithin(4*time.Minute, "a scheduled run stops waiting for the busy instance", func() error {
			return fixture.CheckEqual(len(c.Owner.View().OpenWarnings(state.WarnSchedule)), 1)
		})
		c.EventuallyWithin(time.Until(slowUntil)+time.Minute, "the container restarts", func() error { return fixture.CheckRunning(c.Owner, "c1") })
	})
}

func TestInterruptedCopyLeavesNoSnapshots(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		trap := fixture.NewTrap(instances.PointVolumeCreated)
		trap.Armed.Store(false)
		c := newInstanceFixture(t, 1, fixture.TrapOn("m1", trap))
		c.Snapshot("c1", "s")
		trap.Armed.Store(true)
		go func() { _ = c.Run("POST", "", copyOf("c2")) }()
		<-trap.Caught
		fixture.KillBlocked(c.Cluster, c.Owner, trap.Release)
		c.Owner.MustStart()
		c.RequireSnapshots("c1", "s")
		if len(c.Owner.Containers.Roots()) != 2 {
			t.Errorf("the host has the volumes %v", c.Owner.Containers.Roots())
		}
	})
}

//test:quick
func TestScheduleCatchesUpOnceAndWarnsOfFailures(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c := newInstanceFixture(t, 1, fixture.Unprepared)
		warnings := func() int { return len(c.Owner.View().OpenWarnings(state.WarnSchedule)) }
		c.Advance(time.Until(time.Now().Truncate(time.Minute).Add(70 * time.Second)))
		c.Set(api.ConfigMap{"snapshots.schedule": "* * * * *, @startup", "snapshots.expiry": "150S"})
		c.Owner.Kill()
		c.Advance(time.Hour)
		for range 2 {
			c.Owner.MustStart()
			c.Advance(15 * time.Second)
			c.RequireSnapshots("c1", "snap0")
			c.Owner.Kill()
		}
		c.Owner.MustStart()
		c.Advance(time.Minute)
		c.RequireSnapshots("c1", "snap0 snap1")

		c.Owner.Containers.FailOn(func(string, string) error { return errors.New("no space left on device") })
		c.Advance(time.Minute)
		if warnings() != 1 {
			t.Fatal("a failed run raises no warning")
		}
		c.Owner.Containers.FailOn(nil)
		c.Advance(time.Minute)
		if warnings() != 0 {
			t.Fatal("the warning outlasts a successful run")
		}
		c.RequireSnapshots("c1", "snap1 snap2") // the first has expired

		c.MustRun("PUT", "/c1/state", api.InstanceStatePut{Action: "stop"})
		c.Advance(3 * time.Minute)
		c.RequireSnapshots("c1", "snap2") // the newest one outlasts its expiry
		c.MustRun("PUT", "/c1/state", api.InstanceStatePut{Action: "start"})
		c.RequireSnapshots("c1", "snap2 snap3")
		c.MustRun("PUT", "/c1/state", api.InstanceStatePut{Action: "stop"})
		c.Advance(time.Minute)
		c.RequireSnapshots("c1", "snap3")
	})
}
