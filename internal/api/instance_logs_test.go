package api

import (
	"io"
	"net/http"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"incusd/api"
	"incusd/internal/state"
	"incusd/internal/trust"
)

func TestLogsOfAnInstanceAreReadAndNotDeleted(t *testing.T) {
	b := withRunning(t)
	b.instance("c2", false)
	if got := get[[]string](b, "/1.0/instances/c1/logs"); !slices.Equal(got, []string{"/1.0/instances/c1/logs/lxc.log"}) {
		t.Errorf("got %q", got)
	}
	for name, want := range map[string]string{"c1": "it has run", "c2": ""} {
		w := b.do(request{method: "GET", path: "/1.0/instances/" + name + "/logs/lxc.log"})
		if w.Code != http.StatusOK || w.Body.String() != want || w.Header().Get("Content-Disposition") != "inline; filename=lxc.log" {
			t.Errorf("%s: %d %q %v", name, w.Code, w.Body, w.Header())
		}
	}
	for _, refused := range []struct {
		method, file, text string
		code               int
		reason             api.Reason
	}{
		{"GET", "foo.txt", `Log file name "foo.txt" not valid`, http.StatusBadRequest, api.BadRequest},
		{"GET", "..%2fconfig", `Log file name "../config" not valid`, http.StatusBadRequest, api.BadRequest},
		{"GET", "migration_dump_1.log", `Log file "migration_dump_1.log" not found`, http.StatusNotFound, api.NotFound},
		{"DELETE", "lxc.log", "Only log files excluding qemu.log and lxc.log may be deleted", http.StatusBadRequest, api.BadRequest},
	} {
		wantRefusal(t, b.do(request{method: refused.method, path: "/1.0/instances/c1/logs/" + refused.file}), refused.code, refused.reason, refused.text)
	}
}

func TestRecordedOutputStaysUntilItIsDeleted(t *testing.T) {
	b := withRunning(t)
	b.machine.Dir = t.TempDir()
	const all = "/1.0/instances/c1/logs/exec-output"
	wantRefusal(t, b.do(request{method: "GET", path: all}), http.StatusNotFound, api.NotFound, `Instance "c1" has no recorded command output`)
	i, _ := b.store.Local().InstanceNamed(defaultName, "c1")
	file, err := b.server.cfg.Instances.Logs.Record(t.Context(), i, "exec_1.stdout")
	if err != nil {
		t.Fatal(err)
	}
	_, _ = io.WriteString(file, "said")
	file.Close()
	if got := get[[]string](b, all); !slices.Equal(got, []string{all + "/exec_1.stdout"}) {
		t.Errorf("got %q", got)
	}
	if w := b.do(request{method: "GET", path: all + "/exec_1.stdout"}); w.Body.String() != "said" {
		t.Errorf("got %q", w.Body)
	}
	b.send("DELETE", all+"/exec_1.stdout", "", http.StatusOK)
	for _, name := range []string{"exec_1.stdout", "..%2fmetadata.yaml", "exec_%2f..%2f..%2fmetadata.yaml"} {
		if w := b.do(request{method: "GET", path: all + "/" + name}); w.Code != http.StatusNotFound {
			t.Errorf("%s: %d %s", name, w.Code, w.Body)
		}
	}
	if got := get[[]string](b, all); len(got) != 0 {
		t.Errorf("got %q", got)
	}
}

func TestAccessNamesTheClientsThatMayUseAnInstance(t *testing.T) {
	b := withRunning(t)
	if w := b.do(request{method: "GET", path: "/1.0/instances/c1/access"}); metadata[any](t, w, http.StatusOK) != nil {
		t.Errorf("got %s", w.Body)
	}
	admin, operator := trust.Fingerprint(b.trustClient(false)), trust.Fingerprint(b.trustClient(true, defaultName))
	b.mustPropose(state.KindProjectCreate, state.ProjectCreate{Project: state.Project{Name: "other"}})
	b.trustClient(true, "other")
	want := []api.AccessEntry{{Identifier: admin, Role: "admin", Provider: "tls"}, {Identifier: operator, Role: "operator", Provider: "tls"}}
	slices.SortFunc(want, func(a, b api.AccessEntry) int { return strings.Compare(a.Identifier, b.Identifier) })
	if diff := cmp.Diff(want, get[[]api.AccessEntry](b, "/1.0/instances/c1/access")); diff != "" {
		t.Errorf("-want +got:\n%s", diff)
	}
}
