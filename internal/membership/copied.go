package membership

import (
	"context"

	"incusd/api"
	"incusd/internal/raftstore"
	"incusd/internal/state"
	"incusd/internal/tokens"
)

// checkKey rejects a server that has the key of an active member. Two kinds of servers have one: a copy of that
// member's machine, and the member itself after it has lost its store. The member answers only in the first case, so
// checkKey asks the member before it gives any advice.
func (s *Admissions) checkKey(ctx context.Context, view *raftstore.View, a *applicant) {
	m, ok := view.MemberByFingerprint(a.fingerprint)
	if a.fingerprint == "" || !ok || m.State != state.MemberActive {
		return
	}
	switch {
	case m.ID == a.replaces():
		a.newKey = true
		a.add(api.Errorf(api.CertTaken, "This server cannot replace member %q with that member's key", m.Name).
			WithHint("%s", tokens.RenewKey))
	case s.answers(ctx, m):
		a.newKey = true
		a.add(api.Errorf(api.CertTaken, "This server is a copy of %s: both have the same key, and %s is running", m.Name, m.Name).
			WithHint("%s", tokens.RenewKey))
	default:
		a.add(tokens.KeyOfMember(m.Name))
	}
}

// answers reports whether the member runs and takes part in the cluster currently. A new server with that
// member's key is not taken for the member: each connection names the member ID that it is meant for.
func (s *Admissions) answers(ctx context.Context, m *state.Member) bool {
	if m.ID == s.env.Store.ID() {
		return true
	}
	ctx, cancel := context.WithTimeout(ctx, s.set.ProbeTimeout)
	defer cancel()
	_, err := s.contacts.Probe(ctx, m.ID)
	return err == nil
}
