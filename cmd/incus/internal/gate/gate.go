// Package gate restricts a proxy on a local port to one browser. Such a port is otherwise reachable by every user of the host and
// every page in the browser.
//
// The gate plays the server's part in the token login of the web interface. The page redeems the single-use token of a link for
// a key that only its origin can use, and signs each request with that key. The key never enters the cluster's trust store, so
// the login needs no quorum and ends with the process.
package gate

import (
	"crypto/rand"
	"crypto/subtle"
	"crypto/x509"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"strings"
	"sync/atomic"
	"time"

	"incusd/api"
	"incusd/internal/shared/bearertoken"
	"incusd/internal/shared/bounded"
)

// LinkLifetime is how long the link is valid.
const LinkLifetime = 10 * time.Minute

const (
	// maxLogin limits the body of a login, in bytes.
	maxLogin = 8 << 10
	// A page cannot set the headers of a WebSocket, so it offers two subprotocols: bearerProtocol, and then its request token.
	bearerProtocol    = "incus.bearer"
	headerSubprotocol = "Sec-WebSocket-Protocol"
)

// A Gate forwards the requests of the browser that has redeemed its link, and anybody's requests for the files of the page.
type Gate struct {
	next    http.Handler
	page    string
	token   string
	expires time.Time
	// browser is nil until the token is redeemed.
	browser atomic.Pointer[x509.Certificate]
	// skew is how far the server's clock is ahead, in nanoseconds. The page dates its request tokens by that clock.
	skew atomic.Int64
}

// New returns a gate in front of next, which serves the public files of the web interface below the path page.
func New(next http.Handler, page string) *Gate {
	token := fmt.Appendf(nil, `{"client_name":"webui","secret":%q}`, rand.Text()) // the page accepts only the form of a trust token
	return &Gate{next: next, page: page, token: base64.RawStdEncoding.EncodeToString(token), expires: time.Now().Add(LinkLifetime)}
}

// Link returns the path and the fragment of the link.
func (g *Gate) Link() string { return g.page + "#token=" + g.token }

// ServeHTTP implements http.Handler.
func (g *Gate) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	switch call := r.Method + " " + r.URL.Path; {
	case g.isPublic(r), g.isSigned(r):
		g.forward(w, r)
	case call == "GET /":
		http.Redirect(w, r, g.page, http.StatusFound)
	case call == "GET /1.0":
		g.respond(w, http.StatusOK, api.Response{Type: api.SyncResponse, Metadata: json.RawMessage(`{"auth":"untrusted"}`)})
	case call == "POST /1.0/certificates" && g.redeem(w, r):
		g.respond(w, http.StatusOK, api.Response{Type: api.SyncResponse})
	default:
		const refusal = "A link works once, in one browser, and for ten minutes. Get a new one: incus webui"
		g.respond(w, http.StatusForbidden, api.Response{Type: api.ErrorResponse, Code: http.StatusForbidden, Error: refusal})
	}
}

// isPublic reports whether r reads a file of the page, however the server decodes and cleans the path.
func (g *Gate) isPublic(r *http.Request) bool {
	return r.Method == http.MethodGet && strings.HasPrefix(r.URL.EscapedPath(), g.page) && !strings.Contains(r.URL.Path, "..")
}

// isSigned reports whether the browser has signed r for the server. A repeated login is for the gate.
func (g *Gate) isSigned(r *http.Request) bool {
	browser := g.browser.Load()
	if browser == nil {
		return false
	}
	claims, err := bearertoken.Verify(requestToken(r), browser, r, g.serverTime())
	return err == nil && claims.Request != "" && claims.Redeems == ""
}

// redeem admits the browser that posts the token with a proof of its key. The same browser may do so again.
func (g *Gate) redeem(w http.ResponseWriter, r *http.Request) bool {
	var login struct {
		Token       string `json:"trust_token"`
		Certificate []byte `json:"certificate"`
	}
	body, err := io.ReadAll(http.MaxBytesReader(w, r.Body, maxLogin))
	if err != nil || bounded.Unmarshal(body, &login, bounded.Small) != nil {
		return false
	}
	if subtle.ConstantTimeCompare([]byte(login.Token), []byte(g.token)) != 1 || !time.Now().Before(g.expires) {
		return false
	}
	cert, err := x509.ParseCertificate(login.Certificate)
	if err != nil || bearertoken.VerifyRedemption(requestToken(r), g.token, cert, r, g.serverTime()) != nil {
		return false
	}
	return g.browser.CompareAndSwap(nil, cert) || g.browser.Load().Equal(cert)
}

func requestToken(r *http.Request) string {
	if token, ok := strings.CutPrefix(r.Header.Get(headerSubprotocol), bearerProtocol+","); ok {
		return strings.TrimSpace(token)
	}
	return strings.TrimPrefix(r.Header.Get("Authorization"), "Bearer ")
}

func (g *Gate) forward(w http.ResponseWriter, r *http.Request) {
	if strings.HasPrefix(r.Header.Get(headerSubprotocol), bearerProtocol+",") {
		w.Header().Set(headerSubprotocol, bearerProtocol) // otherwise the browser closes its WebSocket
	}
	r = r.Clone(r.Context())
	// The server knows neither the browser's key nor the gate's origin, and the browser sends the cookies of all local ports.
	for _, header := range []string{"Authorization", headerSubprotocol, "Origin", "Cookie"} {
		r.Header.Del(header)
	}
	g.next.ServeHTTP(skewRecorder{w, &g.skew}, r)
}

func (g *Gate) serverTime() time.Time { return time.Now().Add(time.Duration(g.skew.Load())) }

func (g *Gate) respond(w http.ResponseWriter, status int, response api.Response) {
	w.Header().Set("Content-Type", "application/json")
	w.Header().Set("Date", g.serverTime().UTC().Format(http.TimeFormat))
	w.WriteHeader(status)
	_ = json.NewEncoder(w).Encode(response) // the browser has left
}

// A skewRecorder reads the server's clock from the response, as the page does.
type skewRecorder struct {
	http.ResponseWriter
	skew *atomic.Int64
}

// WriteHeader implements http.ResponseWriter.
func (s skewRecorder) WriteHeader(status int) {
	if date, err := http.ParseTime(s.Header().Get("Date")); err == nil {
		s.skew.Store(int64(time.Until(date)))
	}
	s.ResponseWriter.WriteHeader(status)
}

// Unwrap lets the proxy flush and hijack the connection.
func (s skewRecorder) Unwrap() http.ResponseWriter { return s.ResponseWriter }
