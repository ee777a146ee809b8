package raftguard

import "github.com/hashicorp/raft"

// MaySend fails unless this member still leads in the term of a request that Raft has built. The goroutines of a term outlive it
// by one request, which they fill from the log and the snapshots of a later term. A receiver whose data are of a later term than
// its own seems to have lost its votes, and does not start again.
func (m Member) MaySend(term uint64) error {
	if m.Raft.State() != raft.Leader || m.Raft.CurrentTerm() != term {
		return raft.ErrLeadershipLost
	}
	return nil
}
