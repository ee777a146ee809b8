package api

import (
	"net/http"
	"testing"

	"incusd/api"
)

// Every client that knows several addresses tries the next one after an error.
func TestServerThatIsNoMemberAnyMoreSendsClientsToOthers(t *testing.T) {
	b := newCluster(t, "node1", "node2")
	laptop := b.trustClient(false)
	b.store.excluded.Store(api.Errorf(api.MemberFenced, "shut out by the recovery on node2").WithHint("secret"))
	for _, r := range []request{
		{method: "GET", path: "/1.0", cert: laptop},
		{method: "GET", path: "/1.0", untrusted: true},
		{method: "GET", path: "/1.0/cluster", untrusted: true},
		{method: "PATCH", path: "/1.0", cert: laptop, body: api.ServerPut{}},
	} {
		w := b.do(r)
		wantRefusal(t, w, http.StatusServiceUnavailable, api.MemberFenced, api.MemberFenced.Error())
		if w.Header().Get(api.HeaderOutcast) != string(api.MemberFenced) {
			t.Errorf("%s %s: header %v", r.method, r.path, w.Header())
		}
	}
	for _, r := range []request{
		{method: "GET", path: "/1.0/cluster"}, // over the unix socket
		{method: "GET", path: "/1.0/metrics", cert: laptop},
	} {
		if w := b.do(r); w.Code != http.StatusOK || w.Header().Get(api.HeaderOutcast) != "" {
			t.Errorf("%s: %d, %s", r.path, w.Code, w.Body)
		}
	}
}
