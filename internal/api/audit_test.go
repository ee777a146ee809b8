package api

import (
	"context"
	"encoding/json"
	"fmt"
	"strings"
	"testing"
	"time"

	"incusd/internal/controller"
	"incusd/internal/raftstore"
	"incusd/internal/state"
	"incusd/internal/trust"
)

// An auditStore takes the commands of one recorder.
type auditStore struct {
	controller.Store
	tables *state.Store
}

func (s *auditStore) Local() *raftstore.View {
	return &raftstore.View{View: s.tables.View(), Leader: "id"}
}

func (s *auditStore) Propose(_ context.Context, cmd state.Command) (state.Result, error) {
	entry, err := state.EncodeEntry([]state.Command{cmd})
	if err == nil {
		_, _, err = s.tables.Apply(s.tables.View().Index()+1, 1, entry)
	}
	return state.Result{}, err
}

// audited waits for the entry of the audit log with that number, and returns it as a line of words.
func (b *fixture) audited(number int) string {
	b.t.Helper()
	for {
		view := b.audit.Local()
		if all := view.AuditAfter(uint64(number - 1)); len(all) > 0 {
			e := all[0]
			return strings.Join(strings.Fields(fmt.Sprintln(e.Action, e.Object, e.Project, e.Detail, e.Keys, e.Result, e.Reason)), " ")
		}
		select {
		case <-view.Watch():
		case <-time.After(time.Minute):
			b.t.Fatalf("the audit log has no entry %d", number)
		}
	}
}

func TestAuditLogSaysWhatWasAskedAndHasNoValues(t *testing.T) {
	b := newCluster(t, "node1", "node2")
	for n, tt := range []struct{ method, path, body, want string }{
		{"PATCH", "/1.0", `{"config":{"user.a":"SECRET"}}`, "update server [user.a] success"},
		{"PUT", "/1.0", `{"config":{"user.b":"SECRET"}}`, "update server [cluster.https_address core.https_address user.b] success"},
		{"POST", "/1.0/profiles", `{"name":"p","config":{"user.a":"SECRET"},"devices":{"d":{"type":"none"}}}`, "create profiles/p default [devices.d user.a] success"},
		{"PUT", "/1.0/profiles/p", `{"description":"SECRET","config":{"user.a":"SECRET"}}`, "update profiles/p default [description devices.d] success"},
		{"PATCH", "/1.0/profiles/p", `{"config":{"limits.cpu":"SECRET"}}`, "update profiles/p default [limits.cpu] failure config_invalid"},
		{"POST", "/1.0/profiles/p", `{"name":"q"}`, "rename profiles/p default q [] success"},
		{"DELETE", "/1.0/profiles/p", ``, "delete profiles/p default [] failure not_found"},
		{"POST", "/1.0/profiles", `{"SECRET`, "create profiles default [] failure bad_request"},
		{"POST", "/1.0/cluster/members", `{"server_name":"node3"}`, "issue-token cluster/members/node3 [] success"},
		{"PATCH", "/1.0/cluster/members/node2", `{"failure_domain":"rack"}`, "update cluster/members/node2 [failure_domain] success"},
		{"PUT", "/1.0/cluster", `{"enabled":true,"cluster_token":"SECRET"}`, "join cluster [] failure token_malformed"},
		{"PUT", "/1.0/instances/c1/state", `{"action":"stop"}`, "stop instances/c1 default [] failure not_found"},
		{"PUT", "/1.0/instances/c1/state", `{"action":"stop","force":true}`, "stop instances/c1 default forced [] failure not_found"},
		{"POST", "/1.0/instances/c1/exec?secret=SECRET", `{"command":["login SECRET","SECRET"],"environment":{"A":"SECRET"}}`, "exec instances/c1 default login [] failure not_found"},
		{"GET", "/1.0/instances/c1/files?path=/etc/shadow", ``, "read-file instances/c1 default /etc/shadow [] failure not_found"},
		{"GET", "/1.0/instances/c1/console", ``, "read-console instances/c1 default [] failure not_found"},
		{"GET", "/1.0/instances/c1/logs/exec-output/a.stdout", ``, "read-log instances/c1 default a.stdout [] failure not_found"},
		{"GET", "/1.0/instances/c1/metadata/templates?path=a.tpl", ``, "read-template instances/c1 default a.tpl [] failure not_found"},
		{"GET", "/1.0/images/abc/export", ``, "export images/abc default [] failure not_found"},
		{"POST", pathRollout, `{"action":"upgrade"}`, "upgrade cluster [] failure bad_request"},
		{"POST", pathRollout, `{"action":"SECRET"}`, "start cluster [] failure bad_request"},
		{"POST", pathRollout + "/state", `{"action":"skip","member":"node2"}`, "skip cluster/rollout node2 [] failure not_found"},
		{"POST", pathRollout + "/packages", `SECRET`, "upload cluster/rollout [] failure bad_request"},
	} {
		if b.do(request{method: tt.method, path: tt.path, body: tt.body}); b.audited(n+1) != tt.want {
			t.Errorf("%s %s: %q, want %q", tt.method, tt.path, b.audited(n+1), tt.want)
		}
	}
	if all, err := json.Marshal(b.audit.Local().AuditAfter(0)); err != nil || strings.Contains(string(all), "SECRET") {
		t.Errorf("%v: %s", err, all)
	}
}

func TestAuditLogHasRefusalsOfClientsAndNoneOfUntrustedClients(t *testing.T) {
	b := newCluster(t, "node1")
	for _, route := range Routes() {
		b.do(request{method: route.Method, path: route.Path, body: "{}", untrusted: true})
	}
	cert := b.trustClient(true, "default")
	b.do(request{method: "POST", path: pathRollout + "/plan", body: `{"action":"reboot"}`})
	b.do(request{method: "GET", path: "/1.0/projects", cert: cert})
	b.do(request{method: "DELETE", path: "/1.0/projects/web", cert: cert})
	if got := b.audited(1); got != "delete projects/web [] failure not_authorized" {
		t.Fatalf("the first entry is %q", got)
	}
	if e := b.audit.Local().AuditAfter(0)[0]; e.User == "" || e.Fingerprint != trust.Fingerprint(cert) || e.Address == "" || !e.Restricted || e.Member != "node1" {
		t.Errorf("it is %+v", e)
	}
}

func TestEachActionBelongsToARoute(t *testing.T) {
	for name := range actions {
		if _, ok := mayCall[name]; !ok {
			t.Errorf("there is no route %s", name)
		}
	}
}
