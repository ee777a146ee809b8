package state

import (
	"slices"
	"strings"
	"time"

	"incusd/api"
)

// ClientGrant describes the trust that a client gains by redeeming a certificate add token.
type ClientGrant struct {
	Restricted  bool     `json:"restricted"`
	Projects    []string `json:"projects"`
	Description string   `json:"description,omitempty"`
}

// A certificate add token is an invitation to a client. The client becomes trusted when it redeems the token.

const (
	KindTokenInvite = "token.invite"
	KindTokenRedeem = "token.redeem"
)

var invitationCommands = []command{
	declare(KindTokenInvite, applyTokenInvite, requireAdmin),
	declare(KindTokenRedeem, applyTokenRedeem, allowAll),
}

// TokenInvite is the body of "token.invite": it issues a certificate add token. Several such tokens may
// have the same name.
type TokenInvite struct {
	Token Token `json:"token"`
}

func applyTokenInvite(tx *transaction, b *TokenInvite) (any, error) {
	if clusterOf(tx.Txn).ID == "" {
		return nil, refuse(api.Conflict)
	}
	grant := b.Token.Client
	if grant == nil {
		return nil, badRequest("a certificate add token needs what it gives")
	}
	if err := checkToken(tx, &b.Token); err != nil {
		return nil, err
	}
	if b.Token.Name == "" {
		return nil, badRequest("A client name is required")
	}
	if err := checkCertificateTexts(b.Token.Name, grant.Description, grant.Projects); err != nil {
		return nil, err
	}
	projects, err := tx.knownProjects(grant.Projects)
	if err != nil {
		return nil, err
	}
	if err := tx.roomForToken(); err != nil {
		return nil, err
	}
	t := &Token{
		Hash: b.Token.Hash, Secret: b.Token.Secret, Name: b.Token.Name, Operation: b.Token.Operation, Issuer: b.Token.Issuer,
		Fingerprint: b.Token.Fingerprint, Addresses: b.Token.Addresses, CreatedAt: b.Token.CreatedAt, ExpiresAt: b.Token.ExpiresAt,
		Client: &ClientGrant{Restricted: grant.Restricted, Projects: projects, Description: grant.Description},
	}
	return tx.putToken(t)
}

// TokenRedeem is the body of "token.redeem". In one step, the certificate add token with that Hash ends,
// and Certificate becomes trusted as the token says. The result is the Certificate. If the same certificate redeems
// the token again, nothing changes. The command is rejected with TokenUnknown, TokenUsed, TokenRevoked or
// TokenExpired. It is rejected with CertTaken if the certificate is known already, and then the token stays valid.
type TokenRedeem struct {
	Hash string `json:"hash"`
	// Certificate has the Fingerprint and PEM of the client, which has proved possession of its key.
	Certificate Certificate `json:"certificate"`
}

// applyTokenRedeem arbitrates between clients with the same token. Only here are their requests serialized. The token
// is consumed only if the client becomes trusted in the same command.
func applyTokenRedeem(tx *transaction, b *TokenRedeem) (any, error) {
	if err := checkKey("fingerprint", b.Certificate.Fingerprint); err != nil {
		return nil, err
	}
	t, ok := tokenTable.get(tx.Txn, primary, b.Hash)
	if !ok || t.Client == nil {
		return nil, NoInvitation()
	}
	if t.Ended == TokenUsed && t.UsedBy == b.Certificate.Fingerprint {
		if c, ok := certificateTable.get(tx.Txn, primary, t.UsedBy); ok {
			return c, nil // the same client again; the first answer was lost
		}
	}
	if ended := t.Refusal(tx.now); ended != nil {
		return nil, ended // only a caller that has the secret is told
	}
	c := Certificate{
		Fingerprint: b.Certificate.Fingerprint, Name: t.Name, Type: api.CertificateClient, Restricted: t.Client.Restricted,
		Projects: slices.Clone(t.Client.Projects), PEM: b.Certificate.PEM, Description: t.Client.Description, AddedAt: tx.now,
	}
	if err := tx.trust(c); err != nil {
		return nil, err
	}
	ended := tx.end(t, TokenUsed, c.Fingerprint)
	tx.emit("operation-cancelled", source("/1.0/operations", t.Operation), ended) // Incus calls it so
	return &c, nil
}

// InvitationExpiry is the key with the lifetime of a certificate add token. A blank value means that tokens never expire.
const InvitationExpiry = "core.remote_token_expiry"

// invitationGrace is the remaining lifetime of a token that was issued without an expiry. Whoever has it did not expect a deadline.
const invitationGrace = 7 * 24 * time.Hour

// LacksExpiry reports whether t is a live certificate add token that never expires, although the configuration does not ask for
// that. The leader's sweep gives it an expiry.
func (v *View) LacksExpiry(t *Token) bool {
	if t.Client == nil || t.Ended != "" || !t.ExpiresAt.IsZero() || !v.Has(FeatureInvitationExpiry) {
		return false
	}
	lifetime, isSet := configTable.get(v.txn, primary, InvitationExpiry)
	return !isSet || strings.TrimSpace(lifetime.Value) != ""
}

// NoInvitation returns the error for an unknown certificate add token.
func NoInvitation() *api.Error {
	return api.Errorf(api.TokenUnknown, "No matching certificate add operation found").
		WithHint("ask for a new token: incus config trust add NAME")
}

// Refusal returns why t is no longer valid at the time now; nil if it is valid. For the zero time, an expiry counts
// only if the leader has recorded it.
func (t *Token) Refusal(now time.Time) *api.Error {
	why := t.endReason(now)
	switch {
	case why == "":
		return nil
	case t.Client == nil:
		return api.Errorf(why, "%s", why.Error())
	}
	became := map[api.Reason]string{api.TokenUsed: "been used", api.TokenRevoked: "been revoked", api.TokenExpired: "expired"}
	return api.Errorf(why, "Certificate add token has %s", became[why]).WithHint("ask for a new token: incus config trust add NAME")
}
