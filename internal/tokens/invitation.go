package tokens

import (
	"context"
	"crypto/x509"
	"encoding/json"
	"fmt"
	"slices"
	"time"

	"incusd/api"
	"incusd/internal/base/collect"
	"incusd/internal/raftstore"
	"incusd/internal/state"
	"incusd/internal/trust"
)

// An Invitation says for which client a certificate add token is, and where the client can redeem it.
type Invitation struct {
	// Client is the name that the client's certificate will have.
	Client string
	Grant  state.ClientGrant
	// Fingerprint is that of the certificate that the server shows to clients.
	Fingerprint string
	// Addresses are those of the server that issues the token. The client tries them first.
	Addresses []string
}

// Invite issues a certificate add token. It fails with ConfigInvalid if core.remote_token_expiry cannot be read, and
// with TooMany if there are too many tokens. It blocks until the change is committed or ctx ends.
func (s *Service) Invite(ctx context.Context, inv Invitation, requestor *api.EventRequestor) (*state.Token, error) {
	view, err := s.env.Store.Basis(ctx)
	if err != nil {
		return nil, err
	}
	token, err := s.newToken(view, inv.Client, inv.Fingerprint, state.InvitationExpiry)
	if err != nil {
		return nil, err
	}
	token.Addresses = invitationAddresses(view, inv, token.Secret, token.ExpiresAt)
	token.Client = new(inv.Grant)
	result, err := s.propose(ctx, state.KindTokenInvite, requestor, state.TokenInvite{Token: *token})
	if err != nil {
		return nil, err
	}
	s.env.Log.Info("Certificate add token issued", "client", token.Name, "operation", token.Operation, "expires", token.ExpiresAt)
	issued, err := decode(result, token)
	if err != nil {
		return nil, err
	}
	issued.Secret = token.Secret // the answer does not have it
	return issued, nil
}

// invitationAddresses returns the addresses of the server that issues the token, followed by those of other members,
// which also accept the token. It returns as many as fit into the token's text.
func invitationAddresses(view *raftstore.View, inv Invitation, secret string, expires time.Time) []string {
	all := slices.Clone(inv.Addresses)
	if view.Cluster().Enabled {
		for _, m := range reachable(view.Members()) {
			all = collect.Union(all, m.Address)
		}
	}
	text := api.CertificateAddToken{ClientName: inv.Client, Fingerprint: inv.Fingerprint, Secret: secret, ExpiresAt: expires, Addresses: []string{}}
	return fitting(all, jsonSize(text))
}

// Redeem trusts the client with the certificate cert, as the token says, and ends the token. It writes nothing before
// it knows that the certificate is usable. The same client may redeem the token again. The caller must know that the
// client has the certificate's key.
//
// It fails with CertInvalid or ClockSkew, TokenUnknown, TokenUsed, TokenRevoked, TokenExpired, and CertTaken. It
// blocks until the change is committed or ctx ends.
func (s *Service) Redeem(ctx context.Context, secret string, cert *x509.Certificate, requestor *api.EventRequestor) (*state.Certificate, error) {
	if err := trust.CheckValid(cert, s.env.Now()); err != nil {
		return nil, err
	}
	view, err := s.env.Store.Read(ctx)
	if err != nil {
		return nil, err
	}
	fingerprint := trust.Fingerprint(cert)
	// Anybody may call this, so guesses are refused before they reach the log.
	if t, ok := view.Token(Hash(secret)); !ok || t.Client == nil {
		s.env.Log.Warn("Certificate add token refused", "fingerprint", fingerprint, "reason", api.TokenUnknown)
		return nil, state.NoInvitation()
	}
	result, err := s.propose(ctx, state.KindTokenRedeem, requestor, state.TokenRedeem{
		Hash:        Hash(secret),
		Certificate: state.Certificate{Fingerprint: fingerprint, PEM: trust.EncodePEM(cert)},
	})
	if err != nil {
		return nil, err
	}
	var added state.Certificate
	if err := json.Unmarshal(result.Value, &added); err != nil {
		return nil, fmt.Errorf("decode the command's result: %w", err)
	}
	s.env.Log.Info("Certificate add token redeemed", "client", added.Name, "fingerprint", fingerprint)
	return &added, nil
}

// invitationMetadata returns the metadata of a certificate add token's operation, as the protocol has them. The
// client makes the token's text from them.
func invitationMetadata(t *state.Token) map[string]any {
	projects := asList(t.Client.Projects)
	metadata := map[string]any{
		"fingerprint": t.Fingerprint,
		"addresses":   asList(t.Addresses),
		"request": map[string]any{
			"name": t.Name, "type": api.CertificateClient, "restricted": t.Client.Restricted, "projects": projects,
			"certificate": "", "description": t.Client.Description, "trust_token": "", "token": true,
		},
	}
	if !t.ExpiresAt.IsZero() {
		metadata["expiresAt"] = t.ExpiresAt.UTC().Format(time.RFC3339Nano)
	}
	return metadata
}
