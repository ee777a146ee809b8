package clustertest_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"incusd/api"
	"incusd/internal/clustertest"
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
			virtual(t, func(t *testing.T) {
				b := newSnapshotBed(t, 1, unprepared)
				b.must("POST", "", copyOf("c2"))
				b.snapshot("c1", "snap0")
				b.snapshot("c1", "snap0-local")
				schedule := api.ConfigMap{"snapshots.schedule": "*/5 * * * *", "snapshots.schedule.stopped": "true"}
				must(t, b.s.Do(b.Context(), "PATCH", "/1.0/profiles/default", api.ProfilePut{Config: schedule}, nil))
				b.set(api.ConfigMap{"snapshots.schedule": "@never"})
				id := row(b.s, "c2").ID
				awaitSnapshot(b.s, id, "snap0")

				refresh := copyOf("c2")
				refresh.Source.Refresh, refresh.Source.RefreshExcludeOlder = true, excludeOlder
				for range 2 {
					b.must("POST", "", refresh)
					if got, want := snapshotOrigins(b.s, id), "snap0* snap0-local* snap0-local2"; got != want {
						t.Fatalf("the copy has %q, want %q", got, want)
					}
				}
				b.requireSnapshots("c2", "snap0 snap0-local snap0-local2")
			})
		})
	}
}

func TestSnapshotAtStartupDoesNotBlockARefreshFromAnotherCluster(t *testing.T) {
	virtual(t, func(t *testing.T) {
		b := newRemoteBed(t)
		b.set(api.ConfigMap{"snapshots.schedule": "@startup"})
		must(t, b.copy(api.ModePull, "c1", "c2", api.InstanceSource{}))
		for _, action := range []string{"start", "stop"} {
			must(t, b.entry.Run(b.Context(), "PUT", "/1.0/instances/c2/state", api.InstanceStatePut{Action: action, Force: true}))
		}
		time.Sleep(time.Second)
		b.write("later")
		b.snapshot("c1", "snap0")
		must(t, b.copy(api.ModePull, "c1", "c2", api.InstanceSource{Refresh: true}))
		b.want("c2", "later s0=then snap0-local=now snap0=later")
	})
}

func TestInheritedScheduleDoesNotBlockTheRefreshOfAVolume(t *testing.T) {
	virtual(t, func(t *testing.T) {
		c := withContainers(t, 1, unprepared)
		s, volumes := c.Servers()[0], "/1.0/storage-pools/local/volumes/custom"
		must(t, s.Do(c.Context(), "POST", volumes, api.StorageVolumesPost{Name: "v"}, nil))
		refresh := map[string]any{
			"name": "w", "config": api.ConfigMap{"snapshots.schedule": "*/5 * * * *"},
			"source": api.StorageVolumeSource{Type: "copy", Name: "v", Refresh: true},
		}
		must(t, s.Run(c.Context(), "POST", volumes, refresh))
		must(t, s.Run(c.Context(), "POST", volumes+"/v/snapshots", map[string]any{"name": "snap0"}))
		id := s.View().SnapshotSchedules()[0].Parent
		awaitSnapshot(s, id, "snap0")
		must(t, s.Run(c.Context(), "POST", volumes, refresh))
		if got, want := snapshotOrigins(s, id), "snap0* snap0-local"; got != want {
			t.Errorf("the copy has %q, want %q", got, want)
		}
	})
}

// Only Apply finds these conflicts.
func TestRefreshChecksItsSettingsLikeAnUpdate(t *testing.T) {
	virtual(t, func(t *testing.T) {
		c, _ := withOverlay(t, "10.0.0.1/24")
		b := snapshotBed{c, c.Servers()[0]}
		b.must("POST", "?target=m1", instanceOnOverlay("c1"))
		b.write("then")
		b.must("POST", "?target=m2", copyOf("c2"))
		b.write("now")
		b.snapshot("c1", "s0")
		before := row(b.s, "c2")
		for want, change := range map[string]func(*api.InstancePut){
			"does not support the security.port_isolation": func(put *api.InstancePut) { put.Devices["eth0"]["security.port_isolation"] = "true" },
			`"m9"`: func(put *api.InstancePut) {
				put.Config["replication.interval"], put.Config["replication.target"] = "1h", "m9"
			},
		} {
			refresh := copyOf("c2")
			refresh.Source.Refresh, refresh.InstancePut = true, instances.Show(b.s.View().View, row(b.s, "c1"), nil).InstancePut
			refresh.Config = state.WithoutVolatile(refresh.Config)
			change(&refresh.InstancePut)
			if err := b.run("POST", "", refresh); err == nil || !strings.Contains(err.Error(), want) {
				t.Errorf("got %v, want an error with %s", err, want)
			}
			b.requireSnapshots("c2", "")
			if now := row(c.Servers()[1], "c2"); now.Root() != before.Root() || now.Hash() != before.Hash() {
				t.Errorf("the copy was %+v, and is %+v", before, now)
			}
		}
	})
}
