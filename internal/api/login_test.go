package api

import (
	"crypto/elliptic"
	"crypto/sha256"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/golang-jwt/jwt/v5"

	"incusd/api"
	"incusd/internal/shared/bearertoken"
	"incusd/internal/state"
	"incusd/internal/trust"
)

// A page has a key that it cannot use in a TLS handshake.
type page struct {
	*trust.KeyPair
	fixture *fixture
}

func (b *fixture) newPage(curve elliptic.Curve) page {
	pair, err := trust.GenerateOn(curve, b.clock, trust.Client)
	if err != nil {
		b.t.Fatal(err)
	}
	return page{pair, b}
}

func (p page) claims(method, path string) bearertoken.Claims {
	expiry := jwt.NewNumericDate(p.fixture.clock.Add(2 * time.Minute))
	registered := jwt.RegisteredClaims{Subject: p.Fingerprint(), ExpiresAt: expiry}
	return bearertoken.Claims{RegisteredClaims: registered, Request: method + " " + path}
}

func (p page) sign(claims bearertoken.Claims) string {
	text, err := jwt.NewWithClaims(jwt.SigningMethodES256, claims).SignedString(p.TLS.PrivateKey)
	if err != nil {
		p.fixture.t.Fatal(err)
	}
	return text
}

func withBearer(method, path, token string, body any) request {
	return request{method: method, path: path, untrusted: true, body: body, header: map[string]string{"Authorization": "Bearer " + token}}
}

func (p page) request(method, path string, body any) request {
	return withBearer(method, path, p.sign(p.claims(method, path)), body)
}

func (p page) proof(token *api.CertificateAddToken) bearertoken.Claims {
	claims := p.claims("POST", "/1.0/certificates")
	claims.Redeems = fmt.Sprintf("%x", sha256.Sum256([]byte(token.String())))
	return claims
}

func (p page) loginWith(token *api.CertificateAddToken, proof string) request {
	body := map[string]any{"trust_token": token.String(), "certificate": string(p.CertPEM), "restricted": false}
	return withBearer("POST", "/1.0/certificates", proof, body)
}

func (p page) login(token *api.CertificateAddToken) request {
	return p.loginWith(token, p.sign(p.proof(token)))
}

func (b *fixture) tenantPage() page {
	token, _ := b.invitation(`{"name":"phone","type":"client","restricted":true,"projects":["default"],"token":true}`)
	p := b.newPage(elliptic.P256())
	b.wantStatusOf(p.login(token), http.StatusCreated)
	return p
}

func (b *fixture) wantStatusOf(req request, status int) {
	b.t.Helper()
	if w := b.do(req); w.Code != status {
		b.t.Fatalf("%s %s: want %d, got %s", req.method, req.path, status, w.Body)
	}
}

func TestPageRedeemsATokenOnlyWithAProofOfItsKey(t *testing.T) {
	b := newCluster(t, "node1")
	token, _ := b.invitation(`{"name":"phone","type":"client","token":true}`)
	otherToken, _ := b.invitation(`{"name":"desk","type":"client","token":true}`)
	p, other := b.newPage(elliptic.P256()), b.newPage(elliptic.P256())
	unbound, expired, lasting := p.proof(token), p.proof(token), p.proof(token)
	unbound.Request = ""
	expired.ExpiresAt = jwt.NewNumericDate(b.clock)
	lasting.ExpiresAt = jwt.NewNumericDate(b.clock.Add(time.Hour))
	for proof, cause := range map[string]string{
		"x":                         "malformed",
		strings.Repeat("x", 5000):   "too long",
		other.sign(p.proof(token)):  "signature is invalid",
		p.sign(other.proof(token)):  "invalid subject",
		p.sign(p.proof(otherToken)): "not signed for this redemption",
		p.sign(unbound):             "not signed for this redemption",
		p.sign(expired):             "expired",
		p.sign(lasting):             "must expire within",

		p.sign(p.claims("POST", "/1.0/certificates")): "not signed for this redemption",
	} {
		wantRefusal(t, b.do(p.loginWith(token, proof)), 403, api.NotAuthorized, cause)
	}
	wantRefusal(t, b.do(p.loginWith(token, "")), 400, api.BadRequest, "No client certificate provided")
	wantRefusal(t, b.do(b.newPage(elliptic.P521()).loginWith(token, "x")), 403, api.NotAuthorized, "not ECDSA P-256")
	b.wantKind("without a proof", p.Cert, Untrusted)

	login := p.login(token)
	login.cert = other.Cert // the browser may present an unrelated certificate
	b.wantStatusOf(login, http.StatusCreated)
	b.wantStatusOf(login, http.StatusCreated) // the first response was lost
	b.wantKind("the page", p.Cert, Client)
	b.wantKind("the connection", other.Cert, Untrusted)
	wantRefusal(t, b.do(other.login(token)), 403, api.TokenUsed, "has been used")

	b.mustPropose(state.KindCertificateRemove, state.CertificateRemove{Fingerprint: p.Fingerprint()})
	wantRefusal(t, b.do(login), 403, api.TokenUsed, "has been used")
}

