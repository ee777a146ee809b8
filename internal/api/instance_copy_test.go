package api

import (
	"net/http"
	"slices"
	"strings"
	"testing"

	"incusd/api"
)

func TestCopyHasTheConfigurationOfItsSourceAndFilesOfItsOwn(t *testing.T) {
	b := newFixture(t)
	b.send("POST", "/1.0/storage-pools", `{"name":"local","driver":"dir"}`, http.StatusCreated)
	b.instance("c1", false)
	b.instance("c2", true)
	b.send("PATCH", "/1.0/instances/c1", `{"config":{"user.a":"1","user.b":"1"}}`, http.StatusOK)
	op := b.through("POST", "/1.0/instances", `{"name":"c3","config":{"user.b":"2"},"source":{"type":"copy","source":"c1"}}`)
	if op.Err != "" || !slices.Equal(op.Resources["instances"], []string{"/1.0/instances/c3", "/1.0/instances/c1"}) {
		t.Fatalf("%+v", op)
	}
	i := get[api.Instance](b, "/1.0/instances/c3")
	if i.Config["user.a"] != "1" || i.Config["user.b"] != "2" || i.Devices["root"]["pool"] != "local" || len(b.machine.Roots()) != 3 {
		t.Errorf("%+v, files of %v", i, b.machine.Roots())
	}
	if op := b.through("POST", "/1.0/instances", `{"name":"c4","source":{"type":"copy","source":"c2"}}`); op.Err != "" {
		t.Errorf("a copy of one that runs: %+v", op)
	}
	if c2, c4 := get[api.Instance](b, "/1.0/instances/c2"), get[api.Instance](b, "/1.0/instances/c4"); c2.Status != "Running" || c4.Status != "Stopped" {
		t.Errorf("afterwards the source is %s, and the copy %s", c2.Status, c4.Status)
	}
	for body, want := range map[string]int{
		`{"name":"c5","source":{"type":"copy"}}`:                                 http.StatusBadRequest,
		`{"name":"c5","source":{"type":"copy","source":"none"}}`:                 http.StatusNotFound,
		`{"name":"c5","source":{"type":"copy","source":"c1/snap0"}}`:             http.StatusNotFound,
		`{"source":{"type":"copy","source":"c1","refresh":true}}`:                http.StatusBadRequest,
		`{"name":"c1","source":{"type":"copy","source":"c1","refresh":true}}`:    http.StatusBadRequest,
		`{"name":"c2","source":{"type":"copy","source":"c1","refresh":true}}`:    http.StatusBadRequest, // it runs
		`{"name":"c5","source":{"type":"copy","source":"c1","project":"other"}}`: http.StatusNotFound,
		`{"name":"c4","source":{"type":"copy","source":"c1"}}`:                   http.StatusConflict,
	} {
		if w := b.do(request{method: "POST", path: "/1.0/instances", body: body}); w.Code != want {
			t.Errorf("%s: %d %s", body, w.Code, w.Body)
		}
	}
}

func TestRefreshReplacesTheFilesOfAnExistingCopy(t *testing.T) {
	b := newFixture(t)
	b.send("POST", "/1.0/storage-pools", `{"name":"local","driver":"dir"}`, http.StatusCreated)
	b.instance("c1", true)
	body := `{"name":"c2","source":{"type":"copy","source":"c1","refresh":true}}`
	var uuid string
	var roots []string
	for n := range 3 {
		if op := b.through("POST", "/1.0/instances", body); op.Err != "" || !slices.Equal(op.Resources["instances"], []string{"/1.0/instances/c2", "/1.0/instances/c1"}) {
			t.Fatalf("%+v", op)
		}
		now, files := get[api.Instance](b, "/1.0/instances/c2").Config["volatile.uuid"], b.machine.Roots()
		if n > 0 && (now != uuid || slices.Equal(files, roots)) || len(files) != 2 {
			t.Errorf("after %d times it has the identity %s and the files %v; before %s and %v", n, now, files, uuid, roots)
		}
		uuid, roots = now, files
	}
}

func TestCopyObeysTheRulesOfItsTargetProject(t *testing.T) {
	b := newFixture(t)
	b.send("POST", "/1.0/storage-pools", `{"name":"local","driver":"dir"}`, http.StatusCreated)
	b.instance("c1", false)
	b.send("POST", "/1.0/projects", `{"name":"lab","config":{"limits.instances":"1"}}`, http.StatusCreated)
	b.send("POST", "/1.0/projects", `{"name":"web"}`, http.StatusCreated)
	copied := `{"name":"c1","source":{"type":"copy","source":"c1","project":"default"}}`
	if op := b.through("POST", "/1.0/instances?project=lab", copied); op.Err != "" {
		t.Fatalf("%+v", op)
	}
	again := strings.Replace(copied, "c1", "c2", 1)
	if w := b.do(request{method: "POST", path: "/1.0/instances?project=lab", body: again}); !strings.Contains(w.Body.String(), "Reached maximum number of instances") {
		t.Errorf("one too many: %d %s", w.Code, w.Body)
	}
	if w := b.do(request{method: "POST", path: "/1.0/instances?project=lab", body: strings.Replace(again, `"source":{`, `"profiles":["nope"],"source":{`, 1)}); !strings.Contains(w.Body.String(), "Requested profile") {
		t.Errorf("a profile that the project does not have: %d %s", w.Code, w.Body)
	}
	client := b.trustClient(true, "lab", "web")
	for body, want := range map[string]int{
		copied: http.StatusForbidden,
		strings.Replace(copied, "default", "nowhere", 1): http.StatusForbidden,
		strings.Replace(copied, "default", "lab", 1):     http.StatusAccepted,
	} {
		if w := b.do(request{method: "POST", path: "/1.0/instances?project=web", body: body, cert: client}); w.Code != want {
			t.Errorf("by a client that may use lab and web only, %s: %d %s", body, w.Code, w.Body)
		}
	}
}

func (f *fakeStore) BuildKnows(string) int { return 0 }
