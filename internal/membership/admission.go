package membership

import (
	"context"
	"fmt"

	"github.com/google/uuid"

	"incusd/api"
	"incusd/internal/controller"
	"incusd/internal/raftstore"
	"incusd/internal/state"
)

// Admit makes a server a joining member and returns what the server needs to take part. The server is known by the
// fingerprint of its certificate, which must have claimed a token, and the caller must have proved that it has the
// key of that certificate. The same server may ask again; a new ID then replaces the old one.
//
// It fails with TokenNotClaimed, or with what became of the token that was claimed; and with Conflict for an ID that
// was used before. It fails with BadRequest, AddressInvalid, AddressTaken, NameTaken, TokenWrongName, CertTaken and
// VersionTooOld, and then also releases the claim. It blocks until the change is committed or ctx ends.
func (s *Admissions) Admit(ctx context.Context, fingerprint string, req AdmitRequest) (*Admission, error) {
	view, err := s.env.Store.Read(ctx)
	if err != nil {
		return nil, err
	}
	// Untrusted clients are rejected before they cost a log entry: anyone with any key may call this.
	if !isKnown(view, fingerprint) {
		_, err := claim(view, fingerprint)
		return nil, err
	}
	if err := checkAdmit(&req); err != nil {
		s.release(ctx, view, fingerprint)
		return nil, err
	}
	err = s.env.Propose(ctx, state.KindMemberAdmit, state.MemberAdmit{
		ID:             req.ID,
		Fingerprint:    fingerprint,
		Name:           req.Name,
		Address:        req.Address,
		Architecture:   req.Architecture,
		CommandVersion: req.CommandVersion,
		MeshKey:        req.MeshKey,
	}, nil)
	if err != nil {
		return nil, fmt.Errorf("admit %q: %w", req.Name, err)
	}
	admission, err := s.admission(ctx, fingerprint, req.ID)
	if err != nil {
		return nil, fmt.Errorf("admit %q: %w", req.Name, err)
	}
	s.env.Log.Info("Server admitted; it is joining", "member", req.Name, "address", req.Address, "fingerprint", fingerprint)
	return admission, nil
}

// isKnown reports whether the server with the certificate of that fingerprint is a member, or has claimed a token.
func isKnown(view *raftstore.View, fingerprint string) bool {
	_, claims := view.TokenByClaim(fingerprint)
	_, member := view.MemberByFingerprint(fingerprint)
	return fingerprint != "" && (claims || member)
}

// release gives up the claim of a server that was refused, and ends the join that it may have begun before.
func (s *Admissions) release(ctx context.Context, view *raftstore.View, fingerprint string) {
	id := ""
	if m, ok := view.MemberByFingerprint(fingerprint); ok {
		id = m.ID
	}
	if _, err := s.Abort(ctx, fingerprint, id); err != nil {
		s.env.Log.Warn("The claim of a rejected server was not released; it will expire", "fingerprint", fingerprint, "err", err)
	}
}

// checkAdmit rejects a bad ID or address before a command is made of it, and makes the address canonical.
func checkAdmit(req *AdmitRequest) error {
	if id, err := uuid.Parse(req.ID); err != nil || id.String() != req.ID {
		return api.Errorf(api.BadRequest, "Invalid member ID %q: expected a UUID in lower case", req.ID)
	}
	address, err := MemberAddress(req.Address)
	req.Address = address
	return err
}

// admission reads what the admitted server needs, from a state that has the server's row. No other server is given
// the cluster's key.
func (s *Admissions) admission(ctx context.Context, fingerprint, id string) (*Admission, error) {
	view, err := s.env.Store.Read(ctx)
	if err != nil {
		return nil, err
	}
	m, ok := view.Member(id)
	if !ok || m.Fingerprint != fingerprint {
		return nil, api.JoinAborted
	}
	cluster := view.Cluster()
	a := &Admission{
		ClusterID:   cluster.ID,
		Incarnation: cluster.Incarnation,
		MemberID:    m.ID,
		Number:      m.Number,
		Certificate: cluster.Certificate,
		Key:         Secret(cluster.Key),
		Peers:       []Peer{},
	}
	for _, p := range view.Members() {
		if p.ID != id && p.Fenced == 0 {
			a.Peers = append(a.Peers, Peer{ID: p.ID, Name: p.Name, Address: p.Address, Certificate: p.Certificate, Voter: view.IsVoter(p.ID)})
		}
	}
	return a, nil
}

// Ready adds a joining member to Raft's configuration. The member must be listening by then. Ready is harmless to
// repeat. It fails with a *NotLeaderError on a member that does not lead, with NoQuorum when there is no leader, and
// with JoinAborted if the member is not joining, or not joining any more. It blocks until the change is committed or
// ctx ends.
func Ready(ctx context.Context, store controller.Store, raft Adder, id string) error {
	view, err := store.Read(ctx)
	if err != nil {
		return err
	}
	m, ok := view.Member(id)
	if !ok {
		return api.JoinAborted
	}
	if view.Leader != store.ID() {
		leader, ok := view.Member(view.Leader)
		if !ok {
			return api.Errorf(api.NoQuorum, "No quorum: no leader is known")
		}
		return &NotLeaderError{ID: leader.ID, Address: leader.Address}
	}
	if err := raft.AddNonvoter(ctx, id); err != nil {
		return fmt.Errorf("add %q to the store: %w", m.Name, err)
	}
	return nil
}

// Abort ends the join of the server with the certificate of that fingerprint; the caller must have proved that it has
// the certificate's key. Abort removes the member's row, if id names one, and releases the server's claim, so that
// the token can be used again. The result says, once and for all, whether the join had succeeded. Abort is harmless
// to repeat, and blocks until the change is committed or ctx ends.
func (s *Admissions) Abort(ctx context.Context, fingerprint, id string) (state.AbortResult, error) {
	view, err := s.env.Store.Read(ctx)
	if err != nil {
		return state.AbortResult{}, err
	}
	if !isKnown(view, fingerprint) {
		// Without a claim there is nothing to end, now or later: a server without a claim cannot be admitted.
		return state.AbortResult{}, nil
	}
	var result state.AbortResult
	err = s.env.ProposeInto(ctx, state.KindMemberAbort, state.MemberAbort{ID: id, Fingerprint: fingerprint}, nil, &result)
	if err != nil {
		return state.AbortResult{}, fmt.Errorf("abort the join: %w", err)
	}
	if !result.Active {
		s.env.Log.Info("Join aborted", "member", id, "fingerprint", fingerprint)
	}
	return result, nil
}
