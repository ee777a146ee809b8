package api

import (
	"cmp"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"slices"
	"strings"

	"incusd/api"
	"incusd/internal/shared/bearertoken"
	"incusd/internal/state"
	"incusd/internal/trust"
)

// updateTries is how often a change is tried if somebody else changes the certificate meanwhile.
const updateTries = 5

// certificatePut changes a trusted certificate: PUT and PATCH /1.0/certificates/FINGERPRINT. A restricted client may
// only replace its own certificate by another one.
func (s *Server) certificatePut(c *call) (reply, error) {
	if c.caller.notification {
		return empty, nil // members of Incus are told in this way to reload a cache; this daemon has none
	}
	next, err := change(c, writtenPart, func(cert api.Certificate) any { return cert })
	if err != nil {
		return reply{}, err
	}
	for try := 1; ; try++ {
		err := s.updateCertificate(c, next)
		if try == updateTries || c.givenETag() != "" || !errors.Is(err, api.PreconditionFail) {
			return empty, err
		}
	}
}

// A writtenCertificate also shows whether the request has the field "restricted".
type writtenCertificate struct {
	api.CertificatePut
	Restricted *bool `json:"restricted"`
}

func writtenPart(cert api.Certificate) writtenCertificate {
	return writtenCertificate{CertificatePut: cert.Put(), Restricted: &cert.Restricted}
}

func (s *Server) updateCertificate(c *call, next func(api.Certificate) (writtenCertificate, error)) error {
	view, err := s.read(c.Context())
	if err != nil {
		return err
	}
	cert, err := ownCertificate(c, view, "Certificate cannot be changed")
	if err != nil {
		return err
	}
	written, err := next(cert)
	if err != nil {
		return err
	}
	if err := checkRestriction(written.Restricted, written.Projects, cert.Restricted); err != nil {
		return err
	}
	put := written.CertificatePut
	put.Restricted = written.Restricted != nil && *written.Restricted
	put.Projects = append([]string{}, put.Projects...) // null means no projects
	put.Certificate = cmp.Or(put.Certificate, cert.Certificate)
	if err := c.caller.mayChange(cert, put); err != nil {
		return err
	}
	if cert.Type == api.CertificateServer {
		return api.Errorf(api.Conflict, "Certificate cannot be changed: it belongs to cluster member %q", cert.Name).
			WithHint("member certificates are managed automatically")
	}
	if put.Type != cert.Type {
		return api.Errorf(api.BadRequest, "The certificate type cannot be changed")
	}
	changed := state.Certificate{
		Fingerprint: cert.Fingerprint, Name: put.Name, Type: put.Type, Restricted: put.Restricted, Projects: put.Projects,
		PEM: cert.Certificate, Description: put.Description,
	}
	if old, ok := view.Certificate(cert.Fingerprint); ok {
		changed.AddedAt = old.AddedAt
	}
	if strings.TrimSpace(put.Certificate) != strings.TrimSpace(cert.Certificate) {
		other, err := s.replacement(c, put.Certificate)
		if err != nil {
			return err
		}
		changed.Fingerprint, changed.PEM = trust.Fingerprint(other), trust.EncodePEM(other)
	}
	return s.cfg.TrustStore.UpdateCertificate(c.Context(), cert.Fingerprint, changed, view.CertificateHash(cert.Fingerprint), c.caller.requestor())
}

// replacement reads the new certificate of a client, which must be PEM. If that is a server's certificate, a caller
// who is not an administrator must also send a bearer token signed with its key. Certificates of servers are public.
// Without this proof a client could register the certificate of a foreign server, and that server could not join any
// more.
func (s *Server) replacement(c *call, text string) (*x509.Certificate, error) {
	if block, _ := pem.Decode([]byte(text)); block == nil {
		return nil, api.Errorf(api.CertInvalid, "Invalid PEM encoded certificate")
	}
	cert, err := trust.ParseCertificate(text)
	if err != nil {
		return nil, err
	}
	if err := s.checkClient(cert); err != nil || c.caller.admin() || !slices.Contains(cert.ExtKeyUsage, x509.ExtKeyUsageServerAuth) {
		return cert, err
	}
	if _, err := bearertoken.Verify(bearerOf(c.Request), cert, c.Request, s.cfg.Now()); err != nil {
		return nil, api.Errorf(api.NotAuthorized, "No proof of possession of the new certificate's key").
			WithHint("add a token signed with the new key: Authorization: Bearer $(incus remote get-client-token 5m)")
	}
	return cert, nil
}

// mayChange allows a caller who is not an administrator only to replace the certificate itself. Its permissions must stay
// the same.
func (c *caller) mayChange(cert api.Certificate, put api.CertificatePut) error {
	switch {
	case c.admin():
		return nil
	case put.Name != cert.Name || put.Type != cert.Type || put.Restricted != cert.Restricted || put.Description != cert.Description ||
		!slices.Equal(put.Projects, cert.Projects):
		return api.Errorf(api.NotAuthorized, "Only the certificate can be changed")
	}
	return nil
}
