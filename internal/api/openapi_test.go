package api

import (
	"bytes"
	"flag"
	"net/http"
	"net/http/httptest"
	"os"
	"strings"
	"sync"
	"testing"

	"github.com/gorilla/mux"

	"incusd/api"
	"incusd/internal/testenv/openapi"
)

var update = flag.Bool("update", false, "write docs/reference/openapi.yaml")

const (
	openAPIFile = "../../docs/reference/openapi.yaml"
	apiSources  = "../../api"
)

// publicRoutes returns the routes for clients. The others are the protocol between members, which includes joining.
func publicRoutes() []openapi.Route {
	var routes []openapi.Route
	for _, r := range Routes() {
		access := openapi.Local
		switch {
		case r.Who == Member || strings.HasPrefix(r.Path, "/internal/cluster/join/"):
			continue
		case r.Who&Untrusted != 0:
			access = openapi.Anyone
		case r.Who&RestrictedClient != 0:
			access = openapi.Trusted
		case r.Who&Client != 0:
			access = openapi.Administrator
		}
		routes = append(routes, openapi.Route{Method: r.Method, Path: r.Path, Access: access})
	}
	return routes
}

//test:norace
func TestOpenAPIDocumentIsCurrent(t *testing.T) {
	want, err := openapi.Generate(publicRoutes(), apiSources)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := openapi.NewValidator(want); err != nil {
		t.Fatalf("the document is invalid: %v", err)
	}
	if len(want) > 500<<10 {
		t.Errorf("the document has %d bytes, want at most 500 KiB", len(want))
	}
	if *update {
		if err := os.WriteFile(openAPIFile, want, 0o644); err != nil {
			t.Fatal(err)
		}
	}
	if have, err := os.ReadFile(openAPIFile); err != nil || !bytes.Equal(have, want) {
		t.Errorf("docs/reference/openapi.yaml is out of date (read error: %v); run: make docs", err)
	}
}

func TestOpenAPIRoutesAndDescriptionsMustMatch(t *testing.T) {
	routes := append(publicRoutes()[1:], openapi.Route{Method: "GET", Path: "/1.0/new"})
	_, err := openapi.Generate(routes, apiSources)
	for _, want := range []string{"GET /1.0/new needs a summary", "GET / is described, but is not a public route"} {
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want %q", err, want)
		}
	}
}

//test:norace
func TestOpenAPIValidationRejectsAWrongSchema(t *testing.T) {
	document, err := os.ReadFile(openAPIFile)
	if err != nil {
		t.Fatal(err)
	}
	route := openapi.Route{Method: "GET", Path: "/1.0/projects/{name}"}
	w := newFixture(t).do(request{method: "GET", path: "/1.0/projects/default"})
	for name, c := range map[string]struct{ old, new, want string }{
		"wrong type":          {"schemas/Project'", "schemas/Cluster'", `Error at "/metadata`},
		"undeclared property": {"schemas/Project'", "schemas/ProjectPut'", "is unsupported"},
		"wrong envelope":      {"enum: [sync]", "enum: [async]", "not one of the allowed values"},
	} {
		v, err := openapi.NewValidator(bytes.ReplaceAll(document, []byte(c.old), []byte(c.new)))
		if err != nil {
			t.Fatal(err)
		}
		if err := v.Validate(route, httptest.NewRequest("GET", "/", nil), w); err == nil || !strings.Contains(err.Error(), c.want) {
			t.Errorf("%s: got %v, want %q", name, err, c.want)
		}
	}
}

// The test fixture validates the response.
func TestOpenAPIDescribesTheStateOfAnInstance(t *testing.T) {
	b := newFixture(t)
	b.send("POST", "/1.0/storage-pools", `{"name":"local","driver":"dir"}`, http.StatusCreated)
	b.instance("c1", true)
	if now := get[api.InstanceState](b, "/1.0/instances/c1/state"); now.StatusCode != api.Running {
		t.Errorf("got %s, want Running", now.Status)
	}
}

var openAPIValidator = sync.OnceValues(func() (*openapi.Validator, error) {
	document, err := os.ReadFile(openAPIFile)
	if err != nil {
		return nil, err
	}
	return openapi.NewValidator(document)
})

// publicRouter matches a request to a public route.
var publicRouter = sync.OnceValue(func() *mux.Router {
	router := newRouter()
	for _, route := range publicRoutes() {
		router.Methods(route.Method).Path(route.Path).Name(route.Path)
	}
	return router
})

// validated fails the test for every recorded response of a public route that does not match docs/reference/openapi.yaml.
func (b *fixture) validated(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		next.ServeHTTP(w, r)
		var match mux.RouteMatch
		recorded, ok := w.(*httptest.ResponseRecorder)
		if !ok || b.hasStubPeer() || !publicRouter().Match(r, &match) {
			return
		}
		v, err := openAPIValidator()
		if err == nil {
			err = v.Validate(openapi.Route{Method: r.Method, Path: match.Route.GetName()}, r, recorded)
		}
		if err != nil {
			b.t.Errorf("%s %s: the response does not match docs/reference/openapi.yaml: %.500v", r.Method, r.URL, err)
		}
	})
}

// hasStubPeer reports whether a forwarded request may be answered by a stub instead of a Server.
func (b *fixture) hasStubPeer() bool {
	b.peersMu.Lock()
	defer b.peersMu.Unlock()
	for _, peer := range b.peers {
		if _, live := peer.(livePeer); !live {
			return true
		}
	}
	return false
}
