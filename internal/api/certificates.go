package api

import (
	"cmp"
	"context"
	"crypto/x509"
	"net/http"
	"slices"
	"strings"

	"incusd/api"
	"incusd/internal/raftstore"
	"incusd/internal/state"
	"incusd/internal/tokens"
	"incusd/internal/trust"
)

func certificateURL(c api.Certificate) string { return resource("certificates", c.Fingerprint) }

// certificates returns the trusted certificates whose fingerprints begin with prefix. They are those of clients, from
// the trust store, and those of members, from the member rows. A restricted client gets only its own.
func (c *caller) certificates(view *raftstore.View, prefix string) []api.Certificate {
	var all []api.Certificate
	for _, cert := range c.knownClients(view.CertificatesFrom(prefix)) {
		all = append(all, api.Certificate{
			Name: cert.Name, Type: cert.Type, Restricted: cert.Restricted, Projects: append([]string{}, cert.Projects...),
			Certificate: cert.PEM, Description: cert.Description, Fingerprint: cert.Fingerprint,
		})
	}
	if view.Cluster().Enabled && c.kind != RestrictedClient {
		for _, m := range view.Members() {
			if strings.HasPrefix(m.Fingerprint, prefix) {
				all = append(all, api.Certificate{
					Name: m.Name, Type: api.CertificateServer, Projects: []string{}, Certificate: m.Certificate, Fingerprint: m.Fingerprint,
				})
			}
		}
	}
	slices.SortFunc(all, func(a, b api.Certificate) int { return cmp.Compare(a.Fingerprint, b.Fingerprint) })
	return all
}

// certificatesGet lists the trust store: GET /1.0/certificates.
func (s *Server) certificatesGet(c *call, view *raftstore.View) (reply, error) {
	return listedItems(c, view, c.caller.certificates(view, ""), certificateURL)
}

// findCertificate returns the trusted certificate that the path names, by its fingerprint, by the beginning of that, or by its
// name. If several certificates match, it fails.
func findCertificate(c *call, view *raftstore.View) (api.Certificate, error) {
	text := c.name("fingerprint")
	if text == "" {
		return api.Certificate{}, api.Errorf(api.NotFound, "Certificate not found")
	}
	found := matchingCertificates(text, &c.caller, view)
	switch len(found) {
	case 0:
		return api.Certificate{}, api.Errorf(api.NotFound, "Certificate not found").
			WithHint("use a name, or at least %d digits of a fingerprint; see incus config trust list", minFingerprintPrefix)
	case 1:
		return found[0], nil
	}
	return api.Certificate{}, errAmbiguousCertificate(found, &c.caller)
}

// ownCertificate is findCertificate for a change. A caller who is not an administrator can only change the
// certificate whose key it has proved. Otherwise it gets the same refusal, whether the certificate exists or not.
func ownCertificate(c *call, view *raftstore.View, refusal string) (api.Certificate, error) {
	cert, err := findCertificate(c, view)
	proved := c.caller.fingerprint
	// A request token does not cover the body, so it proves the intent of a deletion, but not that of a replacement.
	if signed := c.caller.bearer; signed != nil && signed.isForRequest && c.Method == http.MethodDelete {
		proved = c.caller.username
	}
	if !c.caller.admin() && (err != nil || !same(cert.Fingerprint, proved)) {
		err = api.Errorf(api.NotAuthorized, "%s", refusal)
	}
	return cert, err
}

// certificateGet shows one certificate: GET /1.0/certificates/FINGERPRINT.
func (s *Server) certificateGet(c *call, view *raftstore.View) (reply, error) {
	cert, err := findCertificate(c, view)
	if err != nil {
		return reply{}, err
	}
	return ok(view, cert).tag(cert), nil
}

// certificateDelete ends the trust in a client: DELETE /1.0/certificates/FINGERPRINT. The certificate of a member is
// deleted together with the member. A restricted client may delete its own certificate.
func (s *Server) certificateDelete(c *call, view *raftstore.View) (reply, error) {
	cert, err := ownCertificate(c, view, "Certificate cannot be deleted")
	if err != nil {
		return reply{}, err
	}
	if cert.Type == api.CertificateServer {
		return reply{}, api.Errorf(api.Conflict, "Certificate cannot be deleted: it belongs to cluster member %q", cert.Name).
			WithHint("it is deleted when the member is removed")
	}
	return empty, s.cfg.TrustStore.RemoveCertificate(c.Context(), cert.Fingerprint, c.caller.requestor())
}

