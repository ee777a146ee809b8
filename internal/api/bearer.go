package api

import (
	"context"
	"crypto/x509"
	"net/http"
	"strings"
	"time"

	"incusd/api"
	"incusd/internal/raftstore"
	"incusd/internal/server/listen"
	"incusd/internal/shared/bearertoken"
	"incusd/internal/state"
	"incusd/internal/trust"
)

// bearerProtocol is a WebSocket subprotocol. A page cannot set the headers of a WebSocket, and URLs end up in logs. So a page
// offers two subprotocols: this one, and then its bearer token.
const bearerProtocol = "incus.bearer"

const headerSubprotocol = "Sec-WebSocket-Protocol"

// socketBearer returns the bearer token among the subprotocols of a request.
func socketBearer(r *http.Request) (token string, ok bool) {
	token, ok = strings.CutPrefix(r.Header.Get(headerSubprotocol), bearerProtocol+",")
	return strings.TrimSpace(token), ok
}

// selectBearerProtocol accepts the subprotocol, without which a browser closes its WebSocket. Only the member that
// the browser has connected to does so, or a forwarded stream would have the header twice.
func selectBearerProtocol(w http.ResponseWriter, r *http.Request, c *caller) {
	if _, ok := socketBearer(r); ok && !c.forwarded {
		w.Header().Set(headerSubprotocol, bearerProtocol)
	}
}

// bearerOf returns the bearer token of a request; "" if there is none.
func bearerOf(r *http.Request) string {
	if scheme, token, ok := strings.Cut(r.Header.Get("Authorization"), " "); ok && strings.EqualFold(scheme, "bearer") {
		return strings.TrimSpace(token)
	}
	if token, ok := socketBearer(r); ok {
		return token
	}
	return r.URL.Query().Get("access_token")
}

// A bearer is the identity of a caller who has shown a bearer token.
type bearer struct {
	// certificate is the trusted certificate whose key has signed the token.
	certificate *x509.Certificate
	// until is when the caller's streams and uncommitted changes lose their permissions.
	until time.Time
	// isForRequest is true if the key has signed the method and URL of this request.
	isForRequest bool
}

// byBearer gives the caller the permissions of the client that signed the bearer token: a token names a trusted
// certificate, and is signed with its key. If the token is not valid, the caller keeps the identity that the
// connection shows. The same happens when the caller's source has sent too many tokens with a false signature.
func (s *Server) byBearer(r *http.Request, c *caller, text string) {
	subject := bearertoken.Subject(text)
	if subject == "" {
		return
	}
	row, ok := clientCertificate(s.cfg.Store.Local(), subject)
	if !ok && s.limits.lookup(&caller{address: c.address, fingerprint: subject}) {
		ctx, cancel := context.WithTimeout(r.Context(), trustTimeout)
		defer cancel()
		if view, err := s.cfg.Store.Read(ctx); err == nil {
			row, ok = clientCertificate(view, subject)
		}
	}
	source := listen.Source(c.address)
	if !ok || !s.limits.forgeries.left(source) {
		return
	}
	signed := s.verify(r, text, row)
	if signed == nil {
		s.limits.forgeries.allow(source)
		return
	}
	if s.cfg.Authority.Allows(signed.certificate, s.cfg.Now()) {
		c.projects, c.bearer = nil, signed
		c.client(row)
	}
}

// clientCertificate finds the certificate of a client by its whole fingerprint.
func clientCertificate(view *raftstore.View, fingerprint string) (*state.Certificate, bool) {
	row, ok := view.Certificate(fingerprint)
	return row, ok && row.Type == api.CertificateClient && same(row.Fingerprint, fingerprint)
}

// verify checks a bearer token against the certificate in row. It returns nil unless that certificate is valid and
// its key has signed the token.
func (s *Server) verify(r *http.Request, text string, row *state.Certificate) *bearer {
	cert, err := trust.ParseCertificate(row.PEM)
	if err != nil || trust.CheckValid(cert, s.cfg.Now()) != nil {
		return nil
	}
	claims, err := bearertoken.Verify(text, cert, r, s.cfg.Now())
	if err != nil {
		return nil
	}
	if claims.Request != "" {
		// The short life of a request token limits when its request begins. It must not end a terminal or an operation.
		return &bearer{certificate: cert, until: cert.NotAfter, isForRequest: true}
	}
	return &bearer{certificate: cert, until: claims.ExpiresAt.Time}
}
