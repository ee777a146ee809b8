package api

import (
	"net/http"
	"slices"
	"strings"
	"testing"

	"incusd/api"
)

func TestACLLivesFromItsPostToItsDelete(t *testing.T) {
	b := newFixture(t)
	const one = "/1.0/network-acls/web"
	w := b.do(request{method: "POST", path: "/1.0/network-acls",
		body: `{"name":"web","config":{"user.a":"1"},"ingress":[{"action":" allow","state":"enabled","source":"10.0.0.1, web"}]}`})
	if w.Code != http.StatusCreated || w.Header().Get("Location") != one {
		t.Fatalf("%d %s", w.Code, w.Body)
	}
	tag := b.do(request{method: "GET", path: one}).Header().Get("ETag")
	put := request{method: "PATCH", path: one, body: `{"config":{"user.b":"2"}}`, header: map[string]string{"If-Match": tag}}
	if w := b.do(put); w.Code != http.StatusOK {
		t.Fatalf("%d %s", w.Code, w.Body)
	}
	acl := get[api.NetworkACL](b, one)
	if len(acl.Config) != 2 || len(acl.Ingress) != 1 || acl.Ingress[0].Source != "10.0.0.1,web" || acl.Egress == nil || acl.UsedBy == nil {
		t.Errorf("after a PATCH: %+v", acl)
	}
	wantRefusal(t, b.do(put), http.StatusPreconditionFailed, api.PreconditionFail, "ETag")
	if used := get[api.Project](b, "/1.0/projects/default").UsedBy; !slices.Contains(used, one) {
		t.Errorf("the project has %q", used)
	}
	wantRefusal(t, b.do(request{method: "POST", path: one, body: `{"name":"www"}`}), http.StatusBadRequest, api.InUse, "Cannot rename")
	b.send("PUT", one, `{}`, 200)
	b.send("POST", one, `{"name":"www"}`, 201)
	wantRefusal(t, b.do(request{method: "GET", path: one}), http.StatusNotFound, api.NotFound, "Network ACL not found")
	b.send("DELETE", "/1.0/network-acls/www", "", 200)
}

func TestTenantSeesOnlyTheACLsThatItIsGranted(t *testing.T) {
	b := newFixture(t)
	b.send("POST", "/1.0/network-address-sets", `{"name":"office","addresses":["192.0.2.1"]}`, 201)
	b.send("POST", "/1.0/network-acls", `{"name":"web","config":{"user.a":"1"}}`, 201)
	b.send("POST", "/1.0/network-acls", `{"name":"db","ingress":[{"action":"allow","state":"enabled","source":"web,$office"}]}`, 201)
	b.send("POST", "/1.0/projects", `{"name":"red","config":{"restricted":"true","restricted.networks.acls":"web"}}`, 201)
	tenant := b.trustClient(true, "red")
	ask := func(method, path string) request {
		return request{method: method, path: path, body: `{"name":"x"}`, cert: tenant}
	}
	for _, query := range []string{"project=red", "all-projects=true"} {
		acls := metadata[[]api.NetworkACL](t, b.do(ask("GET", "/1.0/network-acls?recursion=1&"+query)), 200)
		if len(acls) != 1 || acls[0].Name != "web" || len(acls[0].Config)+len(acls[0].UsedBy) > 0 {
			t.Errorf("%s: %+v", query, acls)
		}
		if sets := metadata[[]string](t, b.do(ask("GET", "/1.0/network-address-sets?"+query)), 200); len(sets) > 0 {
			t.Errorf("%s: %q", query, sets)
		}
	}
	for _, path := range []string{"/1.0/network-acls/db", "/1.0/network-address-sets/office"} {
		wantRefusal(t, b.do(ask("GET", path+"?project=red")), http.StatusNotFound, api.NotFound, "not found")
	}
	for _, method := range []string{"PUT", "PATCH", "POST", "DELETE"} {
		wantRefusal(t, b.do(ask(method, "/1.0/network-acls/web?project=red")), http.StatusForbidden, api.NotAuthorized, "permission")
	}
	wantRefusal(t, b.do(ask("POST", "/1.0/network-acls?project=red")), http.StatusForbidden, api.NotAuthorized, "permission")
}

func TestAttachingAnACLWarnsAboutEgressAndFilters(t *testing.T) {
	b := newFixture(t)
	b.inEachProject()
	b.send("PATCH", "/1.0/profiles/default?project=web", `{"devices":{"eth0":{"type":"nic","network":"br0"}}}`, 200)
	b.withInstance("web")
	b.send("POST", "/1.0/network-acls", `{"name":"closed"}`, 201)
	b.send("POST", "/1.0/network-acls", `{"name":"open","egress":[{"action":"allow","state":"enabled"}]}`, 201)
	warnings := func(method, path, body string) string {
		t.Helper()
		w := b.do(request{method: method, path: path, body: body})
		if w.Code >= 400 {
			t.Fatalf("%s %s: %d %s", method, path, w.Code, w.Body)
		}
		return strings.Join(w.Header().Values(api.WarningHeader), "\n")
	}
	nic := func(acls string) string {
		return `{"devices":{"eth0":{"type":"nic","network":"br0","security.acls":"` + acls + `"}}}`
	}
	onlyDefault := `{"devices":{"eth0":{"type":"nic","network":"br0","security.acls.default.ingress.action":"drop"}}}`
	if got := warnings("PUT", "/1.0/profiles/p", onlyDefault); !strings.Contains(got, "no effect until") {
		t.Errorf("a default without an ACL: %s", got)
	}
	got := warnings("PUT", "/1.0/profiles/p", nic("closed"))
	if !strings.Contains(got, `device "eth0" allow no egress`) || !strings.Contains(got, `addresses on: "web/c1/eth0"`) {
		t.Errorf("an ACL without egress: %s", got)
	}
	if got := warnings("PUT", "/1.0/profiles/p", nic("closed,open")); strings.Contains(got, "no egress") {
		t.Errorf("an ACL with egress: %s", got)
	}
	if got := warnings("PUT", "/1.0/network-acls/open", `{}`); !strings.Contains(got, "no longer allows any egress") {
		t.Errorf("the last egress rule is removed: %s", got)
	}
}