// certificatesPost adds to the trust store: POST /1.0/certificates. A server redeems a join token for its
// certificate, or shows the cluster's password; a client redeems a certificate add token. Without these, only an
// administrator can add a client's certificate or ask for a token.
func (s *Server) certificatesPost(c *call, sent postedCertificate) (reply, error) {
	req, err := sent.post()
	if err != nil {
		return reply{}, err
	}
	switch {
	case req.TrustToken != "" && req.Password != "":
		return reply{}, api.Errorf(api.BadRequest, "Specify either a token or a password, not both")
	case req.TrustToken != "" && !req.Token:
		return s.redeemToken(c, &req)
	case req.Password != "":
		return s.enterByPassword(c, &req)
	case c.caller.kind == RestrictedClient:
		return reply{}, api.Errorf(api.NotAuthorized, "not authorized: Certificate is restricted")
	case !c.caller.admin():
		return reply{}, api.Errorf(api.NotAuthorized, "not authorized")
	case req.Token:
		return s.invite(c, &req)
	case req.Certificate == "":
		return reply{}, api.Errorf(api.BadRequest, "Client is already trusted")
	}
	return s.addClient(c, &req)
}

// A postedCertificate also shows whether the request has the field "restricted".
type postedCertificate struct {
	api.CertificatesPost
	Restricted *bool `json:"restricted"`
}

func (p postedCertificate) post() (api.CertificatesPost, error) {
	if p.Restricted != nil {
		p.CertificatesPost.Restricted = *p.Restricted
	}
	if p.TrustToken != "" {
		return p.CertificatesPost, nil // the token says what the client may do
	}
	return p.CertificatesPost, checkRestriction(p.Restricted, p.Projects, false)
}

// checkRestriction refuses a request without the field "restricted" if it names projects, or if the client was
// restricted so far. By the protocol the client would become an administrator, which nobody means.
func checkRestriction(restricted *bool, projects []string, was bool) error {
	has := "lists projects"
	switch {
	case restricted != nil, len(projects) == 0 && !was:
		return nil
	case len(projects) == 0:
		has = "changes a restricted client"
	}
	return api.Errorf(api.BadRequest, `The request %s but omits "restricted", which would give the client full access`, has).
		WithHint(`send "restricted": true, or "restricted": false to grant full access`)
}

// redeemToken redeems a join token or a certificate add token.
func (s *Server) redeemToken(c *call, req *api.CertificatesPost) (reply, error) {
	if token, err := api.ParseCertificateAddToken(req.TrustToken); err == nil {
		return s.redeemInvitation(c, req, token)
	}
	return s.redeem(c, req)
}

// redeem claims a join token for a server's certificate. The token allows only that: a request with another type or
// another name is refused. All mistakes in the request are found before the token is touched.
func (s *Server) redeem(c *call, req *api.CertificatesPost) (reply, error) {
	token, err := api.ParseJoinToken(req.TrustToken)
	switch {
	case err != nil && c.caller.admin():
		return reply{}, err
	case err != nil: // it is no token, so the caller is refused as without one
		return reply{}, api.Errorf(api.NotAuthorized, "not authorized").WithHint("%v; copy the whole token", err)
	}
	if err := s.useOf(c, token.Secret); err != nil {
		return reply{}, err
	}
	if req.Type != "" && req.Type != api.CertificateServer {
		return reply{}, api.Errorf(api.NotAuthorized, "A join token admits a server certificate, not one of type %q", req.Type).
			WithHint("clients need a token from: incus config trust add NAME")
	}
	if err := token.CheckName(req.Name); err != nil {
		return reply{}, err
	}
	cert, err := s.certificateOf(c, req)
	if err != nil {
		return reply{}, err
	}
	if err := s.refuseTrusted(c.Context(), token, trust.Fingerprint(cert)); err != nil {
		return reply{}, err
	}
	proved := trust.Same(c.caller.certificate, cert)
	_, err = s.cfg.Tokens.Claim(c.Context(), token, cert, proved, c.caller.requestor())
	return created(resource("certificates", trust.Fingerprint(cert))), err
}

