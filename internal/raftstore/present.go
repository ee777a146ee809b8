package raftstore

import (
	"context"
	"crypto/tls"
	"errors"
	"time"

	"incusd/api"
	"incusd/internal/state"
)

// Present finds out which of peers runs at address, as a member of link's cluster. The caller need not be a member
// itself. Even a refusal is enough, because a server only refuses for a local database that it has in use. Present fails if
// no server answers, or one that is not among peers. It blocks until the answer or the end of ctx.
func Present(ctx context.Context, link Link, address string, peers []Peer) (id string, err error) {
	raw, err := link.Dial(ctx, address)
	if err != nil {
		return "", err
	}
	defer raw.Close()
	var found Peer
	config := clientTLS(link.Certificate, Peer{}, time.Now)
	config.VerifyConnection = func(cs tls.ConnectionState) error {
		for _, p := range peers {
			if p.shows(cs.PeerCertificates, time.Now()) {
				found = p
				return nil
			}
		}
		return api.Errorf(api.FingerprintMatch, "%s is not a member of that cluster", address)
	}
	conn := tls.Client(raw, config)
	if err := conn.HandshakeContext(ctx); err != nil {
		return "", err
	}
	// The hello names a known member as the caller. If the ID were unknown, the other side would ask all members
	// about it.
	st, err := openStream(ctx, conn, hello{
		Cluster: link.ClusterID, From: found.ID, To: found.ID, Purpose: purposeCall, Ancestry: link.Ancestry,
		CommandVersion: state.CommandVersion,
	})
	if err == nil {
		return found.ID, st.Close()
	}
	if errors.As(err, new(*refusedError)) && !errors.Is(err, api.MemberNotFound) {
		return found.ID, nil
	}
	return "", err
}
