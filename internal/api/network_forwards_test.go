package api

import (
	"net/http"
	"testing"

	"incusd/api"
	"incusd/internal/state"
)

func TestForwardOnABridgeBelongsToOneMember(t *testing.T) {
	b := newCluster(t, "node1", "node2")
	b.send("POST", "/1.0/networks?target=node1", `{"name":"br0"}`, 201)
	b.send("POST", "/1.0/networks?target=node2", `{"name":"br0"}`, 201)
	b.mustPropose(state.KindEntityCreate, state.EntityCreate{
		Kind: state.EntityNetwork, Project: defaultName, Name: "br0", Type: "bridge", Config: map[string]string{"ipv4.address": "10.9.0.1/24"},
	})
	const list, one = "/1.0/networks/br0/forwards", "/1.0/networks/br0/forwards/192.0.2.1"
	const body = `{"listen_address":"192.0.2.1","config":{"user.a":"1"},"ports":[{"protocol":"tcp","listen_port":"80","target_address":"10.9.0.2"}]}`

	b.send("POST", list+"?target=node2", body, 201)
	if f := get[api.NetworkForward](b, one); f.Location != "node2" {
		t.Errorf("%+v", f)
	}
	wantRefusal(t, b.do(request{method: "DELETE", path: one}), http.StatusNotFound, api.NotFound, "Failed deleting forward: Network forward not found")

	b.send("POST", list, body, 201)
	wantRefusal(t, b.do(request{method: "GET", path: one}), http.StatusConflict, api.Conflict, "more than one cluster member")
	b.send("PATCH", one, `{"config":{"target_address":"10.9.0.3"}}`, 200)
	if f := get[api.NetworkForward](b, one+"?target=node1"); len(f.Config) != 2 || len(f.Ports) != 1 {
		t.Errorf("after a PATCH: %+v", f)
	}
	stale := request{method: "PUT", path: one, body: `{}`, header: map[string]string{"If-Match": `"stale"`}}
	wantRefusal(t, b.do(stale), http.StatusPreconditionFailed, api.PreconditionFail, "ETag")
	b.send("DELETE", one+"?target=node2", "", 200)
	if all := get[[]string](b, list); len(all) != 1 || all[0] != one {
		t.Errorf("%q", all)
	}

	b.send("POST", "/1.0/projects", `{"name":"web"}`, 201)
	tenant := b.trustClient(true, "web")
	if all := metadata[[]string](t, b.do(request{method: "GET", path: list + "?project=web", cert: tenant}), 200); len(all) > 0 {
		t.Errorf("a tenant sees %q", all)
	}
	wantRefusal(t, b.do(request{method: "GET", path: one + "?project=web", cert: tenant}), http.StatusNotFound, api.NotFound, "not found")
	for _, probe := range []request{{method: "POST", path: list, body: body}, {method: "DELETE", path: list + "/192.0.2.77"}} {
		probe.path, probe.cert = probe.path+"?project=web", tenant
		wantRefusal(t, b.do(probe), http.StatusForbidden, api.NotAuthorized, "")
	}
}
