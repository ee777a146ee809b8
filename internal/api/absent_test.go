package api

import (
	"net/http"
	"strings"
	"testing"

	"incusd/api"
)

// aPathOf returns the path of a route with the objects that inEachProject and withInstance have made.
func aPathOf(route Route) string {
	names := []string{"{name}", "p", "{type}", "custom", "{volume}", "v", "{below:.+}", "one/keys", "{fingerprint}", strings.Repeat("a", 64)}
	for list, name := range map[string]string{"networks": "br0", "storage-pools": "local", "instances": "c1"} {
		if strings.HasPrefix(route.Path, "/1.0/"+list+"/") {
			names[1] = name
		}
	}
	return strings.NewReplacer(names...).Replace(route.Path)
}

func (b *fixture) withInstance(project string) {
	b.t.Helper()
	op := b.through("POST", "/1.0/instances?project="+project, `{"name":"c1","source":{"type":"none"},`+onLocal+`}`)
	if op.Err != "" {
		b.t.Fatal(op.Err)
	}
}

//test:norace
func TestWhatIsNotThereYetIsAnEmptyListOrRefusedWithANextStep(t *testing.T) {
	b := newFixture(t)
	b.inEachProject()
	b.withInstance("default")
	for _, route := range absentRoutes() {
		name, path := route.Method+" "+route.Path, aPathOf(route)
		w := b.do(request{method: route.Method, path: path, body: "{}"})
		switch {
		case strings.Contains(route.Path, "{below"):
			wantRefusal(t, w, http.StatusNotFound, api.NotFound, " not found")
		case route.Method == "GET" && w.Code == http.StatusOK:
			for _, query := range []string{"", "?recursion=1", "?recursion=2&filter=name+eq+x"} {
				if list := get[[]any](b, path+query); len(list) != 0 || list == nil {
					t.Errorf("%s%s: %v", name, query, list)
				}
			}
			wantRefusal(t, b.do(request{method: "GET", path: path + "?filter=name"}), http.StatusBadRequest, api.BadRequest, "Invalid filter")
		default:
			if !strings.Contains(w.Body.String(), `"hint":"`) || w.Code != http.StatusNotImplemented {
				t.Errorf("%s: %d %s", name, w.Code, w.Body)
			}
		}
	}
}

func TestNothingIsListedBelowWhatIsMissing(t *testing.T) {
	b := newFixture(t)
	b.inEachProject()
	for path, text := range map[string]string{
		"/1.0/storage-pools/local/volumes/custom/nope/snapshots": "Storage pool volume not found",
		"/1.0/storage-pools/local/volumes/custom/nope/state":     "Storage pool volume not found",
		"/1.0/storage-pools/nope/volumes/custom/v/backups":       "Storage pool not found",
		"/1.0/storage-pools/nope/buckets":                        "Storage pool not found",
		"/1.0/networks/nope/peers":                               "Network not found",
		"/1.0/instances/nope/snapshots":                          "Instance not found",
		"/1.0/network-zones?project=nope":                        "Project not found",
	} {
		for _, method := range []string{"GET", "POST"} {
			if method == "POST" && strings.HasSuffix(path, "/state") {
				continue
			}
			wantRefusal(t, b.do(request{method: method, path: path, body: "{}"}), http.StatusNotFound, api.NotFound, text)
		}
	}
}

func TestOnlyTrustedCallersLearnWhatIsMissing(t *testing.T) {
	b := newFixture(t)
	b.inEachProject()
	b.withInstance("shop")
	untrustedClients := []request{{untrusted: true}, {cert: b.trustMetrics()}}
	tenant := b.trustClient(true, "web")
	for _, route := range absentRoutes() {
		for _, req := range untrustedClients {
			req.method, req.path, req.body = route.Method, aPathOf(route), "{}"
			wantRefusal(t, b.do(req), http.StatusForbidden, api.NotAuthorized, "not authorized")
		}
		w := b.do(request{method: route.Method, path: aPathOf(route) + "?project=shop", body: "{}", cert: tenant})
		wantRefusal(t, w, http.StatusForbidden, api.NotAuthorized, `User does not have permission for project "shop"`)
	}
}

func TestVolumeSaysHowFullItIs(t *testing.T) {
	b := newFixture(t)
	b.inEachProject()
	const volumes = "/1.0/storage-pools/local/volumes/custom"
	b.send("POST", volumes, `{"name":"limited","config":{"size":"10MiB"}}`, 200)
	for name, total := range map[string]int64{"v": 0, "limited": 10 << 20} {
		got := get[api.StorageVolumeState](b, volumes+"/"+name+"/state")
		if got.Usage == nil || *got.Usage != (api.StorageVolumeStateUsage{Used: 5 << 20, Total: total}) {
			t.Errorf("%s: %+v", name, got.Usage)
		}
		full := get[api.StorageVolumeFull](b, volumes+"/"+name+"?recursion=1")
		if full.Name != name || full.State == nil || full.State.Usage.Total != total || full.Snapshots == nil {
			t.Errorf("%s: %+v", name, full)
		}
	}
}

func TestListOfVolumesHasTheStateOfThoseOnOtherMembers(t *testing.T) {
	b := withTwoHomes(t)
	for _, member := range []string{"node1", "node2"} {
		b.send("POST", volumesPath+"?target="+member, `{"name":"images","type":"custom"}`, 200)
	}
	for _, v := range get[[]api.StorageVolumeFull](b, volumesPath+"?recursion=2") {
		if v.State == nil || v.State.Usage.Used != 5<<20 {
			t.Errorf("%s on %s: %+v", v.Name, v.Location, v.State)
		}
	}
}
