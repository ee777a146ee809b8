package api

import (
	"crypto/x509"
	"strings"
	"testing"

	"incusd/api"
	"incusd/internal/state"
	"incusd/internal/trust"
)

func TestMetricsHaveTheRunningInstancesThatTheCallerMaySee(t *testing.T) {
	b := newCluster(t, "node1")
	b.mustPropose(state.KindEntityCreate, state.EntityCreate{ID: "p1", Kind: state.EntityPool, Name: "local", Type: "dir", MemberID: b.store.id})
	b.instance("c1", true)
	b.instance("c2", false)
	b.send("PATCH", "/1.0/profiles/default", `{"config":{"backups.schedule":"@daily"}}`, 200) // which fails without a repository
	b.send("POST", "/1.0/projects", `{"name":"web"}`, 201)
	limited := newPair(t, trust.Client)
	b.mustPropose(state.KindCertificateAdd, state.CertificateAdd{Certificate: state.Certificate{
		Fingerprint: limited.Fingerprint(), Name: "web", Type: api.CertificateMetrics, PEM: string(limited.CertPEM), AddedAt: b.clock,
		Restricted: true, Projects: []string{"web"},
	}})
	for _, tt := range []struct {
		who   string
		cert  *x509.Certificate
		query string
		sees  bool
	}{
		{"a metrics certificate", b.trustMetrics(), "", true},
		{"a metrics certificate", b.trustMetrics(), "?project=web", false},
		{"one of another project", limited.Cert, "", false},
		{"a client of the project", b.trustClient(true, "default"), "", true},
		{"a client of another project", b.trustClient(true, "web"), "?project=web", false},
	} {
		says := b.do(request{method: "GET", path: "/1.0/metrics" + tt.query, cert: tt.cert}).Body.String()
		if sees := strings.Contains(says, `incus_backup_failing{member="",project="default",subject="c2",type="instance"} 1`); sees != tt.sees {
			t.Errorf("%s%s sees the backups: %t\n%s", tt.who, tt.query, sees, says)
		}
		if sees := strings.Contains(says, `incus_memory_MemTotal_bytes{name="c1",project="default",type="container"} 1.048576e+06`); sees != tt.sees || strings.Contains(says, `name="c2"`) || !strings.HasSuffix(says, "# EOF\n") {
			t.Errorf("%s%s sees it: %t\n%s", tt.who, tt.query, sees, says)
		}
	}
}
