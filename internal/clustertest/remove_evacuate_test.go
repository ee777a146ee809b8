package clustertest_test

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	"incusd/api"
	"incusd/client"
	"incusd/internal/clustertest"
	"incusd/internal/state"
	"incusd/internal/workload/moves"
)

// empty does the first half of "incus cluster remove --evacuate".
func empty(via *clustertest.Server, member string) error {
	ctx, cancel := context.WithTimeout(context.Background(), 10*time.Minute)
	defer cancel()
	return via.Run(ctx, "POST", "/internal/cluster/members/"+member+"/empty", nil)
}

func requireMentions(t *testing.T, err error, texts ...string) {
	t.Helper()
	for _, text := range texts {
		if err == nil || !strings.Contains(err.Error()+api.AsError(err).Hint, text) {
			t.Fatalf("%q is missing from: %v", text, err)
		}
	}
}

func (b *evacuationBed) createVolume(name string, on ...string) {
	b.t.Helper()
	for _, member := range on {
		must(b.t, b.m1.Do(b.Context(), "POST", customVolumes+"?target="+member, api.StorageVolumesPost{Name: name}, nil))
	}
}

func attaching(volume string) func(*api.InstancesPost) {
	return func(post *api.InstancesPost) {
		post.Devices["data"] = api.ConfigMap{"type": "disk", "pool": "local", "source": volume, "path": "/srv"}
	}
}

func (b *evacuationBed) patch(instance string, patch map[string]any) {
	b.t.Helper()
	must(b.t, b.m1.Do(b.Context(), "PATCH", "/1.0/instances/"+instance, patch, nil))
}

func TestMemberIsEmptiedOnlyIfEverythingCanMove(t *testing.T) {
	virtual(t, func(t *testing.T) {
		b := newEvacuationBed(t, nil)
		must(t, set(b.m1, "cluster.images_minimal_replica", "1"))
		image := importImage(t, b.m2)
		b.createVolume("shared", "m2")
		b.createVolume("loose", "m2", "m1")
		b.createVolume("everywhere", "m1", "m2", "m3")
		b.launch("idle", "m2", func(post *api.InstancesPost) { post.Start = false })
		b.launch("pinned", "m2", withKey("cluster.evacuate", "stop"))
		b.launch("one", "m2", attaching("shared"))
		b.launch("two", "m2", attaching("shared"))
		b.launch("db", "m1", withKey(state.ReplicationInterval, "24h"), withKey(state.ReplicationTarget, "m2"))
		must(t, b.m1.Run(b.Context(), "POST", "/1.0/instances/db/replica", api.ReplicaPost{Action: api.ReplicaSync}))

		requireMentions(t, remove(b.Context(), b.m1, "m2", false), "incus cluster remove m2 --evacuate")
		requireMentions(t, empty(b.m3, "m2"),
			"incus config set pinned cluster.evacuate=migrate", "incus storage volume detach local shared INSTANCE",
			`volume "local/everywhere"`, "incus storage volume rename local everywhere NEW-NAME --target m2",
			`replica of "db"`, "incus config set db replication.target=m3")
		b.want(b.m2, ": idle one* pinned* two*")

		b.patch("pinned", map[string]any{"config": api.ConfigMap{"cluster.evacuate": "migrate"}})
		b.patch("two", map[string]any{"devices": map[string]api.ConfigMap{"data": {"type": "none"}}})
		b.patch("db", map[string]any{"config": api.ConfigMap{state.ReplicationTarget: "m3"}})
		must(t, b.m2.Do(b.Context(), "POST", customVolumes+"/everywhere?target=m2", api.StorageVolumePost{Name: "renamed"}, nil))
		must(t, empty(b.m3, "m2"))
		b.want(b.m2, "evacuated:")
		must(t, empty(b.m1, "m2"))
		must(t, remove(b.Context(), b.m3, "m2", false))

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

func TestEvacuationAndRemovalSayWhatHappensToFailover(t *testing.T) {
	virtual(t, func(t *testing.T) {
		b := newFailoverBed(t, 1)
		maintain := func(action string) {
			must(t, b.owner.Run(b.Context(), "POST", "/1.0/cluster/members/m3/state", api.ClusterMemberStatePost{Action: action}))
		}
		maintain("evacuate")
		b.awaitState(b.owner, api.FailoverUnprotected, "incus cluster restore m3")
		maintain("restore")

		var warnings []string
		c := b.owner.ClientWith(client.Options{OnWarning: func(text string) { warnings = append(warnings, text) }})
		must(t, c.RemoveMember(b.Context(), b.third.Host, false, false))
		if len(warnings) != 1 || !strings.Contains(warnings[0], `it ends for 1 of the instances, such as "db0"`) {
			t.Errorf("warnings: %q", warnings)
		}
		requireMentions(t, empty(b.owner, b.holder.Host),
			"incus config set db0 replication.failover=manual, then incus config unset db0 replication.interval")
	})
}

func TestProxyOnAnAddressOfTheMemberPreventsEmptyingIt(t *testing.T) {
	virtual(t, func(t *testing.T) {
		b := newEvacuationBed(t, api.ConfigMap{"ipv4.address": "10.9.0.1/24"})
		listen := func(address string) map[string]api.ConfigMap {
			return map[string]api.ConfigMap{"web": {"type": "proxy", "listen": "tcp:" + address + ":8080", "connect": "tcp:127.0.0.1:80"}}
		}
		b.launch("px", "m2", withKey("cluster.evacuate", "migrate"))
		b.patch("px", map[string]any{"devices": listen("192.0.2.103")})
		requireMentions(t, empty(b.m1, "m2"), "incus config device set px web listen=tcp:0.0.0.0:8080")
		b.want(b.m2, ": px*")
		b.patch("px", map[string]any{"devices": listen("10.9.0.1")})
		must(t, empty(b.m1, "m2"))
	})
}

func TestEmptyingAMemberContinuesAfterAFailureAndACrash(t *testing.T) {
	virtual(t, func(t *testing.T) {
		b := newEvacuationBed(t, nil)
		b.createVolume("loose", "m2")
		b.launch("web", "m2")
		catch := func() (*firstToReach, chan error) {
			held := &firstToReach{moves.PointRecorded, make(chan string, 1), make(chan error, 1)}
			b.hold.Store(held)
			done := make(chan error, 1)
			go func() { done <- empty(b.m1, "m2") }()
			<-held.caught
			return held, done
		}

		held, done := catch()
		killed := make(chan struct{})
		go func() { b.m2.Kill(); close(killed) }()
		b.Eventually("the member is down", func() error { return map[bool]error{true: errors.New("it runs")}[b.m2.Runs()] })
		held.release <- errCrash
		<-killed
		if err := <-done; err == nil {
			t.Fatal("the request has survived its member")
		}
		if err := empty(b.m1, "m2"); !errors.Is(err, api.MemberOffline) {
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
		held.release <- errDisk
		requireMentions(t, <-done, `Failed to move volume "local/loose"`)
		must(t, empty(b.m2, "m2"))
		b.requireClean()
		must(t, remove(b.Context(), b.m2, "m2", false))
	})
}
