package api

import (
	"context"
	"crypto/x509"
	"errors"
	"net/http"
	"strings"
	"testing"

	"incusd/api"
	"incusd/internal/raftstore"
	"incusd/internal/state"
	"incusd/internal/trust"
)

// lag keeps the member's own copy of the state as it is, until something newer is read.
func (b *fixture) lag() { b.lagAt(b.store.view()) }

// lagAt makes an earlier view the member's own copy. With nil the copy catches up.
func (b *fixture) lagAt(view *raftstore.View) {
	b.store.mu.Lock()
	defer b.store.mu.Unlock()
	b.store.behind = view
}

// lags returns the view at which the copy stays; nil if it has caught up.
func (b *fixture) lags() *raftstore.View {
	b.store.mu.Lock()
	defer b.store.mu.Unlock()
	return b.store.behind
}

// distrust removes a client's certificate.
func (b *fixture) distrust(cert *x509.Certificate) {
	b.t.Helper()
	b.mustPropose(state.KindCertificateRemove, state.CertificateRemove{Fingerprint: trust.Fingerprint(cert)})
}

// A member that lags still trusts a caller who lost rights a moment ago. The handler may read a newer state, in which
// the objects belong to somebody else. No route may show that to the caller.
func TestNoRouteShowsANewerStateThanTheRightsOfTheCaller(t *testing.T) {
	b := newFixture(t)
	b.inEachProject()
	served := 0
	for _, route := range Routes() {
		if route.Method != http.MethodGet || route.Path == "/1.0/events" {
			continue // this route checks the rights before each event
		}
		for _, kind := range []Callers{RestrictedClient, Client, Metrics} {
			if route.Who&kind == 0 {
				continue
			}
			cert := map[Callers]func() *x509.Certificate{
				RestrictedClient: func() *x509.Certificate { return b.trustClient(true, "default") },
				Client:           func() *x509.Certificate { return b.trustClient(false) },
				Metrics:          b.trustMetrics,
			}[kind]()
			path := strings.NewReplacer("{name}", "default", "{type}", "custom", "{volume}", "v").Replace(route.Path)
			path = strings.NewReplacer("storage-pools/default", "storage-pools/local", "networks/default", "networks/br0",
				"members/default", "members/none").Replace(path)
			b.lag()
			b.distrust(cert)
			w := b.do(request{method: "GET", path: path, cert: cert})
			if b.lags() != nil {
				b.lagAt(nil)
				continue // the answer had nothing newer than the rights
			}
			served++
			if w.Code != http.StatusForbidden {
				t.Errorf("%s: a %s who lost its rights gets %d %s", path, kind, w.Code, w.Body)
			}
		}
	}
	if served < 30 {
		t.Errorf("only %d calls have read something", served)
	}
}

// Somebody else gets the name of a project while a member lags.
func TestFormerOwnerOfAProjectDoesNotSeeALaterProjectOfThatName(t *testing.T) {
	b := newFixture(t)
	b.send("POST", "/1.0/projects", `{"name":"web"}`, 201)
	cert := b.trustClient(true, "web")
	b.lag()
	b.mustPropose(state.KindProjectDelete, state.ProjectDelete{Name: "web"})
	b.mustPropose(state.KindProjectCreate, state.ProjectCreate{Project: state.Project{Name: "web", Config: map[string]string{state.ProjectFeatureProfiles: "true"}}})
	b.mustPropose(state.KindProfileCreate, state.ProfileCreate{Profile: state.Profile{Project: "web", Name: "secrets"}})
	for _, path := range []string{"/1.0/profiles/secrets?project=web", "/1.0/profiles/other?project=web"} {
		behind := b.lags()
		wantRefusal(t, b.do(request{method: "GET", path: path, cert: cert}), 403, api.NotAuthorized, "not authorized any more")
		b.lagAt(behind)
	}
}

