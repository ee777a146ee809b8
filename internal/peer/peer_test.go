package peer

import (
	"context"
	"crypto/tls"
	"errors"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/coder/websocket"

	"incusd/api"
	"incusd/internal/state"
	"incusd/internal/trust"
)

// A server is another member, with its row in the cluster's state.
type server struct {
	*httptest.Server
	row *state.Member
}

func newPair(t *testing.T) *trust.KeyPair {
	t.Helper()
	pair, err := trust.Generate(trust.Server)
	if err != nil {
		t.Fatal(err)
	}
	return pair
}

func serve(t *testing.T, handler http.HandlerFunc) *server {
	t.Helper()
	pair := newPair(t)
	s := httptest.NewUnstartedServer(handler)
	s.EnableHTTP2 = true
	s.Config.ErrorLog = slog.NewLogLogger(slog.DiscardHandler, slog.LevelDebug)
	s.TLS = &tls.Config{Certificates: []tls.Certificate{pair.TLS}, ClientAuth: tls.RequestClientCert}
	s.StartTLS()
	t.Cleanup(s.Close)
	return &server{s, &state.Member{ID: "two", Address: s.Listener.Addr().String(), Fingerprint: pair.Fingerprint()}}
}

func newPool(t *testing.T) *Pool {
	t.Helper()
	own := newPair(t)
	p := NewPool(Config{
		Dial: new(net.Dialer).DialContext, Own: func() *tls.Certificate { return &own.TLS }, Now: time.Now,
		IsMember: func(string) bool { return true },
	})
	t.Cleanup(p.Close)
	return p
}

func TestCallSaysWhetherItWasRefusedOrNotAnswered(t *testing.T) {
	s := serve(t, func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/refused" {
			w.Header().Set(api.HeaderOutcast, string(api.MemberRemoved))
			w.WriteHeader(http.StatusForbidden)
			io.WriteString(w, `{"type":"error","error":"gone","error_code":403,"metadata":{"reason":"member_removed"}}`)
			return
		}
		body, _ := io.ReadAll(r.Body)
		io.WriteString(w, `{"type":"sync","metadata":`+string(body)+`}`)
	})
	transport := newPool(t).To(s.row)
	call := Call{Method: http.MethodPost, Address: s.row.Address, Path: "/echo", Body: []string{"a", "b"}}
	var out []string
	if err := Do(t.Context(), transport, call, &out); err != nil || strings.Join(out, " ") != "a b" {
		t.Errorf("got %q, %v", out, err)
	}
	call.Path = "/refused"
	var refusal *Refusal
	if err := Do(t.Context(), transport, call, nil); !errors.As(err, &refusal) || !errors.Is(err, api.MemberRemoved) || !refusal.Excluded || refusal.Date.IsZero() {
		t.Errorf("the refusal is %+v", err)
	}
	s.Close()
	if err := Do(t.Context(), transport, call, nil); !errors.As(err, new(*ConnectionError)) {
		t.Errorf("without an answer the error is %T %v", err, err)
	}
}

func TestPoolRefusesAServerWithAnotherKey(t *testing.T) {
	s := serve(t, func(w http.ResponseWriter, _ *http.Request) { io.WriteString(w, `{"type":"sync"}`) })
	pool := newPool(t)
	call := Call{Method: http.MethodGet, Address: s.row.Address, Path: "/"}
	other := *s.row
	other.Fingerprint = newPair(t).Fingerprint()
	if err := Do(t.Context(), pool.To(&other), call, nil); !errors.Is(err, api.FingerprintMatch) {
		t.Errorf("a server with another key: %v", err)
	}
	if err := Do(t.Context(), pool.To(s.row), call, nil); err != nil { // with the new row of that member
		t.Errorf("the member itself: %v", err)
	}
}

// A console or a file goes from the member that has it through the member that the client has asked.
func TestStreamsGoThroughAMember(t *testing.T) {
	s := serve(t, func(w http.ResponseWriter, r *http.Request) {
		if r.Header.Get("Upgrade") == "" {
			n, _ := io.Copy(io.Discard, r.Body)
			io.CopyN(w, endless{}, n)
			return
		}
		if r.Header.Get("Upgrade") == "sftp" {
			conn, _, err := http.NewResponseController(w).Hijack()
			if err != nil {
				return
			}
			defer conn.Close()
			io.WriteString(conn, "HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: sftp\r\n\r\nfiles")
			return
		}
		conn, err := websocket.Accept(w, r, nil)
		if err != nil {
			return
		}
		defer conn.CloseNow()
		for {
			kind, data, err := conn.Read(r.Context())
			if err != nil || conn.Write(r.Context(), kind, data) != nil {
				return
			}
		}
	})
	pool := newPool(t)
	front := httptest.NewServer(&httputil.ReverseProxy{
		Transport: pool.To(s.row), FlushInterval: -1,
		Rewrite: func(r *httputil.ProxyRequest) { r.SetURL(&url.URL{Scheme: "https", Host: s.row.Address}) },
	})
	defer front.Close()

	const size = 8 << 20
	resp, err := http.Post(front.URL, "application/octet-stream", io.LimitReader(endless{}, size))
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	if n, err := io.Copy(io.Discard, resp.Body); n != size || err != nil {
		t.Errorf("%d of %d bytes came back: %v", n, size, err)
	}

	req, err := http.NewRequest(http.MethodGet, front.URL, nil)
	if err != nil {
		t.Fatal(err)
	}
	req.Header = http.Header{"Connection": {"Upgrade"}, "Upgrade": {"sftp"}}
	resp, err = http.DefaultTransport.RoundTrip(req)
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	if text, err := io.ReadAll(resp.Body); resp.StatusCode != http.StatusSwitchingProtocols || string(text) != "files" || err != nil {
		t.Errorf("of another protocol came %s, %q, %v", resp.Status, text, err)
	}

	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	conn, _, err := websocket.Dial(ctx, front.URL, nil)
	if err != nil {
		t.Fatal(err)
	}
	defer conn.CloseNow()
	for _, text := range []string{"hello", "again"} {
		if err := conn.Write(ctx, websocket.MessageText, []byte(text)); err != nil {
			t.Fatal(err)
		}
		if _, got, err := conn.Read(ctx); err != nil || string(got) != text {
			t.Errorf("got %q, %v", got, err)
		}
	}
}

// endless is a file without an end.
type endless struct{}

func (endless) Read(p []byte) (int, error) { return len(p), nil }

func TestQueuedRequestsShareNoConnection(t *testing.T) {
	const requests = 8
	var arrived, answered sync.WaitGroup
	var connections sync.Map
	arrived.Add(requests)
	s := serve(t, func(_ http.ResponseWriter, r *http.Request) {
		if _, isShared := connections.LoadOrStore(r.RemoteAddr, true); isShared || r.ProtoMajor != 2 {
			t.Errorf("a request has used %s from %s", r.Proto, r.RemoteAddr)
		}
		arrived.Done()
		arrived.Wait()
	})
	transport := newPool(t).Pinned("two", s.row.Fingerprint)
	defer transport.CloseIdleConnections()
	for range requests {
		answered.Go(func() {
			r, _ := http.NewRequestWithContext(Queued(t.Context()), http.MethodPost, s.URL, io.MultiReader(strings.NewReader("archive")))
			response, err := transport.RoundTrip(r)
			if err != nil {
				t.Error(err)
				arrived.Done()
				return
			}
			response.Body.Close()
		})
	}
	answered.Wait()
}
