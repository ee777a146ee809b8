package clitest

import (
	"crypto/tls"
	"encoding/json"
	"io"
	"net/http"
	"path/filepath"
	"sync"
	"testing"

	"incusd/api"
	"incusd/client"
	"incusd/client/clienttest"
)

// A RemoteServer is a fake daemon on TLS. It accepts one trust token and trusts one client certificate.
type RemoteServer struct {
	*clienttest.Server
	Address, Fingerprint string
	Pair                 tls.Certificate

	mu                 sync.Mutex
	secret             string // of the unredeemed token
	TrustedFingerprint string // of the client certificate
	AddError           *api.Error
}

// NewRemoteServer starts a RemoteServer that accepts a token with that secret.
func NewRemoteServer(t *testing.T, secret string) *RemoteServer {
	t.Helper()
	f := &RemoteServer{Server: clienttest.New(t), Pair: clienttest.Pair(t, nil), secret: secret}
	f.Address = f.ServeTLS(t, f.Pair)
	f.Fingerprint = client.Fingerprint(f.Pair.Leaf)
	f.Handle("GET /1.0", func(w http.ResponseWriter, r *http.Request) {
		server := api.Server{}
		server.Auth, server.AuthMethods = "untrusted", []string{"tls"}
		if f.isTrusted(r) {
			server.Auth, server.APIExtensions, server.Config = "trusted", []string{"projects"}, api.ConfigMap{"user.x": "far"}
		}
		clienttest.Sync(w, server)
	})
	f.Handle("POST /1.0/certificates", func(w http.ResponseWriter, r *http.Request) {
		var post api.CertificatesPost
		data, _ := io.ReadAll(r.Body)
		_ = json.Unmarshal(data, &post)
		f.mu.Lock()
		defer f.mu.Unlock()
		token, err := api.ParseCertificateAddToken(post.TrustToken)
		if f.AddError != nil {
			clienttest.Error(w, f.AddError.Status(), f.AddError.Message, api.ErrorMetadata{Reason: f.AddError.Reason, Hint: f.AddError.NextStep()})
			return
		}
		if err != nil || token.Secret != f.secret || len(r.TLS.PeerCertificates) == 0 {
			clienttest.Error(w, 403, "No matching certificate add operation found", nil)
			return
		}
		f.secret, f.TrustedFingerprint = "", client.Fingerprint(r.TLS.PeerCertificates[0])
		clienttest.Sync(w, struct{}{})
	})
	f.Handle("GET /1.0/projects", f.TrustedOnly([]api.Project{{Name: "default"}, {Name: "shop"}}))
	f.Handle("GET /1.0/projects/default", f.TrustedOnly(api.Project{Name: "default"}))
	f.Handle("GET /1.0/cluster", f.TrustedOnly(api.Cluster{Enabled: true, ServerName: "far1"}))
	f.Handle("GET /1.0/cluster/members", f.TrustedOnly([]api.ClusterMember{{ServerName: "far1", Status: "Online"}}))
	return f
}

func (f *RemoteServer) isTrusted(r *http.Request) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	return r.TLS != nil && len(r.TLS.PeerCertificates) > 0 && client.Fingerprint(r.TLS.PeerCertificates[0]) == f.TrustedFingerprint
}

// TrustedOnly returns a handler that rejects all but the trusted client.
func (f *RemoteServer) TrustedOnly(response any) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		if !f.isTrusted(r) {
			clienttest.Error(w, 403, "not authorized", nil)
			return
		}
		clienttest.Sync(w, response)
	}
}

// Token returns an encoded trust token with the server's fingerprint and these addresses.
func (f *RemoteServer) Token(secret string, addresses ...string) string {
	return (&api.CertificateAddToken{ClientName: "laptop", Fingerprint: f.Fingerprint, Addresses: addresses, Secret: secret}).String()
}

// WithConfigDir returns a standalone fake daemon whose client has a configuration directory.
func WithConfigDir(t *testing.T) *Shell {
	t.Helper()
	s := Standalone(t, nil)
	s.Env["INCUS_CONF"] = filepath.Join(t.TempDir(), "incus")
	return s
}

// Body returns the body of the last request with that line.
func (f *RemoteServer) Body(line string) string {
	found := ""
	for _, r := range f.Requests() {
		if r.Line == line {
			found = r.Body
		}
	}
	return found
}
