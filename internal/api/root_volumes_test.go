package api

import (
	"testing"

	"incusd/api"
	"incusd/internal/state"
)

func TestRestrictedClientSeesOnlyItsOwnRootVolumes(t *testing.T) {
	b := withTwoHomes(t)
	b.send("POST", "/1.0/projects", `{"name":"shop","config":{"features.storage.volumes":"false"}}`, 201)
	for _, project := range []string{defaultName, "shop", "web"} {
		b.mustPropose(state.KindInstanceCreate, state.InstanceCreate{Instance: state.Instance{
			ID: project, Project: project, Name: "of-" + project, MemberID: b.store.id, Architecture: "x86_64", Profiles: []string{},
			Devices: map[string]map[string]string{"root": {"type": "disk", "path": "/", "pool": "local"}},
		}})
	}
	shop := b.trustClient(true, "shop") // shares the custom volumes of the project default, but not its root disks
	for _, query := range []string{"?project=shop&recursion=1", "?all-projects=true&recursion=1", "/container?all-projects=true&recursion=2"} {
		list := metadata[[]api.StorageVolume](t, b.do(request{method: "GET", path: volumesPath + query, cert: shop}), 200)
		if len(list) != 1 || list[0].Name != "of-shop" || list[0].UsedBy[0] != "/1.0/instances/of-shop?project=shop" {
			t.Errorf("%s: %+v", query, list)
		}
	}
	for path, status := range map[string]int{
		"of-shop?project=shop": 200, "of-default?project=shop": 404, "of-default/state?project=shop": 404, "of-default": 403, "of-web?project=web": 403,
	} {
		if w := b.do(request{method: "GET", path: volumesPath + "/container/" + path, cert: shop}); w.Code != status {
			t.Errorf("%s: %d %s", path, w.Code, w.Body)
		}
	}
}
