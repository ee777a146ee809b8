package raftguard

import (
	"slices"

	"github.com/hashicorp/raft"
)

// WithholdDemotion shortens a leader's request, so that a peer gets a configuration in which it has no vote only once
// that entry is committed. If only the demoted member had the entry, it would not campaign, and its longer log would
// make it refuse the others, who still need its vote.
//
// Raft sends again at once what was left out. So if the first entry is withheld, WithholdDemotion calls awaitCommit,
// which reports whether the entry was committed in time. It fails if this member no longer leads by then.
func (m Member) WithholdDemotion(peer string, req *raft.AppendEntriesRequest, awaitCommit func(index uint64) bool) error {
	withheld := func(l *raft.Log) bool { return m.isUncommittedDemotion(peer, req.Term, l) }
	if len(req.Entries) > 0 && withheld(req.Entries[0]) {
		first := req.Entries[0].Index
		if awaitCommit(first) {
			req.LeaderCommitIndex = max(req.LeaderCommitIndex, first)
		}
		if err := m.MaySend(req.Term); err != nil {
			return err
		}
	}
	if i := slices.IndexFunc(req.Entries, withheld); i >= 0 {
		req.Entries = req.Entries[:i]
	}
	return nil
}

// isUncommittedDemotion reports whether l is a configuration in which peer has no vote, and which the leader of term has
// yet to commit without that peer.
func (m Member) isUncommittedDemotion(peer string, term uint64, l *raft.Log) bool {
	if l.Type != raft.LogConfiguration || m.HasApplied(l.Index) {
		return false
	}
	if slices.Contains(votersOf(raft.DecodeConfiguration(l.Data)), peer) {
		return false
	}
	// A promotion may follow an entry of an earlier term, and the commit may then need the peer. For an entry of this
	// term, voters may be outdated: Raft begins to send a configuration before it reports it.
	return l.Term == term || !slices.Contains(m.Voters(), peer)
}
