package api

import (
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"strings"
	"testing"
	"time"

	"incusd/api"
	"incusd/internal/base/allowance"
)

// serve answers over the network. With http2 it uses HTTP/2 over TLS. Without a certificate, callers of the TLS
// listener are untrusted clients.
func (b *fixture) serve(listener ListenerKind, http2 bool) *httptest.Server {
	b.t.Helper()
	handler := b.handlers[listener]
	server := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if listener == TLSListener && r.TLS == nil {
			r.TLS = &tls.ConnectionState{}
		}
		handler.ServeHTTP(w, r)
	}))
	if server.EnableHTTP2 = http2; http2 {
		server.StartTLS()
	} else {
		server.Start()
	}
	b.t.Cleanup(server.Close)
	return server
}

// recorded reads a whole answer.
func recorded(t *testing.T, resp *http.Response) *httptest.ResponseRecorder {
	t.Helper()
	defer resp.Body.Close()
	w := httptest.NewRecorder()
	w.Code = resp.StatusCode
	if _, err := io.Copy(w.Body, resp.Body); err != nil {
		t.Fatal(err)
	}
	return w
}

func TestSlowBodyIsNotWaitedFor(t *testing.T) {
	for name, http2 := range map[string]bool{"HTTP/1.1": false, "HTTP/2": true} {
		t.Run(name, func(t *testing.T) {
			b := newCluster(t, "node1")
			b.server.bodyTime = 50 * time.Millisecond
			server := b.serve(TLSListener, http2)
			slow := func(path string) *httptest.ResponseRecorder {
				body, sender := io.Pipe()
				defer sender.Close()
				go sender.Write([]byte(`{"trust_`)) // the rest of the body never arrives
				resp, err := server.Client().Post(server.URL+path, "application/json", body)
				if err != nil {
					t.Fatal(err)
				}
				return recorded(t, resp)
			}
			wantRefusal(t, slow("/1.0/certificates"), http.StatusRequestTimeout, api.Timeout, "Request body was not received within 50ms")
			// No handler reads these bodies, but net/http would wait for them.
			wantRefusal(t, slow("/1.0/nope"), http.StatusNotFound, api.NotFound, "not found")
			wantRefusal(t, slow("/1.0/cluster/members"), http.StatusForbidden, api.NotAuthorized, "not authorized")
		})
	}
}

// The time limit of a body does not apply to the call.
func TestCallMayTakeLongerThanItsBody(t *testing.T) {
	for name, http2 := range map[string]bool{"HTTP/1.1": false, "HTTP/2": true} {
		t.Run(name, func(t *testing.T) {
			b := newCluster(t, "node1")
			b.server.bodyTime = 20 * time.Millisecond
			op, goOn := b.run(false)
			time.AfterFunc(10*b.server.bodyTime, func() { close(goOn) })
			server := b.serve(UnixListener, http2)
			req, err := http.NewRequestWithContext(t.Context(), "GET", server.URL+"/1.0/operations/"+op.ID()+"/wait", strings.NewReader(`""`))
			if err != nil {
				t.Fatal(err)
			}
			resp, err := server.Client().Do(req)
			if err != nil {
				t.Fatal(err)
			}
			if got := metadata[api.Operation](t, recorded(t, resp), http.StatusOK); got.Status != "Success" {
				t.Errorf("got %+v", got)
			}
		})
	}
}

func TestUntrustedClientsSendSmallBodies(t *testing.T) {
	b := newCluster(t, "node1")
	cert := b.joiner("node2")
	large := `{"trust_token":"` + strings.Repeat("x", maxUntrustedBody) + `"}`
	for _, req := range []request{
		{method: "POST", path: "/1.0/certificates", body: large, untrusted: true},
		{method: "POST", path: "/internal/cluster/join/admit", body: large, cert: cert},
		{method: "GET", path: "/1.0", body: large, cert: cert},
	} {
		wantRefusal(t, b.do(req), 413, api.TooLarge, "Request body is larger than 65536 bytes")
	}
	if w := b.do(request{method: "POST", path: "/1.0/certificates", body: large}); w.Code == 413 {
		t.Errorf("an administrator: %s", w.Body)
	}
}

