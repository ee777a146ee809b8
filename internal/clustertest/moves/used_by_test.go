package moves_test

import (
	"strings"
	"testing"

	"incusd/api"
	"incusd/internal/clustertest/fixture"
)

func TestInstanceCannotUseAPendingNetworkOrPool(t *testing.T) {
	t.Parallel()
	fixture.Virtual(t, func(t *testing.T) {
		f := newEvacuationCluster(t, nil)
		f.launch("old", "m1")
		fixture.Must(t, f.m1.Do(f.Context(), "POST", "/1.0/networks?target=m1", api.NetworksPost{Name: "pend"}, nil))
		fixture.DefinePool(t, f.m1, "pend", f.m1)
		for _, c := range []struct {
			name   string
			device api.ConfigMap
		}{
			{"eth1", api.ConfigMap{"type": "nic", "network": "pend"}},
			{"eth1", api.ConfigMap{"type": "nic", "nictype": "bridged", "parent": "pend"}},
			{"root", api.ConfigMap{"type": "disk", "path": "/", "pool": "pend"}},
		} {
			post := fixture.EmptyInstance("new")
			post.Devices[c.name] = c.device
			for _, target := range []string{"", "?target=m1", "?target=m2"} {
				fixture.RequireMentions(t, f.m1.Run(f.Context(), "POST", "/1.0/instances"+target, post), `"pend" is not fully created`)
			}
			patch := map[string]any{"devices": map[string]api.ConfigMap{c.name: c.device}}
			fixture.RequireMentions(t, f.m1.Do(f.Context(), "PATCH", "/1.0/instances/old", patch, nil), `"pend" is not fully created`)
		}
		f.want(f.m1, ": old*")
	})
}

func TestUsedByListsInstancesWhoseDevicesComeFromAProfile(t *testing.T) {
	t.Parallel()
	fixture.Virtual(t, func(t *testing.T) {
		c := newEvacuationCluster(t, nil)
		c.createVolume("data", "m1")
		shared := fixture.EmptyInstance("")
		attaching("data")(&shared)
		shared.Devices["eth0"] = api.ConfigMap{"type": "nic", "network": "br0"}
		fixture.Must(t, c.m1.Do(c.Context(), "POST", "/1.0/profiles", map[string]any{"name": "p", "devices": shared.Devices}, nil))
		c.launch("inherits", "m1", func(post *api.InstancesPost) { post.Profiles, post.Devices = []string{"p"}, nil })
		c.launch("overrides", "m1", func(post *api.InstancesPost) {
			post.Profiles, post.Devices = []string{"p"}, map[string]api.ConfigMap{"eth0": {"type": "none"}, "data": {"type": "none"}}
		})
		const users = "/1.0/instances/inherits /1.0/profiles/p"
		for path, want := range map[string]string{
			"/1.0/networks/br0":             users,
			fixture.CustomVolumes + "/data": users,
			"/1.0/storage-pools/local":      "/1.0/instances/inherits /1.0/instances/overrides /1.0/profiles/p " + fixture.CustomVolumes + "/data?target=m1",
		} {
			var object struct {
				UsedBy []string `json:"used_by"`
			}
			fixture.Must(t, c.m1.Do(c.Context(), "GET", path, nil, &object))
			if got := strings.Join(object.UsedBy, " "); got != want {
				t.Errorf("%s is used by %s, want %s", path, got, want)
			}
		}
	})
}
