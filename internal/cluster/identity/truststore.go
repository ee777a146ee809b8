package identity

import (
	"context"
	"time"

	"incusd/api"
	"incusd/internal/raftstore"
	"incusd/internal/state"
)

// A TrustStore changes the replicated list of trusted client certificates. Its methods block until the change is
// applied or ctx ends.
type TrustStore struct {
	Store raftstore.Proposer
	Now   func() time.Time
}

// AddCertificate trusts cert.
func (t TrustStore) AddCertificate(ctx context.Context, cert state.Certificate, requestor *api.EventRequestor) error {
	return t.propose(ctx, state.KindCertificateAdd, requestor, state.CertificateAdd{Certificate: cert})
}

// UpdateCertificate replaces the certificate with that fingerprint. It fails with api.PreconditionFail if the hash of
// the stored one is not expect.
func (t TrustStore) UpdateCertificate(ctx context.Context, fingerprint string, cert state.Certificate, expect string, requestor *api.EventRequestor) error {
	return t.propose(ctx, state.KindCertificateUpdate, requestor, state.CertificateUpdate{Fingerprint: fingerprint, Certificate: cert, Expect: expect})
}

// RemoveCertificate revokes the trust in the certificate with that fingerprint.
func (t TrustStore) RemoveCertificate(ctx context.Context, fingerprint string, requestor *api.EventRequestor) error {
	return t.propose(ctx, state.KindCertificateRemove, requestor, state.CertificateRemove{Fingerprint: fingerprint})
}

func (t TrustStore) propose(ctx context.Context, kind string, requestor *api.EventRequestor, body any) error {
	_, err := raftstore.Propose(ctx, t.Store, kind, t.Now(), requestor, body)
	return err
}
