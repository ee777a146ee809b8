package api

import (
	"context"
	"net/http"
	"strings"
	"testing"

	"incusd/api"
	"incusd/internal/server/operations"
	"incusd/internal/state"
	"incusd/internal/trust"
)

// withTenant returns a server with a bridge, and the instance "web" on it in the restricted project "red".
func withTenant(t *testing.T) *fixture {
	b := newFixture(t)
	b.send("POST", "/1.0/storage-pools", `{"name":"local","driver":"dir"}`, http.StatusCreated)
	b.send("POST", "/1.0/networks", `{"name":"br0","type":"bridge","config":{"ipv4.address":"10.77.0.1/24"}}`, http.StatusCreated)
	b.send("POST", "/1.0/projects", `{"name":"red","config":{"restricted":"true","restricted.networks.filtering":"false"}}`, http.StatusCreated)
	b.mustPropose(state.KindInstanceCreate, state.InstanceCreate{Instance: state.Instance{
		ID: "id-web", Project: "red", Name: "web", MemberID: b.store.id, Architecture: "x86_64", Profiles: []string{defaultName},
		Devices: map[string]map[string]string{"root": {"type": "disk", "path": "/", "pool": "local"}},
	}})
	b.mustPropose(state.KindInstanceSettle, state.InstanceSettle{ID: "id-web"})
	b.send("PATCH", redProfile, `{"devices":{"eth0":{"type":"nic","network":"br0","hwaddr":"10:66:6a:00:00:02","ipv4.address":"10.77.0.6"}}}`, 200)
	b.instance("c1", false)
	b.send("PATCH", "/1.0/instances/c1", `{"devices":{"eth0":{"type":"nic","network":"br0","ipv4.address":"10.77.0.5"}}}`, http.StatusOK)
	return b
}

const redProfile = "/1.0/profiles/default?project=red"

func TestProfileOfARestrictedProjectObeysTheRulesOfInstances(t *testing.T) {
	b := withTenant(t)
	for devices, want := range map[string]string{
		`"eth1":{"type":"nic","network":"br0"}`:                            "both are connected to same network",
		`"eth0":{"type":"nic","network":"br0","ipv4.address":"10.77.0.5"}`: "already defined on another NIC",
		`"eth0":{"type":"nic","network":"br0","host_name":"a\"b"}`:         "Invalid interface name",
	} {
		if w := b.do(request{method: "PATCH", path: redProfile, body: `{"devices":{` + devices + `}}`}); !strings.Contains(w.Body.String(), want) {
			t.Errorf("%s: %s", devices, w.Body)
		}
	}
}

func TestRestrictedCertificatesSeeOnlyTheirProjects(t *testing.T) {
	b := withTenant(t)
	leases := b.do(request{method: "GET", path: "/1.0/networks/br0/leases", cert: b.trustClient(true, defaultName)}).Body.String()
	if !strings.Contains(leases, `"c1"`) || strings.Contains(leases, `"web"`) {
		t.Errorf("the leases are %s", leases)
	}
	pair := newPair(t, trust.Client)
	b.mustPropose(state.KindCertificateAdd, state.CertificateAdd{Certificate: state.Certificate{
		Fingerprint: pair.Fingerprint(), Name: "m", Type: api.CertificateMetrics, PEM: string(pair.CertPEM), AddedAt: b.clock,
		Restricted: true, Projects: []string{"red"},
	}})
	if w := b.do(request{method: "GET", path: "/1.0/metrics", cert: pair.Cert}); w.Code != 200 || strings.Contains(w.Body.String(), "incus_replica_") {
		t.Errorf("the metrics are %s", w.Body)
	}
}

func TestOperationsOfATenantAreLimited(t *testing.T) {
	b := withTenant(t)
	end := make(chan struct{})
	defer close(end)
	wait := func(context.Context, *operations.Op) error { <-end; return nil }
	for range operations.MaxPerProject {
		if _, err := b.server.cfg.Operations.RunIn("red", "Waiting", nil, true, wait); err != nil {
			t.Fatal(err)
		}
	}
	change := request{method: "PATCH", path: redProfile, body: `{"description":"d"}`, cert: b.trustClient(true, "red")}
	if w := b.do(change); w.Code != http.StatusTooManyRequests {
		t.Errorf("the tenant gets %s", w.Body)
	}
	b.send("PATCH", redProfile, `{"description":"d"}`, http.StatusOK)
}
