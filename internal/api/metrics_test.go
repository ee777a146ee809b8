package api

import (
	"crypto/tls"
	"crypto/x509"
	"net/http/httptest"
	"strings"
	"testing"

	"incusd/internal/trust"
)

// The metrics listener asks for the same certificates, and serves nothing but the metrics.
func TestTheMetricsListenerIsForMetricsAlone(t *testing.T) {
	b := newCluster(t, "node1", "node2")
	handler := b.server.MetricsHandler()
	for _, test := range []struct {
		cert         *x509.Certificate
		method, path string
		code         int
		says         string
	}{
		{b.trustMetrics(), "GET", "/1.0/metrics", 200, "incus_cluster_members"},
		{b.trustClient(false), "GET", "/1.0/metrics", 200, "# EOF"},
		{nil, "GET", "/1.0/metrics", 403, "not authorized"},
		{nil, "GET", "/healthz", 200, "ok"},
		{nil, "GET", "/readyz", 200, "ok"},
		{nil, "GET", "/", 200, "/1.0"},
		{nil, "GET", "/1.0", 200, `"auth":"untrusted"`},
		{b.trustClient(false), "PUT", "/1.0", 501, "not implemented"},
		{b.trustClient(false), "GET", "/1.0/cluster/members", 404, "not found"},
		{b.certificate("node2"), "GET", "/internal/cluster/report", 404, "not found"},
		{nil, "POST", "/1.0/certificates", 404, "not found"},
	} {
		r := httptest.NewRequestWithContext(b.ctx, test.method, "https://node1:9100"+test.path, strings.NewReader("{}"))
		r.TLS = &tls.ConnectionState{}
		if test.cert != nil {
			r.TLS.PeerCertificates = []*x509.Certificate{test.cert}
		}
		w := httptest.NewRecorder()
		handler.ServeHTTP(w, r)
		if w.Code != test.code || !strings.Contains(w.Body.String(), test.says) {
			t.Errorf("%s %s: %d %s", test.method, test.path, w.Code, w.Body)
		}
	}
}

// A restricted client cannot see what others do in their projects, and cannot count it either.
func TestRestrictedClientCannotNoticeChangesInOtherProjects(t *testing.T) {
	b := newCluster(t, "node1", "node2")
	cert := b.trustClient(true, "default")
	names := strings.NewReplacer("{fingerprint}", trust.Fingerprint(cert), "{type}", "custom", "members/{name}", "members/node1", "{name}", "default")
	answers := func() (all []string) {
		for _, route := range Routes() {
			if route.Method != "GET" || route.Who&RestrictedClient == 0 || route.Path == "/1.0/cluster/members/{name}/state" {
				continue // these values are measured, and differ each time
			}
			all = append(all, route.Path+": "+b.do(request{method: "GET", path: names.Replace(route.Path) + "?recursion=1", cert: cert}).Body.String())
		}
		return all
	}
	before := answers()
	b.send("POST", "/1.0/projects", `{"name":"web"}`, 201)
	b.send("POST", "/1.0/profiles?project=web", `{"name":"p"}`, 201)
	for i, after := range answers() {
		if after != before[i] {
			t.Errorf("before\n%s\nafter\n%s", before[i], after)
		}
	}
	if w := b.do(request{method: "GET", path: "/1.0/metrics", cert: cert}); !strings.Contains(w.Body.String(), `incus_cluster_members{status="online"} 2`) {
		t.Errorf("it gets %s", w.Body)
	}
	if w := b.do(request{method: "GET", path: "/1.0/metrics", cert: b.trustMetrics()}); !strings.Contains(w.Body.String(), "incus_cluster_applied_index") {
		t.Errorf("Prometheus gets %s", w.Body)
	}
}

func TestRequestsAreCountedByRouteAndNoCallerAddsSeries(t *testing.T) {
	b := newCluster(t, "node1")
	for _, name := range []string{"OWN1", "OWN2"} {
		b.do(request{method: "GET", path: "/1.0/profiles/" + name})
		b.do(request{method: name, path: "/" + name, untrusted: true})
	}
	text := b.do(request{method: "GET", path: "/1.0/metrics"}).Body.String()
	for _, want := range []string{`{code="404",method="GET",route="/1.0/profiles/{name}"} 2`, `{code="404",method="other",route="other"} 2`} {
		if !strings.Contains(text, "incus_api_requests_total"+want) || strings.Contains(text, "OWN") {
			t.Errorf("want %s in\n%s", want, text)
		}
	}
}
