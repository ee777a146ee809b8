// Package gate restricts a handler on a local port to one browser. Such a port is otherwise reachable by every user of
// the host and every page in the browser.
//
// The browser exchanges a single-use link for a cookie, so a link left in a terminal or in the browser history is
// useless. The package knows nothing of the handler that it protects.
package gate

import (
	"crypto/rand"
	"crypto/subtle"
	"net/http"
	"sync/atomic"
	"time"
)

// LinkLifetime is how long the link is valid.
const LinkLifetime = 10 * time.Minute

const parameter = "auth_token"

// A Gate forwards the requests of the browser that redeemed its link.
type Gate struct {
	next    http.Handler
	page    string
	token   string
	expires time.Time
	used    atomic.Bool
	cookie  http.Cookie
}

// New returns a gate in front of next, whose link leads to the path page.
func New(next http.Handler, page string) *Gate {
	// Browsers share cookies between the ports of a host, so each gate needs a unique cookie name.
	cookie := http.Cookie{Name: "incus-" + rand.Text()[:8], Value: rand.Text(), Path: "/", HttpOnly: true, SameSite: http.SameSiteLaxMode}
	return &Gate{next: next, page: page, token: rand.Text(), expires: time.Now().Add(LinkLifetime), cookie: cookie}
}

// Link returns the path and query of the link.
func (g *Gate) Link() string { return g.page + "?" + parameter + "=" + g.token }

// ServeHTTP implements http.Handler.
func (g *Gate) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	cookie, err := r.Cookie(g.cookie.Name)
	known := err == nil && constantTimeEqual(cookie.Value, g.cookie.Value)
	switch token := r.URL.Query().Get(parameter); {
	case token != "" && (known || g.redeem(token)):
		http.SetCookie(w, &g.cookie)
		http.Redirect(w, r, g.page, http.StatusFound)
	case !known:
		http.Error(w, "A link works once, in one browser, and for ten minutes. Get a new one: incus webui", http.StatusUnauthorized)
	case isCrossSite(r) && (r.Method != http.MethodGet || r.URL.Path != g.page):
		http.Error(w, "Cross-origin requests are not allowed.", http.StatusForbidden)
	default:
		r = r.Clone(r.Context())
		r.Header.Del("Cookie") // the browser sends the cookies of all local ports
		r.Header.Del("Origin") // it names the gate, which the server does not know
		g.next.ServeHTTP(w, r)
	}
}

func (g *Gate) redeem(token string) bool {
	return constantTimeEqual(token, g.token) && time.Now().Before(g.expires) && g.used.CompareAndSwap(false, true)
}

// isCrossSite reports whether a request originates from another site, including another port of this host.
func isCrossSite(r *http.Request) bool {
	origin, site := r.Header.Get("Origin"), r.Header.Get("Sec-Fetch-Site")
	return origin != "" && origin != "http://"+r.Host || site == "cross-site" || site == "same-site"
}

func constantTimeEqual(a, b string) bool {
	return subtle.ConstantTimeCompare([]byte(a), []byte(b)) == 1
}
