package api

import (
	"crypto/tls"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"testing"

	"github.com/pkg/sftp"

	"incusd/api"
	"incusd/internal/state"
	"incusd/internal/trust"
)

// openFiles opens the files of the instance c1 as a trusted client.
func (b *fixture) openFiles(fingerprint string) *sftp.Client {
	b.t.Helper()
	cert := b.certs(fingerprint)
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		r.TLS = &tls.ConnectionState{PeerCertificates: cert}
		b.handlers[TLSListener].ServeHTTP(w, r)
	}))
	b.t.Cleanup(server.Close)
	req, err := http.NewRequest(http.MethodGet, server.URL+"/1.0/instances/c1/sftp", nil)
	if err != nil {
		b.t.Fatal(err)
	}
	req.Header = http.Header{"Connection": {"Upgrade"}, "Upgrade": {"sftp"}}
	resp, err := http.DefaultTransport.RoundTrip(req)
	if err != nil {
		b.t.Fatal(err)
	}
	conn, ok := resp.Body.(io.ReadWriteCloser)
	if !ok {
		b.t.Fatalf("got %s", resp.Status)
	}
	b.t.Cleanup(func() { conn.Close() })
	files, err := sftp.NewClientPipe(conn, conn)
	if err != nil {
		b.t.Fatal(err)
	}
	return files
}

func TestFilesAreServedWhileTheClientIsTrusted(t *testing.T) {
	b := newFixture(t)
	b.send("POST", "/1.0/storage-pools", `{"name":"local","driver":"dir"}`, 201)
	b.instance("c1", true)
	fingerprint := trust.Fingerprint(b.trustClient(false))
	files := b.openFiles(fingerprint)
	path := filepath.Join(t.TempDir(), "file")
	if err := os.WriteFile(path, []byte("text"), 0o600); err != nil {
		t.Fatal(err)
	}
	if info, err := files.Stat(path); err != nil || info.Size() != 4 {
		t.Errorf("got %v, %v", info, err)
	}
	b.mustPropose(state.KindCertificateRemove, state.CertificateRemove{Fingerprint: fingerprint})
	if err := files.Wait(); err == nil {
		t.Error("the connection has ended by itself")
	}
	if _, err := files.Stat(path); err == nil {
		t.Error("a client without a certificate still has the files")
	}
}

func TestFilesNeedAnUpgradeAndAnInstanceThatIsNotFrozen(t *testing.T) {
	b := newFixture(t)
	b.send("POST", "/1.0/storage-pools", `{"name":"local","driver":"dir"}`, 201)
	b.instance("c1", true)
	upgrade := map[string]string{"Connection": "Upgrade", "Upgrade": "sftp"}
	for _, wrong := range []map[string]string{nil, {"Connection": "Upgrade", "Upgrade": "websocket"}, {"Upgrade": "sftp"}} {
		wantRefusal(t, b.do(request{method: "GET", path: "/1.0/instances/c1/sftp", header: wrong}), 400, api.BadRequest, "Missing or invalid upgrade header")
	}
	wantRefusal(t, b.do(request{method: "GET", path: "/1.0/instances/c2/sftp", header: upgrade}), 404, api.NotFound, "Instance not found")
	if op := b.through("PUT", "/1.0/instances/c1/state", `{"action":"freeze"}`); op.Err != "" {
		t.Fatal(op.Err)
	}
	wantRefusal(t, b.do(request{method: "GET", path: "/1.0/instances/c1/sftp", header: upgrade}), 400, api.BadRequest, "Instance is frozen")
}
