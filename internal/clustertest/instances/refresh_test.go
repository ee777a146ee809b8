package instances_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"incusd/api"
	"incusd/internal/clustertest"
	"incusd/internal/clustertest/fixture"
	"incusd/internal/state"
	"incusd/internal/testenv/poll"
	"incusd/internal/workload/instances"
)

// awaitSnapshot advances the virtual clock until an instance or volume has a snapshot of that name.
func awaitSnapshot(s *clustertest.Server, parent, name string) {
	s.C.T.Helper()
	err := poll.Every(time.Minute, 2*time.Hour, poll.True(func() bool {
		_, ok := s.View().SnapshotNamed(parent, name)
		return ok
	}))
	if err != nil {
		s.C.T.Fatalf("the schedule has not taken %s", name)
	}
}

// snapshotOrigins lists a parent's snapshots by age. Those that are copies end with an asterisk.
func snapshotOrigins(s *clustertest.Server, parent string) string {
	var names []string
	for _, snap := range s.View().Snapshots(parent) {
		names = append(names, snap.Name+strings.Repeat("*", len(snap.Origins())))
	}
	return strings.Join(names, " ")
}

func TestInheritedScheduleDoesNotBlockARefresh(t *testing.T) {
	for _, excludeOlder := range []bool{false, true} {
		t.Run(fmt.Sprint("exclude older ", excludeOlder), func(t *testing.T) {
			fixture.Virtual(t, func(t *testing.T) {
				c := newInstanceFixture(t, 1, fixture.Unprepared)
				c.MustRun("POST", "", copyOf("c2"))
				c.Snapshot("c1", "snap0")
				c.Snapshot("c1", "snap0-local")
				schedule := api.ConfigMap{"snapshots.schedule": "*/5 * * * *", "snapshots.schedule.stopped": "true"}
				fixture.Must(t, c.Owner.Do(c.Context(), "PATCH", "/1.0/profiles/default", api.ProfilePut{Config: schedule}, nil))
				c.Set(api.ConfigMap{"snapshots.schedule": "@never"})
				id := fixture.InstanceRow(c.Owner, "c2").ID
				awaitSnapshot(c.Owner, id, "snap0")

				refresh := copyOf("c2")
				refresh.Source.Refresh, refresh.Source.RefreshExcludeOlder = true, excludeOlder
				for range 2 {
					c.MustRun("POST", "", refresh)
					if got, want := snapshotOrigins(c.Owner, id), "snap0* snap0-local* snap0-local2"; got != want {
						t.Fatalf("the copy has %q, want %q", got, want)
					}
				}
				c.RequireSnapshots("c2", "snap0 snap0-local snap0-local2")
			})
		})
	}
}

func TestSnapshotAtStartupDoesNotBlockARefreshFromAnotherCluster(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c := newClusterPair(t)
		c.Set(api.ConfigMap{"snapshots.schedule": "@startup"})
		fixture.Must(t, c.copy(api.ModePull, "c1", "c2", api.InstanceSource{}))
		for _, action := range []string{"start", "stop"} {
			fixture.Must(t, c.entry.Run(c.Context(), "PUT", "/1.0/instances/c2/state", api.InstanceStatePut{Action: action, Force: true}))
		}
		c.Advance(time.Second) // snapshots are ordered by their times
		c.Write("later")
		c.Snapshot("c1", "snap0")
		fixture.Must(t, c.copy(api.ModePull, "c1", "c2", api.InstanceSource{Refresh: true}))
		c.want("c2", "later s0=then snap0-local=now snap0=later")
	})
}

func TestInheritedScheduleDoesNotBlockTheRefreshOfAVolume(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c := fixture.NewClusterWithPool(t, 1, fixture.Unprepared)
		s, volumes := c.Servers()[0], "/1.0/storage-pools/local/volumes/custom"
		fixture.Must(t, s.Do(c.Context(), "POST", volumes, api.StorageVolumesPost{Name: "v"}, nil))
		refresh := map[string]any{
			"name": "w", "config": api.ConfigMap{"snapshots.schedule": "*/5 * * * *"},
			"source": api.StorageVolumeSource{Type: "copy", Name: "v", Refresh: true},
		}
		fixture.Must(t, s.Run(c.Context(), "POST", volumes, refresh))
		fixture.Must(t, s.Run(c.Context(), "POST", volumes+"/v/snapshots", map[string]any{"name": "snap0"}))
		id := s.View().SnapshotSchedules()[0].Parent
		awaitSnapshot(s, id, "snap0")
		fixture.Must(t, s.Run(c.Context(), "POST", volumes, refresh))
		if got, want := snapshotOrigins(s, id), "snap0* snap0-local"; got != want {
			t.Errorf("the copy has %q, want %q", got, want)
		}
	})
}

// Only Apply finds these conflicts.
func TestRefreshChecksItsSettingsLikeAnUpdate(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c, _ := fixture.NewClusterWithOverlay(t, "10.0.0.1/24")
		f := fixture.Instance{Cluster: c, Owner: c.Servers()[0]}
		f.MustRun("POST", "?target=m1", fixture.InstanceOnOverlay("c1"))
		f.Write("then")
		f.MustRun("POST", "?target=m2", copyOf("c2"))
		f.Write("now")
		f.Snapshot("c1", "s0")
		before := fixture.InstanceRow(f.Owner, "c2")
		for want, change := range map[string]func(*api.InstancePut){
			"does not support the security.port_isolation": func(put *api.InstancePut) {
				put.Devices["eth0"]["security.port_isolation"] = "true"
			},
			`"m9"`: func(put *api.InstancePut) {
				put.Config["replication.interval"], put.Config["replication.target"] = "1h", "m9"
			},
		} {
			refresh := copyOf("c2")
			refresh.Source.Refresh = true
			refresh.InstancePut = instances.Show(f.Owner.View().View, fixture.InstanceRow(f.Owner,
				"c1"), nil).InstancePut
			refresh.Config = state.WithoutVolatile(refresh.Config)
			change(&refresh.InstancePut)
			if err := f.Run("POST", "", refresh); err == nil || !strings.Contains(err.Error(), want) {
				t.Errorf("got %v, want an error with %s", err, want)
			}
			f.RequireSnapshots("c2", "")
			if now := fixture.InstanceRow(c.Servers()[1], "c2"); now.Root() != before.Root() || now.Hash() != before.Hash() {
				t.Errorf("the copy was %+v, and is %+v", before, now)
			}
		}
	})
}
