package daemon

import (
	"context"

	"incusd/api"
	"incusd/internal/raftstore"
	"incusd/internal/state"
)

// trustStore changes the replicated list of client certificates.
type trustStore Daemon

func (t *trustStore) AddCertificate(ctx context.Context, cert state.Certificate, requestor *api.EventRequestor) error {
	return (*Daemon)(t).propose(ctx, state.KindCertificateAdd, requestor, state.CertificateAdd{Certificate: cert})
}

func (t *trustStore) UpdateCertificate(ctx context.Context, fingerprint string, cert state.Certificate, expect string, requestor *api.EventRequestor) error {
	return (*Daemon)(t).propose(ctx, state.KindCertificateUpdate, requestor, state.CertificateUpdate{Fingerprint: fingerprint, Certificate: cert, Expect: expect})
}

func (t *trustStore) RemoveCertificate(ctx context.Context, fingerprint string, requestor *api.EventRequestor) error {
	return (*Daemon)(t).propose(ctx, state.KindCertificateRemove, requestor, state.CertificateRemove{Fingerprint: fingerprint})
}

// propose makes one change of the replicated state. It blocks until the change is committed or ctx ends.
func (d *Daemon) propose(ctx context.Context, kind string, requestor *api.EventRequestor, body any) error {
	_, err := raftstore.Propose(ctx, d.current, kind, d.cfg.Now(), requestor, body)
	return err
}
