package api

import (
	"strings"
	"testing"

	"incusd/api"
)

// A restricted project can see and use only what its keys name, whoever asks. Other projects see everything.
func TestProjectSeesWhatItMayUse(t *testing.T) {
	b := newCluster(t, "node1")
	for _, name := range []string{"gold", "local"} {
		b.send("POST", "/1.0/storage-pools", `{"name":"`+name+`","driver":"dir"}`, 201)
	}
	for _, name := range []string{"br1", "br2"} {
		b.send("POST", "/1.0/networks", `{"name":"`+name+`"}`, 201)
	}
	b.send("POST", "/1.0/projects", `{"name":"shop","config":{"restricted":"true","restricted.storage-pools.access":"local","restricted.networks.access":"br1"}}`, 201)
	for path, want := range map[string]string{
		"/1.0/storage-pools?project=shop": "/1.0/storage-pools/local",
		"/1.0/storage-pools":              "/1.0/storage-pools/gold /1.0/storage-pools/local",
		"/1.0/networks?project=shop":      "/1.0/networks/br1",
		"/1.0/networks":                   "/1.0/networks/br1 /1.0/networks/br2 /1.0/networks/eth0",
		"/1.0/networks?all-projects=true": "/1.0/networks/br1 /1.0/networks/br2 /1.0/networks/eth0",
	} {
		if got := strings.Join(get[[]string](b, path), " "); got != want {
			t.Errorf("%s: %s, want %s", path, got, want)
		}
	}
	for _, path := range []string{"/1.0/storage-pools/gold", "/1.0/networks/br2", "/1.0/networks/br2/state", "/1.0/networks/br2/leases", "/1.0/networks/eth0", "/1.0/networks/eth0/state"} {
		wantRefusal(t, b.do(request{method: "GET", path: path + "?project=shop"}), 404, api.NotFound, "not found")
	}
	wantRefusal(t, b.do(request{method: "PATCH", path: "/1.0/networks/br2?project=shop", body: `{"config":{"user.a":"b"}}`}), 404, api.NotFound, "Network not found")
	b.send("GET", "/1.0/networks/br1/state?project=shop", "", 200)
}

// If a project makes its volumes in the default project, its own restrictions still hold for them.
func TestProjectThatBorrowsVolumesKeepsToItsPools(t *testing.T) {
	b := newCluster(t, "node1")
	b.send("POST", "/1.0/storage-pools", `{"name":"gold","driver":"dir"}`, 201)
	b.send("POST", "/1.0/projects", `{"name":"shop","config":{"features.storage.volumes":"false","restricted":"true","restricted.storage-pools.access":"local"}}`, 201)
	wantRefusal(t, b.do(request{method: "POST", path: "/1.0/storage-pools/gold/volumes/custom?project=shop", body: `{"name":"v"}`}),
		403, api.ProjectRestricted, `Storage pool "gold" is not accessible from this project`)
}

func TestStateOfAProject(t *testing.T) {
	b := newCluster(t, "node1")
	b.send("POST", "/1.0/storage-pools", `{"name":"local","driver":"dir"}`, 201)
	b.send("POST", "/1.0/projects", `{"name":"shop","config":{"limits.disk":"100MiB","limits.disk.pool.local":"1GiB","limits.instances":"5"}}`, 201)
	b.send("POST", "/1.0/storage-pools/local/volumes/custom?project=shop", `{"name":"v","config":{"size":"1MiB"}}`, 200)
	state := get[api.ProjectState](b, "/1.0/projects/shop/state").Resources
	for resource, want := range map[string]api.ProjectStateResource{
		"disk": {Limit: 100 << 20, Usage: 1 << 20}, "disk.local": {Limit: 1 << 30, Usage: 1 << 20},
		"instances": {Limit: 5}, "memory": {Limit: -1}, "networks": {Limit: -1},
	} {
		if state[resource] != want {
			t.Errorf("%s: %+v, want %+v", resource, state[resource], want)
		}
	}
	if len(state) != 9 {
		t.Errorf("%v", state)
	}
}

// Clients compare the values that they sent with the stored ones.
func TestProjectKeepsTheSpellingOfItsValues(t *testing.T) {
	b := newCluster(t, "node1")
	b.send("POST", "/1.0/projects", `{"name":"shop","config":{"features.images":"0","features.profiles":"Yes","restricted":"False"}}`, 201)
	p := get[api.Project](b, "/1.0/projects/shop")
	if p.Config["features.images"] != "0" || p.Config["features.profiles"] != "Yes" || p.Config["restricted"] != "False" {
		t.Errorf("%v", p.Config)
	}
	b.send("POST", "/1.0/profiles?project=shop", `{"name":"own"}`, 201)
	if got := get[[]string](b, "/1.0/profiles"); len(got) != 1 {
		t.Errorf("the profile is in another project: %v", got)
	}
	wantRefusal(t, b.do(request{method: "PATCH", path: "/1.0/projects/shop", body: `{"config":{"features.networks":"1"}}`}), 400, api.ConfigInvalid, "require OVN")
}

func TestProjectIsDeletedWithAllThatIsInIt(t *testing.T) {
	b := newCluster(t, "node1")
	b.send("POST", "/1.0/storage-pools", `{"name":"local","driver":"dir"}`, 201)
	b.send("POST", "/1.0/projects", `{"name":"shop"}`, 201)
	for _, name := range []string{"a", "b"} {
		b.send("POST", "/1.0/storage-pools/local/volumes/custom?project=shop", `{"name":"`+name+`"}`, 200)
	}
	b.send("PUT", "/1.0/profiles/default?project=shop", `{"devices":{"data":{"type":"disk","pool":"local","source":"a","path":"/a"}}}`, 200)
	b.send("POST", "/1.0/profiles?project=shop", `{"name":"p","devices":{"data":{"type":"disk","pool":"local","source":"b","path":"/b"}}}`, 201)
	b.upload("?project=shop", tinyImage(t), nil)
	wantRefusal(t, b.do(request{method: "DELETE", path: "/1.0/projects/shop"}), 400, api.InUse, "Only empty projects can be removed.")
	wantRefusal(t, b.do(request{method: "DELETE", path: "/1.0/projects/default?force=1"}), 403, api.BadRequest, "The 'default' project cannot be deleted")
	wantRefusal(t, b.do(request{method: "DELETE", path: "/1.0/projects/none?force=1"}), 404, api.NotFound, "Project not found")
	b.send("DELETE", "/1.0/projects/shop?force=1", "", 200)
	if used := get[api.StoragePool](b, "/1.0/storage-pools/local").UsedBy; len(used) != 0 {
		t.Errorf("left behind: %v", used)
	}
	if left := b.store.view().Images(); len(left) != 0 {
		t.Errorf("images are left behind: %v", left)
	}
}