// A client that does not read its answer must not keep it in memory for ever.
func TestSlowReaderIsNotWaitedFor(t *testing.T) {
	b := newCluster(t, "node1")
	b.server.readTime = 50 * time.Millisecond
	ended := make(chan error, 1)
	large := reply{metadata: strings.Repeat("x", 64<<20)} // more than any socket's buffers
	handler := http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		b.server.limitAnswer(w)
		ended <- b.server.write(w, r, large)
	})
	server := httptest.NewServer(handler)
	t.Cleanup(server.Close)
	conn, err := net.Dial("tcp", server.Listener.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	if _, err := io.WriteString(conn, "GET / HTTP/1.1\r\nHost: x\r\n\r\n"); err != nil {
		t.Fatal(err)
	}
	if err := <-ended; !errors.Is(err, os.ErrDeadlineExceeded) {
		t.Errorf("got %v", err)
	}
}

// The time limit of an answer does not apply to the next request on the same connection.
func TestCallMayTakeLongerThanItsAnswer(t *testing.T) {
	b := newCluster(t, "node1")
	b.server.readTime = 20 * time.Millisecond
	server := b.serve(UnixListener, false)
	get := func(path string) {
		t.Helper()
		resp, err := server.Client().Get(server.URL + path)
		if err != nil {
			t.Fatal(err)
		}
		if w := recorded(t, resp); w.Code != http.StatusOK {
			t.Errorf("%s: %d %s", path, w.Code, w.Body)
		}
	}
	get("/1.0")
	op, goOn := b.run(false)
	time.AfterFunc(10*b.server.readTime, func() { close(goOn) })
	get("/1.0/operations/" + op.ID() + "/wait")
}

// endless is a body that must not be read to its end.
type endless struct{ read int }

func (e *endless) Read(p []byte) (int, error) {
	e.read += len(p)
	return len(p), nil
}

func TestTooLargeBodyIsRefusedBeforeItIsRead(t *testing.T) {
	b := newCluster(t, "node1")
	for _, length := range []int64{api.MaxBody + 1, -1} {
		body := &endless{}
		r := httptest.NewRequest("POST", "/1.0/projects", body)
		r.ContentLength, r.RemoteAddr = length, "@"
		w := httptest.NewRecorder()
		b.handlers[UnixListener].ServeHTTP(w, r)
		wantRefusal(t, w, http.StatusRequestEntityTooLarge, api.TooLarge, "Request body is larger than 16777216 bytes")
		if most := int(max(0, -length)) * 2 * api.MaxBody; body.read > most {
			t.Errorf("Content-Length %d: %d bytes were read", length, body.read)
		}
	}
	if b.server.limits.largeBodies.InUse() {
		t.Error("large bodies are still counted")
	}
}

// Every allowed configuration can be sent as a whole, if the client sends each step of the body in time.
//
//test:norace
func TestLargeBodyIsTaken(t *testing.T) {
	b := newCluster(t, "node1")
	b.server.limits.largeBodies = &allowance.Limiter{Total: 1}
	config := api.ConfigMap{}
	for i := range 60 {
		config[fmt.Sprintf("user.k%d", i)] = strings.Repeat("x", 60000)
	}
	body, err := json.Marshal(api.ProfilesPost{Name: "large", ProfilePut: api.ProfilePut{Config: config}})
	if err != nil {
		t.Fatal(err)
	}
	if w := b.do(request{method: "POST", path: "/1.0/profiles", body: string(body)}); w.Code != http.StatusCreated {
		t.Fatalf("%d %s", w.Code, w.Body)
	}
	if w := b.do(request{method: "PUT", path: "/1.0/profiles/large", body: string(body)}); w.Code != http.StatusOK {
		t.Fatalf("%d %s", w.Code, w.Body)
	}
	if b.server.limits.largeBodies.InUse() {
		t.Error("large bodies are still counted")
	}
}

func TestUntrustedClientsBodiesAreCounted(t *testing.T) {
	b := newCluster(t, "node1")
	b.server.limits.bodies = &allowance.Limiter{PerOwner: 100}
	body := `{"trust_token":"` + strings.Repeat("x", 100) + `"}`
	request := request{method: "POST", path: "/1.0/certificates", body: body, untrusted: true}
	wantRefusal(t, b.do(request), http.StatusTooManyRequests, api.TooMany, "Too many concurrent request bodies")
	b.server.limits.bodies = &allowance.Limiter{PerOwner: 1000}
	for range 20 { // the counted bytes are given back each time
		if w := b.do(request); w.Code != http.StatusForbidden { // the request has no token
			t.Fatalf("%d %s", w.Code, w.Body)
		}
	}
	if b.server.limits.bodies.InUse() {
		t.Error("bytes are still counted")
	}
}