func TestPageCannotLogInUnderAnAuthority(t *testing.T) {
	b := newCluster(t, "node1")
	sign := b.authority()
	token, _ := b.invitation(`{"name":"phone","type":"client","token":true}`)
	wantRefusal(t, b.do(b.newPage(elliptic.P256()).login(token)), 400, api.CertInvalid, "requires certificates from its CA")
	b.wantStatusOf(redeemBy(token, sign()), http.StatusCreated)
}

func TestRequestTokenOpensOnlyItsRequest(t *testing.T) {
	b := newCluster(t, "node1")
	p := b.tenantPage()
	const path = "/1.0/profiles/default?project=default"
	token := p.sign(p.claims("GET", path))
	b.wantStatusOf(withBearer("GET", path, token, nil), http.StatusOK)
	b.wantStatusOf(withBearer("GET", "/1.0/profiles/%64efault?project=default", token, nil), http.StatusOK)
	b.wantStatusOf(withBearer("PATCH", path, token, "{}"), http.StatusForbidden)
	b.wantStatusOf(withBearer("GET", "/1.0/profiles/default", token, nil), http.StatusForbidden)
	b.wantStatusOf(withBearer("GET", "/1.0/profiles?project=default", token, nil), http.StatusForbidden)
	b.clock = b.clock.Add(2 * time.Minute)
	b.wantStatusOf(withBearer("GET", path, token, nil), http.StatusForbidden)
}

func TestStreamOutlastsItsRequestTokenButNotARevocation(t *testing.T) {
	b := newCluster(t, "node1")
	p := b.tenantPage()
	r := httptest.NewRequest("GET", "https://node1/1.0/events", nil)
	r.Header.Set(headerSubprotocol, "incus.bearer, "+p.sign(p.claims("GET", "/1.0/events")))
	c, err := b.server.authenticate(r, TLSListener)
	if err != nil || c.kind != RestrictedClient {
		t.Fatalf("the caller is %v: %v", c.kind, err)
	}
	tomorrow := b.clock.Add(24 * time.Hour)
	if !c.isStillAuthorized(b.store.Local(), tomorrow) || c.requestor().Standing.Until.Before(tomorrow) {
		t.Error("the permissions end with the token")
	}
	b.mustPropose(state.KindCertificateRemove, state.CertificateRemove{Fingerprint: p.Fingerprint()})
	if c.isStillAuthorized(b.store.Local(), b.clock) {
		t.Error("the permissions outlast the certificate")
	}
}

func TestPageOfATenantOnlyDeletesItsOwnCertificate(t *testing.T) {
	b := newCluster(t, "node1")
	p, other := b.tenantPage(), b.tenantPage()
	own := "/1.0/certificates/" + p.Fingerprint()
	replacement := map[string]any{"certificate": string(newPair(t, trust.Client).CertPEM)}
	wantRefusal(t, b.do(p.request("PATCH", own, replacement)), 403, api.NotAuthorized, "cannot be changed")
	wantRefusal(t, b.do(p.request("DELETE", "/1.0/certificates/"+other.Fingerprint(), nil)), 403, api.NotAuthorized, "cannot be deleted")
	b.wantStatusOf(p.request("DELETE", own, nil), http.StatusOK)
	b.wantKind("after the logout", p.Cert, Untrusted)
}
