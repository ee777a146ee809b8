// Package registry builds OCI images for tests, and serves them from registries on which only the test depends.
package registry

import (
	"bytes"
	"crypto/rand"
	"encoding/pem"
	"fmt"
	"io"
	"log"
	"net"
	"net/http"
	"net/http/httptest"
	"net/url"
	"path"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/google/go-containerregistry/pkg/registry"
)

// The credentials of all registries. The password needs escaping in a URL.
const (
	Username = "deployer"
	Password = "hunter2/of@tests"
)

// A Registry runs in the test's process. Like the public ones, it demands a token, and redirects requests for blobs to a storage
// server. Repositories below "private/" need credentials.
type Registry struct {
	Pusher
	// Certificate, in PEM, is that of both servers. It is valid for 127.0.0.1.
	Certificate string
	// Host and StorageHost are the addresses of the two servers.
	Host, StorageHost string

	t       testing.TB
	content http.Handler
	servers []*httptest.Server

	mu       sync.Mutex
	scopes   map[string]string // by token
	requests []string
	tamper   Tamper
}

// A Tamper can answer a request in place of the registry or its storage, and then returns true. blob is the requested blob, or
// nil if the request is for the registry.
type Tamper func(w http.ResponseWriter, r *http.Request, blob []byte) bool

// Start runs a registry on the loopback interface until the test ends.
func Start(t testing.TB) *Registry {
	t.Helper()
	r := &Registry{t: t, content: registry.New(registry.Logger(log.New(io.Discard, "", 0))), scopes: map[string]string{}}
	r.StorageHost = r.serve(r.serveBlob)
	r.Host = r.serve(r.serveAPI)
	r.Pusher = Pusher{URL: "https://" + r.Host, Transport: direct{r.content}}
	r.Certificate = string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: r.servers[0].Certificate().Raw}))
	t.Cleanup(r.Stop)
	return r
}

func (r *Registry) serve(handler http.HandlerFunc) (host string) {
	s := httptest.NewUnstartedServer(handler)
	s.Config.ErrorLog = log.New(io.Discard, "", 0)
	s.StartTLS()
	r.servers = append(r.servers, s)
	return s.Listener.Addr().(*net.TCPAddr).String()
}

// Stop switches the registry off.
func (r *Registry) Stop() {
	for _, s := range r.servers {
		s.CloseClientConnections()
		s.Close()
	}
}

// WithCredentials returns the URL of a registry with Username and a password.
func WithCredentials(server, password string) string {
	return "https://" + url.UserPassword(Username, password).String() + "@" + strings.TrimPrefix(server, "https://")
}

// SetTamper injects faults from now on, or ends that with nil.
func (r *Registry) SetTamper(tamper Tamper) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.tamper = tamper
}

// Requests returns the requests for manifests and blobs since the last call, such as "HEAD manifests, GET blobs".
func (r *Registry) Requests() string {
	r.mu.Lock()
	defer r.mu.Unlock()
	all := strings.Join(r.requests, ", ")
	r.requests = nil
	return all
}

func (r *Registry) tampered(w http.ResponseWriter, request *http.Request, blob []byte) bool {
	r.mu.Lock()
	tamper := r.tamper
	r.mu.Unlock()
	return tamper != nil && tamper(w, request, blob)
}

func (r *Registry) serveAPI(w http.ResponseWriter, request *http.Request) {
	if r.tampered(w, request, nil) {
		return
	}
	if request.URL.Path == "/token" {
		r.serveToken(w, request)
		return
	}
	repository, kind := path.Split(path.Dir(strings.TrimPrefix(request.URL.Path, "/v2/")))
	r.mu.Lock()
	scope := r.scopes[strings.TrimPrefix(request.Header.Get("Authorization"), "Bearer ")]
	isAuthorized := scope == "repository:"+path.Clean(repository)+":pull"
	if isAuthorized {
		r.requests = append(r.requests, request.Method+" "+kind)
	}
	r.mu.Unlock()
	switch {
	case !isAuthorized:
		w.Header().Set("WWW-Authenticate", fmt.Sprintf(`Bearer realm="https://%s/token",service="tests"`, request.Host))
		w.WriteHeader(http.StatusUnauthorized)
	case kind == "blobs":
		http.Redirect(w, request, "https://"+r.StorageHost+request.URL.Path, http.StatusTemporaryRedirect)
	default:
		r.content.ServeHTTP(w, request)
	}
}

// serveToken refuses wrong credentials. An anonymous client gets a token, which opens no private repository.
func (r *Registry) serveToken(w http.ResponseWriter, request *http.Request) {
	username, password, hasCredentials := request.BasicAuth()
	if hasCredentials && (username != Username || password != Password) {
		w.WriteHeader(http.StatusUnauthorized)
		return
	}
	token, scope := rand.Text(), request.FormValue("scope")
	if hasCredentials || !strings.HasPrefix(scope, "repository:private/") {
		r.mu.Lock()
		r.scopes[token] = scope
		r.mu.Unlock()
	}
	fmt.Fprintf(w, `{"token": %q}`, token)
}

func (r *Registry) serveBlob(w http.ResponseWriter, request *http.Request) {
	if request.Header.Get("Authorization") != "" {
		r.t.Error("the storage server has received the credentials for the registry")
	}
	stored := httptest.NewRecorder()
	r.content.ServeHTTP(stored, httptest.NewRequest(http.MethodGet, request.URL.Path, nil))
	switch blob := stored.Body.Bytes(); {
	case stored.Code != http.StatusOK:
		w.WriteHeader(stored.Code)
	case !r.tampered(w, request, blob):
		http.ServeContent(w, request, "", time.Time{}, bytes.NewReader(blob))
	}
}

// direct is a transport to a handler, without a connection.
type direct struct{ http.Handler }

func (d direct) RoundTrip(r *http.Request) (*http.Response, error) {
	w := httptest.NewRecorder()
	d.ServeHTTP(w, r)
	return w.Result(), nil
}
