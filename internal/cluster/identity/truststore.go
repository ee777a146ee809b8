package identity

import (
	"context"

	"incusd/api"
	"incusd/internal/controller"
	"incusd/internal/state"
)

// A TrustStore changes the replicated list of trusted client certificates. Its methods block until the change is
// applied or ctx ends.
type TrustStore struct{ Env controller.Env }

// AddCertificate trusts cert.
func (t TrustStore) AddCertificate(ctx context.Context, cert state.Certificate, requestor *api.EventRequestor) error {
	return t.Env.Propose(ctx, state.KindCertificateAdd, state.CertificateAdd{Certificate: cert}, requestor)
}

// UpdateCertificate replaces the certificate with that fingerprint. It fails with api.PreconditionFail if the hash of
// the stored one is not expect.
func (t TrustStore) UpdateCertificate(ctx context.Context, fingerprint string, cert state.Certificate, expect string, requestor *api.EventRequestor) error {
	body := state.CertificateUpdate{Fingerprint: fingerprint, Certificate: cert, Expect: expect}
	return t.Env.Propose(ctx, state.KindCertificateUpdate, body, requestor)
}

// RemoveCertificate revokes the trust in the certificate with that fingerprint.
func (t TrustStore) RemoveCertificate(ctx context.Context, fingerprint string, requestor *api.EventRequestor) error {
	return t.Env.Propose(ctx, state.KindCertificateRemove, state.CertificateRemove{Fingerprint: fingerprint}, requestor)
}
