package state

import (
	"time"

	"github.com/hashicorp/go-memdb"

	"incusd/api"
	"incusd/internal/base/collect"
)

// claimedToken returns the token that the server with that fingerprint claims, if the token has not ended.
func claimedToken(txn *memdb.Txn, fingerprint string) (*Token, bool) {
	return collect.Find(tokenTable.list(txn, "claim", fingerprint), func(t *Token) bool { return t.Ended == "" })
}

const KindTokenClaim = "token.claim"

var claimCommands = []command{declare(KindTokenClaim, applyTokenClaim, allowAll)}

// TokenClaim is the body of "token.claim": a server claims a token, in order to join with it. Its result
// is the Token without Secret. If Proved is set, a claim of the same server on another token is released, and a join
// under it ends. Otherwise the other claim stays, and this one is rejected with CertTaken.
type TokenClaim struct {
	Hash        string `json:"hash"`
	Name        string `json:"name"`
	Fingerprint string `json:"fingerprint"`
	Certificate string `json:"certificate"`
	// Proved is true if the claimant has proved possession of the certificate's key. Certificates are public: without
	// that proof, any token holder could abort the join of another server.
	Proved bool `json:"proved,omitempty"`
}

// applyTokenClaim arbitrates between joiners with the same token. Only here are their requests serialized.
func applyTokenClaim(tx *transaction, b *TokenClaim) (any, error) {
	if err := checkKey("fingerprint", b.Fingerprint); err != nil {
		return nil, err
	}
	if b.Certificate == "" {
		return nil, api.Errorf(api.CertInvalid, "a claim needs the server's certificate")
	}
	t, ok := tokenTable.get(tx.Txn, primary, b.Hash)
	if !ok || t.Client != nil {
		return nil, refuse(api.TokenUnknown)
	}
	if why := t.endReason(tx.now); why != "" {
		return nil, refuse(why) // only a caller that has the secret is told
	}
	if err := tx.checkClaim(t, b); err != nil {
		return nil, err
	}
	if other, ok := claimedToken(tx.Txn, b.Fingerprint); ok && other.Hash != t.Hash {
		tx.abandon(other)
	}
	if !(t.ClaimedBy == b.Fingerprint && t.Admitted()) {
		t = t.Clone()
		t.ClaimedBy = b.Fingerprint
		t.ClaimedCert = b.Certificate
		t.ClaimUntil = tx.now.Add(ClaimTime)
		tokenTable.put(tx, t)
	}
	// The result is retained for longer than the secret may be. The claimant has the secret already.
	answer := t.Clone()
	answer.Secret = ""
	return answer, nil
}

func (tx *transaction) checkClaim(t *Token, b *TokenClaim) error {
	if err := t.CheckName(b.Name); err != nil {
		return err
	}
	if m, ok := memberTable.get(tx.Txn, "fingerprint", b.Fingerprint); ok && m.State == MemberActive {
		return api.Errorf(api.CertTaken, "The certificate already belongs to member %q", m.Name)
	}
	if err := tx.checkTokenName(t); err != nil {
		return err
	}
	if t.ClaimedBy != b.Fingerprint && t.ClaimHolds(tx.now) {
		return refuse(api.TokenClaimed)
	}
	other, ok := claimedToken(tx.Txn, b.Fingerprint)
	if ok && other.Hash != t.Hash && other.ClaimHolds(tx.now) && !b.Proved {
		return api.Errorf(api.CertTaken, "The server with this certificate is redeeming another join token").
			WithHint("join from that server itself, or wait until its other attempt has ended")
	}
	return nil
}

// claimToAdmit returns the token that the server has claimed, if the server can be admitted with it, or the reason
// why not.
func (tx *transaction) claimToAdmit(fingerprint string) (*Token, error) {
	if err := checkKey("fingerprint", fingerprint); err != nil {
		return nil, err
	}
	t, ok := claimedToken(tx.Txn, fingerprint)
	if !ok {
		return nil, refuse(tx.lostClaim(fingerprint))
	}
	if why := t.endReason(tx.now); why != "" {
		return nil, refuse(why)
	}
	if !t.ClaimHolds(tx.now) {
		return nil, api.Errorf(api.TokenNotClaimed, "The join token was redeemed too long ago").
			WithHint("redeem it again: it is still valid")
	}
	return t, nil
}

// lostClaim returns why the token that the server with that fingerprint claimed last is no longer valid.
func (tx *transaction) lostClaim(fingerprint string) api.Reason {
	var last *Token
	for _, t := range tokenTable.list(tx.Txn, "claim", fingerprint) {
		if last == nil || t.EndedAt.After(last.EndedAt) {
			last = t
		}
	}
	if last == nil {
		return api.TokenNotClaimed
	}
	return last.endReason(tx.now)
}

// holdClaim extends the claim on t until the end of the join that was admitted with it.
func (tx *transaction) holdClaim(t *Token) {
	t = t.Clone()
	t.ClaimUntil = time.Time{}
	tokenTable.put(tx, t)
}

// release removes the claim on t, so that any server can claim it again.
func (tx *transaction) release(t *Token) {
	t = t.Clone()
	t.ClaimedBy, t.ClaimedCert, t.ClaimUntil = "", "", time.Time{}
	tokenTable.put(tx, t)
}

// abandon aborts the join under t, if there is one, and releases t.
func (tx *transaction) abandon(t *Token) {
	tx.dropJoining(t)
	tx.release(t)
}

// dropJoining removes the row of the server that joins under t, if there is one.
func (tx *transaction) dropJoining(t *Token) {
	if t.ClaimedBy == "" {
		return
	}
	if m, ok := memberTable.get(tx.Txn, "fingerprint", t.ClaimedBy); ok && m.State == MemberJoining && m.Token == t.Hash {
		tx.dropMember(m, "")
	}
}
