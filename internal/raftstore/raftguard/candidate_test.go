package raftguard

import (
	"testing"

	"github.com/hashicorp/raft"
)

func TestCandidateWhosePromotionWasMissedGetsTheVote(t *testing.T) {
	plainAndGuarded(t, func(t *testing.T, guarded bool) bool {
		n := newNode(t).start()
		preVote := &raft.RequestPreVoteRequest{RPCHeader: header("n"), Term: 2, LastLogIndex: 2, LastLogTerm: 1}
		vote := &raft.RequestVoteRequest{RPCHeader: header("n"), Term: 2, LastLogIndex: 2, LastLogTerm: 1}
		if guarded {
			n.AdmitCandidate(&preVote.RPCHeader)
			n.AdmitCandidate(&vote.RPCHeader)
		}
		return !n.receive(preVote, nil).Response.(*raft.RequestPreVoteResponse).Granted || !n.grants(vote)
	})
}
