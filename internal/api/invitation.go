package api

import (
	"crypto/x509"

	"incusd/api"
	"incusd/internal/config"
	"incusd/internal/shared/bearertoken"
	"incusd/internal/state"
	"incusd/internal/tokens"
	"incusd/internal/trust"
)

// invite issues a certificate add token: POST /1.0/certificates with token=true.
func (s *Server) invite(c *call, req *api.CertificatesPost) (reply, error) {
	addresses := expand(config.Get(s.settings(), config.CoreAddress))
	switch {
	case req.Certificate != "":
		return reply{}, api.Errorf(api.BadRequest, "Can't use certificate if token is requested")
	case req.Type != api.CertificateClient:
		return reply{}, api.Errorf(api.BadRequest, "Tokens can only be issued for client certificates")
	case len(addresses) == 0:
		return reply{}, api.Errorf(api.BadRequest, "Can't issue token when server isn't listening on network").
			WithHint("set an address: incus config set core.https_address ADDRESS")
	}
	_, fingerprint := s.cfg.Certificate()
	token, err := s.cfg.Tokens.Invite(c.Context(), tokens.Invitation{
		Client:      req.Name,
		Grant:       state.ClientGrant{Restricted: req.Restricted, Projects: append([]string{}, req.Projects...), Description: req.Description},
		Fingerprint: fingerprint,
		Addresses:   addresses,
	}, c.caller.requestor())
	if err != nil {
		return reply{}, err
	}
	return accepted(tokens.Operation(token, s.tokenLocation(token), true)), nil
}

// redeemInvitation trusts a client that proves possession of its key. Only the token decides the client's name and
// permissions.
func (s *Server) redeemInvitation(c *call, req *api.CertificatesPost, token *api.CertificateAddToken) (reply, error) {
	if err := s.useOf(c, token.Secret); err != nil {
		return reply{}, err
	}
	cert, err := s.provedCertificate(c, req)
	if err != nil {
		return reply{}, err
	}
	if err := s.checkClient(cert); err != nil {
		return reply{}, err
	}
	if c.caller.kind == Client && !s.hasRedeemed(&c.caller, token.Secret) {
		return reply{}, api.Errorf(api.BadRequest, "Client is already trusted")
	}
	added, err := s.cfg.Tokens.Redeem(c.Context(), token.Secret, cert, c.caller.requestor())
	if err != nil {
		return reply{}, err
	}
	return created(resource("certificates", added.Fingerprint)), nil
}

// provedCertificate returns the certificate whose key the redeeming client has. A page cannot use its key in a TLS handshake,
// so it sends the certificate in the request, and the proof as a bearer token.
func (s *Server) provedCertificate(c *call, req *api.CertificatesPost) (*x509.Certificate, error) {
	proof := bearerOf(c.Request)
	if proof == "" || req.Certificate == "" {
		return s.certificateOf(c, &api.CertificatesPost{})
	}
	if s.cfg.Authority != nil {
		return nil, api.Errorf(api.CertInvalid, "A browser cannot log in with a token: this server requires certificates from its CA").
			WithHint("import a certificate issued by the CA in server.ca into the browser, or use incus webui")
	}
	cert, err := trust.ParseCertificate(req.Certificate)
	if err != nil {
		return nil, err
	}
	if err := bearertoken.VerifyRedemption(proof, req.TrustToken, cert, c.Request, s.cfg.Now()); err != nil {
		return nil, api.Errorf(api.NotAuthorized, "No proof of possession of the certificate's key: %v", err).
			WithHint("this attempt has not used the token; sign the request again")
	}
	if c.caller.kind == Untrusted {
		c.caller.record.ProvedBy(trust.Fingerprint(cert))
	}
	return cert, nil
}

// hasRedeemed reports whether the caller became trusted by this same token. Then it asks again because the first
// answer was lost.
func (s *Server) hasRedeemed(c *caller, secret string) bool {
	t, ok := s.cfg.Store.Local().Token(tokens.Hash(secret))
	return ok && t.Ended == state.TokenUsed && same(t.UsedBy, c.shown())
}
