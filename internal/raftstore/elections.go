package raftstore

import (
	"bytes"
	"context"
	"slices"

	"github.com/hashicorp/raft"

	"incusd/internal/state"
)

// If a leader dies during a change of the voters, the other members may have different configurations. hashicorp/raft
// then elects no leader in two cases, although majorities of the old and the new voters are alive. The transport
// prevents both.

// admitCandidate makes Raft decide on a request for a vote by the candidate's term and log alone, as section 4.1 of
// the Raft dissertation requires. The library also refuses a candidate that has no vote in this member's configuration,
// even if this member has only missed its promotion. A candidate that has missed its own committed demotion still
// loses, because its log is the shorter one.
//
// The library uses the header's ID only for that check, so the ID of any voter passes it. The library identifies the
// candidate, and records the vote, by the header's address.
func (s *Store) admitCandidate(header *raft.RPCHeader) {
	voters := s.voters()
	if len(voters) > 0 && !slices.Contains(voters, string(header.ID)) {
		header.ID = []byte(voters[0])
	}
}

// withholdDemotion shortens a leader's request, so that a peer gets a configuration in which it has no vote only once
// that entry is committed. If only the demoted member had the entry, it would not campaign, and its longer log would
// make it refuse the others, who still need its vote.
//
// Raft sends again at once what was left out. So if the first entry is withheld, withholdDemotion waits for its commit,
// for up to an election timeout. It fails if this member no longer leads by then.
func (s *Store) withholdDemotion(peer string, req *raft.AppendEntriesRequest) error {
	withheld := func(l *raft.Log) bool { return s.isUncommittedDemotion(peer, req.Term, l) }
	if len(req.Entries) > 0 && withheld(req.Entries[0]) {
		ctx, cancel := context.WithTimeout(s.ctx, s.timing().Election)
		defer cancel()
		first := req.Entries[0].Index
		if s.fsm.wait(ctx, first) == nil {
			req.LeaderCommitIndex = max(req.LeaderCommitIndex, first)
		}
		if !s.leads(req.Term) {
			return raft.ErrLeadershipLost
		}
	}
	if i := slices.IndexFunc(req.Entries, withheld); i >= 0 {
		req.Entries = req.Entries[:i]
	}
	return nil
}

// isUncommittedDemotion reports whether l is a configuration in which peer has no vote, and which the leader of term has
// yet to commit without that peer.
func (s *Store) isUncommittedDemotion(peer string, term uint64, l *raft.Log) bool {
	if l.Type != raft.LogConfiguration || s.hasApplied(l.Index) {
		return false
	}
	if slices.Contains(serversOf(raft.DecodeConfiguration(l.Data)), state.Server{ID: peer, Voter: true}) {
		return false
	}
	// A promotion may follow an entry of an earlier term, and the commit may then need the peer. For an entry of this
	// term, voters may be outdated: Raft begins to send a configuration before it reports it.
	return l.Term == term || !slices.Contains(s.voters(), peer)
}

// These are the keys under which hashicorp/raft records this member's last vote.
var (
	keyVoteTerm      = []byte("LastVoteTerm")
	keyVoteCandidate = []byte("LastVoteCand")
)

// voteOrder writes the candidate of a vote before its term. The library writes the term first. After a crash between the two, it
// takes the candidate of an earlier vote for that of the new term, and repeats that vote without comparing the logs
// (hashicorp/raft#661). In the other order, the half-written vote belongs to a term that has passed.
type voteOrder struct {
	raft.StableStore
	term uint64 // of the vote that Raft's main goroutine is writing
}

func (v *voteOrder) SetUint64(key []byte, value uint64) error {
	if bytes.Equal(key, keyVoteTerm) {
		v.term = value
		return nil
	}
	return v.StableStore.SetUint64(key, value)
}

func (v *voteOrder) Set(key, value []byte) error {
	if err := v.StableStore.Set(key, value); err != nil || !bytes.Equal(key, keyVoteCandidate) {
		return err
	}
	return v.StableStore.SetUint64(keyVoteTerm, v.term)
}
