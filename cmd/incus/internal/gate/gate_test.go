package gate

import (
	"bytes"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/sha256"
	"crypto/x509"
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/golang-jwt/jwt/v5"

	"incusd/internal/shared/bearertoken"
)

// forwarded is the status of every response of the server behind the gate.
const forwarded = http.StatusTeapot

// newGate returns a gate before a server whose clock is ahead by skew, and the token of its link.
func newGate(t *testing.T, skew time.Duration) (*Gate, string) {
	g := New(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if len(r.Header) > 0 {
			t.Errorf("the server gets %v", r.Header)
		}
		w.Header().Set("Date", time.Now().Add(skew).UTC().Format(http.TimeFormat))
		w.WriteHeader(forwarded)
	}), "/ui/")
	return g, strings.TrimPrefix(g.Link(), "/ui/#token=")
}

type browser struct {
	t    *testing.T
	key  *ecdsa.PrivateKey
	der  []byte
	skew time.Duration
}

func newBrowser(t *testing.T) *browser {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	der, err := x509.CreateCertificate(rand.Reader, &x509.Certificate{}, &x509.Certificate{}, key.Public(), key)
	if err != nil {
		t.Fatal(err)
	}
	return &browser{t: t, key: key, der: der}
}

func (b *browser) sign(claims bearertoken.Claims) string {
	claims.Subject = fmt.Sprintf("%x", sha256.Sum256(b.der))
	claims.ExpiresAt = jwt.NewNumericDate(time.Now().Add(b.skew + 2*time.Minute))
	text, err := jwt.NewWithClaims(jwt.SigningMethodES256, claims).SignedString(b.key)
	if err != nil {
		b.t.Fatal(err)
	}
	return text
}

func (b *browser) header(request string) http.Header {
	return http.Header{"Authorization": {"Bearer " + b.sign(bearertoken.Claims{Request: request})}, "Origin": {"http://127.0.0.1:81"}}
}

func (b *browser) logIn(g *Gate, token string) int {
	const request = "POST /1.0/certificates"
	body, _ := json.Marshal(map[string]any{"trust_token": token, "certificate": b.der})
	proof := b.sign(bearertoken.Claims{Request: request, Redeems: fmt.Sprintf("%x", sha256.Sum256([]byte(token)))})
	return ask(b.t, g, request, http.Header{"Authorization": {"Bearer " + proof}}, body).Code
}

func ask(t *testing.T, g *Gate, request string, header http.Header, body []byte) *httptest.ResponseRecorder {
	method, path, _ := strings.Cut(request, " ")
	r, w := httptest.NewRequest(method, "http://127.0.0.1:81"+path, bytes.NewReader(body)), httptest.NewRecorder()
	r.Header = header
	g.ServeHTTP(w, r)
	if cookie := w.Header().Get("Set-Cookie"); cookie != "" {
		t.Errorf("%s sets the cookie %s", request, cookie)
	}
	return w
}

func TestLinkAdmitsOneBrowser(t *testing.T) {
	g, token := newGate(t, 0)
	first, second := newBrowser(t), newBrowser(t)
	withoutKey := &browser{t: t, key: second.key, der: first.der}
	got := []int{first.logIn(g, token+"x"), withoutKey.logIn(g, token), first.logIn(g, token), first.logIn(g, token), second.logIn(g, token)}
	if want := []int{403, 403, 200, 200, 403}; !slices.Equal(got, want) {
		t.Fatalf("the logins have the statuses %v, want %v", got, want)
	}
	const list, events = "GET /1.0/instances", "GET /1.0/events"
	socket := http.Header{"Sec-Websocket-Protocol": {"incus.bearer, " + first.sign(bearertoken.Claims{Request: events})}}
	for name, tt := range map[string]struct {
		request string
		header  http.Header
		want    int
	}{
		"a signed request":             {list, first.header(list), forwarded},
		"a signed new user":            {"POST /1.0/certificates", first.header("POST /1.0/certificates"), forwarded},
		"a signed WebSocket":           {events, socket, forwarded},
		"a file of the page":           {"GET /ui/main.js", http.Header{"Cookie": {"other=port"}}, forwarded},
		"the probe before a login":     {"GET /1.0", nil, 200},
		"no signature":                 {list, nil, 403},
		"another browser":              {list, second.header(list), 403},
		"another request's signature":  {"DELETE /1.0/instances/web", first.header(list), 403},
		"a signature for any request":  {list, first.header(""), 403},
		"the link's token":             {list, http.Header{"Authorization": {"Bearer " + token}}, 403},
		"a write below the page":       {"POST /ui/", nil, 403},
		"a path that leaves the page":  {"GET /ui/../1.0/instances", nil, 403},
		"the same, escaped":            {"GET /ui/%2e%2e/1.0/instances", nil, 403},
		"a path that ends in the page": {"GET /1.0/instances/..%2F..%2Fui/", nil, 403},
	} {
		if code := ask(t, g, tt.request, tt.header, nil).Code; code != tt.want {
			t.Errorf("%s: got %d, want %d", name, code, tt.want)
		}
	}
	if got := ask(t, g, events, socket, nil).Header().Get("Sec-WebSocket-Protocol"); got != "incus.bearer" {
		t.Errorf("the subprotocol is %q", got)
	}
}

func TestLinkExpiresButTheLoginLasts(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		unused, unusedToken := newGate(t, 0)
		used, token := newGate(t, 0)
		b := newBrowser(t)
		b.logIn(used, token)
		early := b.header("GET /1.0/instances")
		time.Sleep(LinkLifetime)
		if code := b.logIn(unused, unusedToken); code != 403 {
			t.Errorf("a late login: %d", code)
		}
		if code := ask(t, used, "GET /1.0/instances", early, nil).Code; code != 403 {
			t.Errorf("an expired request token: %d", code)
		}
		if code := ask(t, used, "GET /1.0/instances", b.header("GET /1.0/instances"), nil).Code; code != forwarded {
			t.Errorf("a later request: %d", code)
		}
	})
}

func TestRequestsAreDatedByTheServersClock(t *testing.T) {
	g, token := newGate(t, time.Hour)
	ask(t, g, "GET /ui/", nil, nil)
	date, err := http.ParseTime(ask(t, g, "GET /1.0", nil, nil).Header().Get("Date"))
	b := newBrowser(t)
	b.skew = time.Until(date)
	if code := b.logIn(g, token); err != nil || b.skew < 59*time.Minute || code != 200 {
		t.Errorf("the login with a skew of %s: %d, %v", b.skew, code, err)
	}
}
