package api

import (
	"net/http"
	"slices"
	"strings"
	"testing"

	"incusd/api"
)

const volumesPath = "/1.0/storage-pools/local/volumes"

// withTwoHomes returns a cluster of node1 and node2, which make pools and volumes, with the pool "local" and the
// project web.
func withTwoHomes(t *testing.T) *fixture {
	b := newCluster(t, "node1", "node2")
	b.secondServer("node2").server.cfg.Entities.(lazyEntities).start()
	for _, name := range []string{"node1", "node2"} {
		b.send("POST", "/1.0/storage-pools?target="+name, `{"name":"local","driver":"dir"}`, 201)
	}
	b.send("POST", "/1.0/storage-pools", `{"name":"local","driver":"dir"}`, 201)
	b.send("POST", "/1.0/projects", `{"name":"web"}`, 201)
	return b
}

func TestEachMemberHasVolumesOfItsOwn(t *testing.T) {
	b := withTwoHomes(t)
	const one = volumesPath + "/custom/images"
	b.send("POST", volumesPath, `{"name":"images","type":"custom","description":"first"}`, 200)
	w := b.do(request{method: "POST", path: volumesPath + "?target=node2", body: `{"name":"images","type":"custom"}`})
	if got := w.Header().Get("Location"); w.Code != http.StatusOK || got != one+"?target=node2" {
		t.Fatalf("%d %q %s", w.Code, got, w.Body)
	}
	for query, want := range map[string][]string{
		"":              {one + "?target=node1", one + "?target=node2"},
		"?target=node2": {one + "?target=node2"},
	} {
		for _, list := range []string{volumesPath, volumesPath + "/custom"} {
			got := get[[]string](b, list+query)
			slices.Sort(got)
			if !slices.Equal(got, want) {
				t.Errorf("%s%s: %v", list, query, got)
			}
		}
	}

	// If several members have the volume, each call must name the member. It then uses that member's volume and no
	// other.
	for _, call := range []struct{ method, body string }{
		{"GET", ""}, {"PUT", `{"description":"x"}`}, {"PATCH", `{"description":"x"}`}, {"POST", `{"name":"x"}`}, {"DELETE", ""},
	} {
		w := b.do(request{method: call.method, path: one, body: call.body})
		wantRefusal(t, w, 500, api.VolumeAmbiguous, `More than one cluster member has a volume named "images". Please target a specific member: node1, node2`)
		wantRefusal(t, b.do(request{method: call.method, path: one + "?target=node9", body: call.body}), 404, api.MemberNotFound, "Cluster member not found")
	}
	b.send("PATCH", one+"?target=node2", `{"description":"second"}`, 200)
	b.send("PUT", one+"?target=node2", `{"description":"second","config":{"user.a":"b"}}`, 200)
	if v := get[api.StorageVolume](b, one+"?target=node1"); v.Description != "first" || v.Location != "node1" || v.Config["user.a"] != "" {
		t.Errorf("%+v", v)
	}
	if v := get[api.StorageVolume](b, one+"?target=node2"); v.Description != "second" || v.Location != "node2" || v.Config["user.a"] != "b" {
		t.Errorf("%+v", v)
	}
	b.send("POST", one+"?target=node2", `{"name":"logs"}`, 201)
	for _, call := range []struct{ method, body string }{
		{"GET", ""}, {"PUT", `{"description":"x"}`}, {"PATCH", `{"description":"x"}`}, {"POST", `{"name":"x"}`}, {"DELETE", ""},
	} {
		w := b.do(request{method: call.method, path: one + "?target=node2", body: call.body})
		wantRefusal(t, w, 404, api.NotFound, "Storage pool volume not found")
		if !strings.Contains(w.Body.String(), "it is on: node1") {
			t.Errorf("%s: no word of where it is: %s", call.method, w.Body)
		}
	}

	// If only one member has the volume, the call need not name it.
	b.send("DELETE", volumesPath+"/custom/logs", "", 200)
	b.send("DELETE", one, "", 200)
	if left := get[[]string](b, volumesPath); len(left) != 0 {
		t.Errorf("left: %v", left)
	}
}

func TestListsOfVolumesRefuseAnUnknownMember(t *testing.T) {
	b := withTwoHomes(t)
	for _, path := range []string{volumesPath, volumesPath + "/custom"} {
		wantRefusal(t, b.do(request{method: "GET", path: path + "?target=node9"}), 404, api.MemberNotFound, "Cluster member not found")
	}
	wantRefusal(t, b.do(request{method: "POST", path: volumesPath + "?target=node9", body: `{"name":"v","type":"custom"}`}), 404, api.MemberNotFound, "Cluster member not found")
}

func TestRestrictedClientNamesTheMemberOfItsVolumes(t *testing.T) {
	b := withTwoHomes(t)
	web := b.trustClient(true, "web")
	const one = volumesPath + "/custom/v"
	b.send("POST", volumesPath+"?target=node1", `{"name":"v","type":"custom"}`, 200) // that of the project default
	for _, call := range []struct {
		method, path, body string
		status             int
	}{
		{"POST", volumesPath, `{"name":"v","type":"custom"}`, 200},
		{"PATCH", one, `{"description":"d"}`, 200},
		{"POST", one, `{"name":"w"}`, 201},
		{"DELETE", volumesPath + "/custom/w", "", 200},
	} {
		w := b.do(request{method: call.method, path: call.path + "?target=node1", body: call.body, cert: web})
		wantRefusal(t, w, 403, api.NotAuthorized, notDefault)
		if w := b.do(request{method: call.method, path: call.path + "?project=web&target=node1", body: call.body, cert: web}); w.Code != call.status {
			t.Errorf("%s %s: %d %s", call.method, call.path, w.Code, w.Body)
		}
	}
	if v := get[api.StorageVolume](b, one); v.Project != "default" || v.Description != "" {
		t.Errorf("%+v", v)
	}
}

func TestImpossibleVolumeMovesAreRefused(t *testing.T) {
	b := withTwoHomes(t)
	b.send("POST", "/1.0/projects", `{"name":"shop"}`, 201)
	b.send("POST", volumesPath+"?project=web", `{"name":"v","type":"custom"}`, 200)
	const one = volumesPath + "/custom/v?project=web"
	wantRefusal(t, b.do(request{method: "POST", path: one, body: `{"name":"v","target":{"certificate":"c","operation":"https://x"}}`}), 400, api.BadRequest, "Invalid operation URL")
	wantRefusal(t, b.do(request{method: "POST", path: one, body: `{"name":"v","pool":"fast"}`}), 404, api.NotFound, `Storage pool "fast" not found`)
	wantRefusal(t, b.do(request{method: "POST", path: one, body: `{"name":"v","source":{"location":"node1"}}`}), 400, api.BadRequest, "already")
	client := b.trustClient(true, "web")
	w := b.do(request{method: "POST", path: one, body: `{"name":"v","project":"shop"}`, cert: client})
	wantRefusal(t, w, 403, api.NotAuthorized, `User does not have permission for project "shop"`)

	// A client that sends all fields of the protocol, all of them empty, asks only for a new name.
	source := `{"name":"","type":"","pool":"","certificate":"","mode":"","operation":"","secrets":null,"volume_only":false,"refresh":false,"project":"","location":""}`
	b.send("POST", one, `{"name":"w","pool":"","migration":false,"target":null,"volume_only":false,"project":"web","source":`+source+`}`, 201)
	b.send("POST", volumesPath, `{"name":"v","type":"custom","restore":"","source":`+source+`}`, 200)
}
