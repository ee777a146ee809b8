package clustertest_test

import (
	"errors"
	"strings"
	"testing"

	"incusd/api"
	"incusd/internal/clustertest"
)

func TestOneRequestCreatesANetworkOnAllMembersOrOnNone(t *testing.T) {
	t.Parallel()
	virtual(t, func(t *testing.T) {
		c := clustertest.New(t, 3)
		all := c.Servers()
		post := api.NetworksPost{Name: "br0", NetworkPut: api.NetworkPut{Config: api.ConfigMap{"user.a": "b"}}}
		fix := failing(all[2], "create", "network br0", errDisk)
		err := all[1].Client().CreateNetwork(c.Context(), post)
		if !errors.Is(err, api.EntityFailed) || !strings.Contains(err.Error(), all[2].Host) || !strings.Contains(api.AsError(err).Hint, "rolled back") {
			t.Fatalf("with a member that fails: %v", err)
		}
		if _, _, err := all[1].Client().Network(c.Context(), "br0"); !errors.Is(err, api.NotFound) {
			t.Errorf("after the rollback: %v", err)
		}
		for _, s := range all {
			if _, ok := s.Hardware.Has("network br0"); ok {
				t.Errorf("%s has the network after the rollback", s.Host)
			}
		}

		fix()
		if err := all[1].Client().CreateNetwork(c.Context(), post); err != nil {
			t.Fatal(err)
		}
		for _, s := range all {
			if _, ok := s.Hardware.Has("network br0"); !ok {
				t.Errorf("%s has no network after the repeated request", s.Host)
			}
		}
		requireMentions(t, all[0].Client().CreateNetwork(c.Context(), post), "incus network set br0 KEY=VALUE")
		c.RequireConverged()
	})
}

func TestHintsOfARefusedCreationNameTheMissingStep(t *testing.T) {
	t.Parallel()
	virtual(t, func(t *testing.T) {
		c := clustertest.New(t, 2)
		one, two := c.Servers()[0], c.Servers()[1]
		parent, mtu := api.ConfigMap{"parent": "eth0"}, api.ConfigMap{"mtu": "1400"}
		const first = `first run "incus network create up --type physical parent=VALUE --target MEMBER" for `
		for _, step := range []struct {
			target string
			config api.ConfigMap
			hint   string // "" for success
		}{
			{"", mtu, first + one.Host + ", " + two.Host + "; then repeat this command"},
			{"", parent, first + one.Host + ", " + two.Host + "; then repeat this command without parent"},
			{one.Host, mtu, "omit it here, and give it in the final command, which has no --target"},
			{one.Host, parent, ""},
			{"", mtu, first + two.Host + "; then repeat this command"},
			{two.Host, parent, ""},
			{"", parent, `the members have it already; change their values with "incus network set up parent=VALUE --target MEMBER"; ` +
				"then repeat this command without parent"},
			{"", mtu, ""},
		} {
			post := api.NetworksPost{Name: "up", Type: "physical", NetworkPut: api.NetworkPut{Config: step.config}}
			err := one.Client().WithTarget(step.target).CreateNetwork(c.Context(), post)
			if (err == nil) != (step.hint == "") || err != nil && api.AsError(err).Hint != step.hint {
				t.Fatalf("%+v: %#v", step, err)
			}
		}
	})
}

func TestInstanceCannotUseAPendingNetworkOrPool(t *testing.T) {
	t.Parallel()
	virtual(t, func(t *testing.T) {
		b := newEvacuationBed(t, nil)
		b.launch("old", "m1")
		must(t, b.m1.Do(b.Context(), "POST", "/1.0/networks?target=m1", api.NetworksPost{Name: "pend"}, nil))
		define(t, b.m1, "pend", b.m1)
		for _, c := range []struct {
			name   string
			device api.ConfigMap
		}{
			{"eth1", api.ConfigMap{"type": "nic", "network": "pend"}},
			{"eth1", api.ConfigMap{"type": "nic", "nictype": "bridged", "parent": "pend"}},
			{"root", api.ConfigMap{"type": "disk", "path": "/", "pool": "pend"}},
		} {
			post := emptyInstance("new")
			post.Devices[c.name] = c.device
			for _, target := range []string{"", "?target=m1", "?target=m2"} {
				requireMentions(t, b.m1.Run(b.Context(), "POST", "/1.0/instances"+target, post), `"pend" is not fully created`)
			}
			patch := map[string]any{"devices": map[string]api.ConfigMap{c.name: c.device}}
			requireMentions(t, b.m1.Do(b.Context(), "PATCH", "/1.0/instances/old", patch, nil), `"pend" is not fully created`)
		}
		b.want(b.m1, ": old*")
	})
}

func TestUsedByListsInstancesWhoseDevicesComeFromAProfile(t *testing.T) {
	t.Parallel()
	virtual(t, func(t *testing.T) {
		b := newEvacuationBed(t, nil)
		b.createVolume("data", "m1")
		shared := emptyInstance("")
		attaching("data")(&shared)
		shared.Devices["eth0"] = api.ConfigMap{"type": "nic", "network": "br0"}
		must(t, b.m1.Do(b.Context(), "POST", "/1.0/profiles", map[string]any{"name": "p", "devices": shared.Devices}, nil))
		b.launch("inherits", "m1", func(post *api.InstancesPost) { post.Profiles, post.Devices = []string{"p"}, nil })
		b.launch("overrides", "m1", func(post *api.InstancesPost) {
			post.Profiles, post.Devices = []string{"p"}, map[string]api.ConfigMap{"eth0": {"type": "none"}, "data": {"type": "none"}}
		})
		const users = "/1.0/instances/inherits /1.0/profiles/p"
		for path, want := range map[string]string{
			"/1.0/networks/br0":        users,
			customVolumes + "/data":    users,
			"/1.0/storage-pools/local": "/1.0/instances/inherits /1.0/instances/overrides /1.0/profiles/p " + customVolumes + "/data?target=m1",
		} {
			var object struct {
				UsedBy []string `json:"used_by"`
			}
			must(t, b.m1.Do(b.Context(), "GET", path, nil, &object))
			if got := strings.Join(object.UsedBy, " "); got != want {
				t.Errorf("%s is used by %s, want %s", path, got, want)
			}
		}
	})
}
