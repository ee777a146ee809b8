package moves_test

import (
	"errors"
	"testing"

	"incusd/api"
	"incusd/internal/clustertest"
	"incusd/internal/clustertest/fixture"
	"incusd/internal/state"
	"incusd/internal/workload/moves"
)

func (b *evacuationCluster) createVolume(name string, on ...string) {
	b.t.Helper()
	for _, member := range on {
		fixture.Must(b.t, b.m1.Do(b.Context(), "POST", fixture.CustomVolumes+"?target="+member, api.StorageVolumesPost{Name: name}, nil))
	}
}

func attaching(volume string) func(*api.InstancesPost) {
	return func(post *api.InstancesPost) {
		post.Devices["data"] = api.ConfigMap{"type": "disk", "pool": "local", "source": volume, "path": "/srv"}
	}
}

func (b *evacuationCluster) patch(instance string, patch map[string]any) {
	b.t.Helper()
	fixture.Must(b.t, b.m1.Do(b.Context(), "PATCH", "/1.0/instances/"+instance, patch, nil))
}

func TestMemberIsEmptiedOnlyIfEverythingCanMove(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		b := newEvacuationCluster(t, nil)
		fixture.Must(t, fixture.SetConfig(b.m1, "cluster.images_minimal_replica", "1"))
		image := clustertest.ImportImage(t, b.m2)
		b.createVolume("shared", "m2")
		b.createVolume("loose", "m2", "m1")
		b.createVolume("everywhere", "m1", "m2", "m3")
		b.launch("idle", "m2", func(post *api.InstancesPost) { post.Start = false })
		b.launch("pinned", "m2", withKey("cluster.evacuate", "stop"))
		b.launch("one", "m2", attaching("shared"))
		b.launch("two", "m2", attaching("shared"))
		b.launch("db", "m1", withKey(state.ReplicationInterval, "24h"), withKey(state.ReplicationTarget, "m2"))
		fixture.Must(t, b.m1.Run(b.Context(), "POST", "/1.0/instances/db/replica", api.ReplicaPost{Action: api.ReplicaSync}))

		fixture.RequireMentions(t, fixture.RemoveMember(b.Context(), b.m1, "m2", false), "incus cluster remove m2 --evacuate")
		fixture.RequireMentions(t, fixture.EvacuateAndRemove(b.m3, "m2"),
			"incus config set pinned cluster.evacuate=migrate", "incus storage volume detach local shared INSTANCE",
			`volume "local/everywhere"`, "incus storage volume rename local everywhere NEW-NAME --target m2",
			`replica of "db"`, "incus config set db replication.target=m3")
		b.want(b.m2, ": idle one* pinned* two*")

		b.patch("pinned", map[string]any{"config": api.ConfigMap{"cluster.evacuate": "migrate"}})
		b.patch("two", map[string]any{"devices": map[string]api.ConfigMap{"data": {"type": "none"}}})
		b.patch("db", map[string]any{"config": api.ConfigMap{state.ReplicationTarget: "m3"}})
		fixture.Must(t, b.m2.Do(b.Context(), "POST", fixture.CustomVolumes+"/everywhere?target=m2", api.StorageVolumePost{Name: "renamed"}, nil))
		fixture.Must(t, fixture.EvacuateAndRemove(b.m3, "m2"))
		b.want(b.m2, "evacuated:")
		fixture.Must(t, fixture.EvacuateAndRemove(b.m1, "m2"))
		fixture.Must(t, fixture.RemoveMember(b.Context(), b.m3, "m2", false))

		view := b.m3.View()
		if running := len(b.m1.Containers.Running()) + len(b.m3.Containers.Running()); running != 4 || len(view.Instances("")) != 5 {
			t.Errorf("%d of %d instances run", running, len(view.Instances("")))
		}
		for _, i := range view.Instances("") {
			if origin := i.Config[state.EvacuationOriginKey]; origin != "" {
				t.Errorf("%s still belongs on %s", i.Name, origin)
			}
			if r, ok := view.Replication(i.ID); ok && (view.MemberName(r.Holder) != "m3" || r.Last == nil) {
				t.Errorf("the replica of %s: %+v", i.Name, r)
			}
		}
		if volumes := view.Entities(state.EntityVolume); len(volumes) != 6 || len(view.ImageHolders(image)) == 0 {
			t.Errorf("%d volumes and %d copies of the image are left", len(volumes), len(view.ImageHolders(image)))
		}
	})
}

func TestProxyOnAnAddressOfTheMemberPreventsEmptyingIt(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		b := newEvacuationCluster(t, api.ConfigMap{"ipv4.address": "10.9.0.1/24"})
		listen := func(address string) map[string]api.ConfigMap {
			return map[string]api.ConfigMap{"web": {"type": "proxy", "listen": "tcp:" + address + ":8080", "connect": "tcp:127.0.0.1:80"}}
		}
		b.launch("px", "m2", withKey("cluster.evacuate", "migrate"))
		b.patch("px", map[string]any{"devices": listen("192.0.2.103")})
		fixture.RequireMentions(t, fixture.EvacuateAndRemove(b.m1, "m2"), "incus config device set px web listen=tcp:0.0.0.0:8080")
		b.want(b.m2, ": px*")
		b.patch("px", map[string]any{"devices": listen("10.9.0.1")})
		fixture.Must(t, fixture.EvacuateAndRemove(b.m1, "m2"))
	})
}

func TestEmptyingAMemberContinuesAfterAFailureAndACrash(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		b := newEvacuationCluster(t, nil)
		b.createVolume("loose", "m2")
		b.launch("web", "m2")
		catch := func() (*firstToReach, chan error) {
			held := &firstToReach{moves.PointRecorded, make(chan string, 1), make(chan error, 1)}
			b.hold.Store(held)
			done := make(chan error, 1)
			go func() { done <- fixture.EvacuateAndRemove(b.m1, "m2") }()
			<-held.caught
			return held, done
		}

		held, done := catch()
		killed := make(chan struct{})
		go func() { b.m2.Kill(); close(killed) }()
		b.Eventually("the member is down", func() error { return map[bool]error{true: errors.New("it runs")}[b.m2.Runs()] })
		held.release <- fixture.ErrCrash
		<-killed
		if err := <-done; err == nil {
			t.Fatal("the request has survived its member")
		}
		if err := fixture.EvacuateAndRemove(b.m1, "m2"); !errors.Is(err, api.MemberOffline) {
			t.Fatalf("while the member is down: %v", err)
		}
		b.m2.MustStart()
		b.Eventually("the member has resumed its evacuation", func() error {
			if m, _ := b.current().MemberByName("m2"); m.Maintenance != state.MaintenanceEvacuated {
				return errors.New(m.Maintenance)
			}
			return nil
		})

		held, done = catch()
		held.release <- fixture.ErrDiskFull
		fixture.RequireMentions(t, <-done, `Failed to move volume "local/loose"`)
		fixture.Must(t, fixture.EvacuateAndRemove(b.m2, "m2"))
		b.requireClean()
		fixture.Must(t, fixture.RemoveMember(b.Context(), b.m2, "m2", false))
	})
}