// A member that lags must not refuse a caller who was given more rights a moment ago.
func TestNewRightsCountAtOnceOnAMemberThatLags(t *testing.T) {
	b := newFixture(t)
	b.inEachProject()
	for _, step := range []struct {
		projects []string
		calls    []request
	}{
		{[]string{"web", "shop"}, []request{
			{method: "GET", path: "/1.0/profiles/p?project=shop"},
			{method: "PATCH", path: "/1.0/profiles/p?project=shop", body: `{"description":"d"}`},
			{method: "GET", path: "/1.0/projects/shop"},
		}},
		{nil, []request{{method: "GET", path: "/1.0/warnings"}, {method: "POST", path: "/1.0/cluster/groups", body: `{"name":"g"}`}}},
	} {
		for _, call := range step.calls {
			call.cert = b.trustClient(true, "web")
			row, _ := b.store.Local().Certificate(trust.Fingerprint(call.cert))
			next := *row
			next.Projects, next.Restricted = step.projects, step.projects != nil
			b.lag()
			b.mustPropose(state.KindCertificateUpdate, state.CertificateUpdate{Fingerprint: next.Fingerprint, Certificate: next})
			if w := b.do(call); w.Code == http.StatusForbidden || w.Code >= 500 {
				t.Errorf("%s %s: %d %s", call.method, call.path, w.Code, w.Body)
			}
		}
	}
	if got := get[api.Profile](b, "/1.0/profiles/p?project=shop"); got.Description != "d" {
		t.Errorf("%+v", got)
	}
}

// Some calls change only this machine. They are not replicated commands, so the store cannot judge their caller.
func TestFormerAdministratorChangesNothingByAMemberThatLags(t *testing.T) {
	b := newCluster(t, "node1", "node2")
	joining := b.admit("node3", "10.0.0.3:8443")
	op, goOn := b.run(true)
	defer close(goOn)
	leader := b.store.leader
	b.server.cfg.Join = func(context.Context, api.ClusterPut, *api.EventRequestor, func(string)) error {
		t.Error("it joins")
		return nil
	}
	for _, call := range []request{
		{method: "PUT", path: "/1.0", body: `{"config":{}}`},
		{method: "PATCH", path: "/1.0", body: `{"config":{"core.metrics_address":"127.0.0.1:9100"}}`},
		{method: "PUT", path: "/1.0/cluster", body: `{"enabled":true,"server_name":"x","cluster_token":"x"}`},
		{method: "DELETE", path: "/1.0/cluster/members/node3?pending=1"},
		{method: "DELETE", path: operationURL(op.ID())},
		{method: "PUT", path: "/internal/cluster/address", body: `{"address":"127.0.0.9:8443"}`},
		{method: "POST", path: "/internal/cluster/transfer-leader", body: `{"member":"node2"}`},
	} {
		call.cert = b.trustClient(false)
		b.lag()
		b.distrust(call.cert)
		wantRefusal(t, b.do(call), 403, api.NotAuthorized, "not authorized any more")
	}
	if len(b.settings.values) != 2 || len(b.daemon.moves) != 0 || b.store.leader != leader || op.API().StatusCode != api.Running {
		t.Errorf("settings %v, moves %v, leader %s, operation %s", b.settings.values, b.daemon.moves, b.store.leader, op.API().Status)
	}
	if _, there := b.store.Local().Member(joining.ID); !there {
		t.Error("the join was ended")
	}
}

// A client that deletes its own certificate gets the answer that it was done.
func TestClientThatDeletesItsOwnCertificateIsAnswered(t *testing.T) {
	b := newFixture(t)
	for _, restricted := range []bool{true, false} {
		cert := b.trustClient(restricted, "default")
		w := b.do(request{method: "DELETE", path: "/1.0/certificates/" + trust.Fingerprint(cert), cert: cert})
		if w.Code != http.StatusOK {
			t.Errorf("restricted %t: %d %s", restricted, w.Code, w.Body)
		}
	}
}

// If something could not be made, it is removed again, even if its author has lost all rights meanwhile.
func TestFailedVolumeIsRemovedEvenIfItsAuthorLostAllRights(t *testing.T) {
	b := newFixture(t)
	b.send("POST", "/1.0/storage-pools", `{"name":"local","driver":"dir"}`, 201)
	cert := b.trustClient(true, "default")
	b.volumeFails = func() error {
		b.distrust(cert)
		return errors.New("'/pools/local/custom/default_v' is there already")
	}
	w := b.do(request{method: "POST", path: "/1.0/storage-pools/local/volumes", body: `{"name":"v","type":"custom"}`, cert: cert})
	wantRefusal(t, w, 500, api.EntityFailed, "'…' is there already")
	if got := get[[]string](b, "/1.0/storage-pools/local/volumes"); len(got) != 0 {
		t.Errorf("%v is left", got)
	}
}
