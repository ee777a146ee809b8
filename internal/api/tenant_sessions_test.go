package api

import (
	"crypto/tls"
	"crypto/x509"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"incusd/api"
	"incusd/internal/trust"
)

// openSFTP opens a session of the client, and returns a channel that is closed when the server ends it.
func (s shop) openSFTP(path string) <-chan struct{} {
	s.t.Helper()
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		r.TLS = &tls.ConnectionState{PeerCertificates: []*x509.Certificate{s.cert}}
		s.handlers[TLSListener].ServeHTTP(w, r)
	}))
	s.t.Cleanup(server.Close)
	req, err := http.NewRequest(http.MethodGet, server.URL+path+"/sftp?project=shop", nil)
	if err != nil {
		s.t.Fatal(err)
	}
	req.Header = http.Header{"Connection": {"Upgrade"}, "Upgrade": {"sftp"}}
	resp, err := http.DefaultTransport.RoundTrip(req)
	if err != nil || resp.StatusCode != http.StatusSwitchingProtocols {
		s.t.Fatalf("%s: %v, %v", path, resp, err)
	}
	s.t.Cleanup(func() { resp.Body.Close() })
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		_, _ = io.Copy(io.Discard, resp.Body)
	}()
	return ended
}

func TestSessionsOfARestrictedClientEndWithItsAccess(t *testing.T) {
	const path = "/1.0/instances/plain"
	hostDisk := `{"devices":{"host":{"type":"disk","path":"/mnt","source":"` + t.TempDir() + `"}}}`
	for name, c := range map[string]struct {
		change  func(shop)
		refusal string
	}{
		"device":  {func(s shop) { s.admin("PATCH", path, hostDisk) }, "access to the host"},
		"profile": {func(s shop) { s.admin("PATCH", "/1.0/profiles/default", hostDisk) }, "access to the host"},
		"revoked": {func(s shop) { s.send("DELETE", "/1.0/certificates/"+trust.Fingerprint(s.cert), "", 200) }, "not authorized any more"},
	} {
		t.Run(name, func(t *testing.T) {
			s := newShop(t, false)
			s.want("", "POST", shopVolumes, `{"name":"data","type":"custom"}`)
			s.want("", "PATCH", path, `{"devices":{"d":{"type":"disk","pool":"local","source":"data","path":"/d"}}}`)
			s.want("", "PUT", path+"/state", `{"action":"start"}`)
			open := func(resource, body string) api.Operation {
				w := s.do(request{method: "POST", path: path + resource + "?project=shop", body: body, cert: s.cert})
				return metadata[api.Operation](t, w, http.StatusAccepted)
			}
			exec, console := open("/exec", `{"command":["sh"],"wait-for-websocket":true}`), open("/console", `{}`)
			files := map[string]<-chan struct{}{"instance": s.openSFTP(path), "volume": s.openSFTP(shopVolumes + "/custom/data")}

			c.change(s)
			for kind, ended := range files {
				select {
				case <-ended:
				case <-time.After(10 * time.Second):
					t.Errorf("the SFTP session of the %s is still open", kind)
				}
			}
			for _, op := range []api.Operation{exec, console} {
				if op = s.finish(op); !strings.Contains(op.Err, c.refusal) {
					t.Errorf("%s: %q", op.Description, op.Err)
				}
			}
		})
	}
}

func TestRestrictedClientCannotFeedAContainerThatWasStartedWithAccessToTheHost(t *testing.T) {
	s := newShop(t, false)
	const path, volume, change = "/1.0/instances/plain", shopVolumes + "/custom/data", `{"config":{"environment.A":"b"}}`
	s.want("", "POST", shopVolumes, `{"name":"data","type":"custom"}`)
	s.admin("PATCH", path, `{"devices":{"d":{"type":"disk","pool":"local","source":"data","path":"/d"}}}`)
	s.admin("PATCH", "/1.0/profiles/default", `{"config":{"raw.lxc":"lxc.cap.drop="}}`)
	s.admin("PUT", path+"/state", `{"action":"start"}`)
	s.admin("PUT", "/1.0/profiles/default", "{"+onLocal+"}")

	s.want("access to the host", "PATCH", "/1.0/profiles/default", change)
	s.want("cannot write to the volume", "GET", volume+"/sftp", "")
	s.want("", "PUT", path+"/state", `{"action":"stop","force":true}`)
	s.want("", "PUT", path+"/state", `{"action":"start"}`)
	s.want("", "PATCH", "/1.0/profiles/default", change)
}

func TestRestrictedClientCannotSupplyTheMissingVolumeOfAPrivilegedContainer(t *testing.T) {
	s := newShop(t, false)
	const refusal = "cannot write to the volume"
	s.admin("PATCH", "/1.0/instances/plain", `{"config":{"security.privileged":"true"},
		"devices":{"d":{"type":"disk","pool":"local","source":"data","path":"/d","required":"false"}}}`)
	s.want("", "POST", shopVolumes, `{"name":"own","type":"custom"}`)
	s.want(refusal, "POST", shopVolumes, `{"name":"data","type":"custom","source":{"type":"copy","name":"own"}}`)
	s.want(refusal, "POST", shopVolumes+"/custom/own", `{"name":"data"}`)
	s.want("", "POST", shopVolumes+"/custom/own", `{"name":"other"}`)
}
