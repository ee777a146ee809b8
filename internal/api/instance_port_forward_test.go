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
	"incusd/internal/testenv/poll"
)

// forwardPort asks for a connection to port 80, and expects a status. It returns the connection, or the refusal.
func (b *fixture) forwardPort(cert *x509.Certificate, path string, status int) io.ReadCloser {
	b.t.Helper()
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		r.TLS = &tls.ConnectionState{PeerCertificates: []*x509.Certificate{cert}}
		b.handlers[TLSListener].ServeHTTP(w, r)
	}))
	b.t.Cleanup(server.Close)
	req, err := http.NewRequest(http.MethodPost, server.URL+path, strings.NewReader(`{"port":80}`))
	if err != nil {
		b.t.Fatal(err)
	}
	req.Header = http.Header{"Connection": {"Upgrade"}, "Upgrade": {"tcp"}}
	resp, err := server.Client().Transport.RoundTrip(req)
	if err != nil || resp.StatusCode != status {
		b.t.Fatalf("%s: %v, %v", path, resp, err)
	}
	b.t.Cleanup(func() { resp.Body.Close() })
	return resp.Body
}

func TestPortForwardNeedsAnUpgradeAnAddressAndAListener(t *testing.T) {
	b := newFixture(t)
	b.send("POST", "/1.0/storage-pools", `{"name":"local","driver":"dir"}`, 201)
	b.instance("c1", true)
	b.instance("stopped", false)
	upgrade := map[string]string{"Connection": "Upgrade", "Upgrade": "tcp"}
	for _, c := range []struct {
		name, body string
		header     map[string]string
		want       string
	}{
		{"c1", `{"port":80}`, nil, "Missing or invalid upgrade header"},
		{"c1", `{}`, upgrade, "Invalid port 0"},
		{"c1", `{"port":65536}`, upgrade, "Invalid port 65536"},
		{"c1", `{"address":"localhost","port":80}`, upgrade, `Invalid address "localhost"`},
		{"c1", `{"address":"fe80::1%eth0","port":80}`, upgrade, "Invalid address"},
		{"c1", `{"port":80}`, upgrade, "connection refused"},
		{"stopped", `{"port":80}`, upgrade, "Instance is not running"},
	} {
		w := b.do(request{method: "POST", path: "/1.0/instances/" + c.name + "/port-forward", body: c.body, header: c.header})
		wantRefusal(t, w, http.StatusBadRequest, api.BadRequest, c.want)
	}
}

func TestForwardedPortsOfARestrictedClientAreLimitedAndEndWithItsAccess(t *testing.T) {
	const instance, path = "/1.0/instances/plain", "/1.0/instances/plain/port-forward?project=shop"
	s := newShop(t, false)
	s.want("", "PUT", instance+"/state", `{"action":"start"}`)
	row, _ := s.store.view().InstanceNamed("shop", "plain")
	s.forwardPort(s.cert, path, http.StatusBadRequest) // a failed connection does not count
	s.machine.SetListening(row.ID, true)
	ended := make(chan struct{}, MaxPortForwards)
	for range MaxPortForwards {
		conn := s.forwardPort(s.cert, path, http.StatusSwitchingProtocols)
		go func() {
			_, _ = io.Copy(io.Discard, conn)
			ended <- struct{}{}
		}()
	}
	s.forwardPort(s.cert, path, http.StatusTooManyRequests)
	s.forwardPort(s.trustClient(false), path, http.StatusSwitchingProtocols)

	s.admin("PATCH", instance, `{"devices":{"host":{"type":"disk","path":"/mnt","source":"`+t.TempDir()+`"}}}`)
	isOver := func() bool { return len(ended) == MaxPortForwards && !s.server.limits.portForwards.InUse() }
	if err := poll.Until(time.Minute, poll.True(isOver)); err != nil {
		t.Errorf("%d connections have ended: %v", len(ended), err)
	}
}

func TestPortForwardWaitsWhileACopyFreezesTheContainer(t *testing.T) {
	b, id, _ := withAttachedVolume(t)
	b.through("PUT", "/1.0/instances/c1/state", `{"action":"start"}`)
	b.machine.SetListening(id, true)
	cert := b.trustClient(false)
	if err := b.machine.Hold(t.Context(), id); err != nil {
		t.Fatal(err)
	}
	defer time.AfterFunc(200*time.Millisecond, func() { _ = b.machine.Release(id) }).Stop()
	b.forwardPort(cert, "/1.0/instances/c1/port-forward", http.StatusSwitchingProtocols)
}