// enterByPassword lets a server that knows the cluster's password claim a token of its own. All mistakes in the
// request are found before the password is checked.
func (s *Server) enterByPassword(c *call, req *api.CertificatesPost) (reply, error) {
	if req.Type != "" && req.Type != api.CertificateServer {
		return reply{}, api.Errorf(api.NotAuthorized, "The trust password admits a server certificate, not one of type %q", req.Type)
	}
	if err := api.ValidateMemberName(req.Name); err != nil {
		return reply{}, err
	}
	cert, err := s.certificateOf(c, req)
	if err != nil {
		return reply{}, err
	}
	if err := s.cfg.Tokens.Verify(c.Context(), c.caller.address, req.Password); err != nil {
		return reply{}, err
	}
	proved := trust.Same(c.caller.certificate, cert)
	_, err = s.cfg.Tokens.Grant(c.Context(), req.Name, cert, proved, c.caller.requestor())
	return created(resource("certificates", trust.Fingerprint(cert))), err
}

// certificateOf returns the certificate that a request is about: the one in its body or the one of its connection. If
// there are both, they must be the same.
func (s *Server) certificateOf(c *call, req *api.CertificatesPost) (*x509.Certificate, error) {
	cert := c.caller.certificate
	if req.Certificate != "" {
		sent, err := trust.ParseCertificate(req.Certificate)
		if err != nil {
			return nil, err
		}
		if cert != nil && !trust.Same(cert, sent) {
			return nil, api.Errorf(api.CertInvalid, "The certificate in the request does not match the TLS client certificate")
		}
		cert = sent
	}
	switch {
	case cert == nil && c.TLS == nil:
		return nil, api.Errorf(api.BadRequest, "Can't use TLS data on non-TLS link")
	case cert == nil:
		return nil, api.Errorf(api.BadRequest, "No client certificate provided")
	}
	return cert, trust.CheckValid(cert, s.cfg.Now())
}

// refuseTrusted refuses to redeem a token for a certificate that is trusted already. Only a caller with the token's
// secret learns that; any other caller learns from Claim that the token is unknown.
func (s *Server) refuseTrusted(ctx context.Context, token *api.ClusterMemberJoinToken, fingerprint string) error {
	view, err := s.read(ctx)
	if err != nil {
		return err
	}
	if _, ok := view.Token(tokens.Hash(token.Secret)); !ok {
		return nil
	}
	m, member := view.MemberByFingerprint(fingerprint)
	_, client := view.Certificate(fingerprint)
	if member && m.Fenced != 0 {
		return tokens.KeyOfFencedMember(m.Name)
	}
	if client || member && m.State == state.MemberActive {
		return api.Errorf(api.CertTaken, "Certificate already in trust store")
	}
	return nil
}

// checkClient returns the reason why no client could use a certificate; nil if there is none.
func (s *Server) checkClient(cert *x509.Certificate) error {
	now := s.cfg.Now()
	if err := trust.CheckValid(cert, now); err != nil {
		return err
	}
	if !s.cfg.Authority.Allows(cert, now) {
		return api.Errorf(api.CertInvalid, "The certificate is not signed by this server's CA, or has been revoked").
			WithHint("use a certificate issued by the CA in server.ca, in the server's state directory")
	}
	return nil
}

// addClient adds a client's certificate to the trust store.
func (s *Server) addClient(c *call, req *api.CertificatesPost) (reply, error) {
	if err := checkClientType(req.Type); err != nil {
		return reply{}, err
	}
	cert, err := trust.ParseCertificate(req.Certificate)
	if err != nil {
		return reply{}, err
	}
	now := s.cfg.Now().UTC()
	if err := s.checkClient(cert); err != nil {
		return reply{}, err
	}
	view, err := s.read(c.Context())
	if err != nil {
		return reply{}, err
	}
	fingerprint := trust.Fingerprint(cert)
	if _, ok := view.MemberByFingerprint(fingerprint); ok {
		return reply{}, api.Errorf(api.CertTaken, "Certificate already in trust store")
	}
	added := state.Certificate{
		Fingerprint: fingerprint, Name: cmp.Or(req.Name, cert.Subject.CommonName, c.caller.address), Type: req.Type,
		Restricted: req.Restricted, Projects: append([]string{}, req.Projects...), PEM: trust.EncodePEM(cert),
		Description: req.Description, AddedAt: now,
	}
	err = s.cfg.TrustStore.AddCertificate(c.Context(), added, c.caller.requestor())
	return created(resource("certificates", fingerprint)), err
}

// checkClientType refuses types of certificates that an administrator cannot add.
func checkClientType(kind string) error {
	switch kind {
	case api.CertificateClient, api.CertificateMetrics:
		return nil
	case api.CertificateServer:
		return api.Errorf(api.NotAuthorized, "Server certificates are trusted by joining the cluster, not by adding them").
			WithHint("issue a join token: incus cluster add NAME")
	}
	return api.Errorf(api.BadRequest, "Invalid certificate type")
}
