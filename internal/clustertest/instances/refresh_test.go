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
	"incusd/internal/workload/instances"
)

// awaitSnapshot advances the virtual clock until an instance or volume has a snapshot of that name.
func awaitSnapshot(s *clustertest.Server, parent, name string) {
	s.C.T.Helper()
	for range 120 {
		if _, ok := s.View().SnapshotNamed(parent, name); ok {
			return
		}
		time.Sleep(time.Minute)
	}
	s.C.T.Fatalf("the schedule has not taken %s", name)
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
				b := newInstanceFixture(t, 1, fixture.Unprepared)
				b.MustRun("POST", "", copyOf("c2"))
				b.Snapshot("c1", "snap0")
				b.Snapshot("c1", "snap0-local")
				schedule := api.ConfigMap{"snapshots.schedule": "*/5 * * * *", "snapshots.schedule.stopped": "true"}
				fixture.Must(t, b.Owner.Do(b.Context(), "PATCH", "/1.0/profiles/default", api.ProfilePut{Config: schedule}, nil))
				b.Set(api.ConfigMap{"snapshots.schedule": "@never"})
				id := fixture.InstanceRow(b.Owner, "c2").ID
				awaitSnapshot(b.Owner, id, "snap0")

				refresh := copyOf("c2")
				refresh.Source.Refresh, refresh.Source.RefreshExcludeOlder = true, excludeOlder
				for range 2 {
					b.MustRun("POST", "", refresh)
					if got, want := snapshotOrigins(b.Owner, id), "snap0* snap0-local* snap0-local2"; got != want {
						t.Fatalf("the copy has %q, want %q", got, want)
					}
				}
				b.RequireSnapshots("c2", "snap0 snap0-local snap0-local2")
			})
		})
	}
}

func TestSnapshotAtStartupDoesNotBlockARefreshFromAnotherCluster(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		b := newClusterPair(t)
		b.Set(api.ConfigMap{"snapshots.schedule": "@startup"})
		fixture.Must(t, b.copy(api.ModePull, "c1", "c2", api.InstanceSource{}))
		for _, action := range []string{"start", "stop"} {
			fixture.Must(t, b.entry.Run(b.Context(), "PUT", "/1.0/instances/c2/state", api.InstanceStatePut{Action: action, Force: true}))
		}
		time.Sleep(time.Second)
		b.Write("later")
		b.Snapshot("c1", "snap0")
		fixture.Must(t, b.copy(api.ModePull, "c1", "c2", api.InstanceSource{Refresh: true}))
		b.want("c2", "later s0=then snap0-local=now snap0=later")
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
		b := fixture.Instance{Cluster: c, Owner: c.Servers()[0]}
		b.MustRun("POST", "?target=m1", fixture.InstanceOnOverlay("c1"))
		b.Write("then")
		b.MustRun("POST", "?target=m2", copyOf("c2"))
		b.Write("now")
		b.Snapshot("c1", "s0")
		before := fixture.InstanceRow(b.Owner, "c2")
		for want, change := range map[string]func(*api.InstancePut){
			"does not support the security.port_isolation": func(put *api.InstancePut) { put.Devices["eth0"]["security.port_isolation"] = "true" },
			`"m9"`: func(put *api.InstancePut) {
				put.Config["replication.interval"], put.Config["replication.target"] = "1h", "m9"
			},
		} {
			refresh := copyOf("c2")
			refresh.Source.Refresh, refresh.InstancePut = true, instances.Show(b.Owner.View().View, fixture.InstanceRow(b.Owner, "c1"), nil).InstancePut
			refresh.Config = state.WithoutVolatile(refresh.Config)
			change(&refresh.InstancePut)
			if err := b.Run("POST", "", refresh); err == nil || !strings.Contains(err.Error(), want) {
				t.Errorf("got %v, want an error with %s", err, want)
			}
			b.RequireSnapshots("c2", "")
			if now := fixture.InstanceRow(c.Servers()[1], "c2"); now.Root() != before.Root() || now.Hash() != before.Hash() {
				t.Errorf("the copy was %+v, and is %+v", before, now)
			}
		}
	})
}
