package raftguard

import (
	"bytes"

	"github.com/hashicorp/raft"
)

// These are the keys under which hashicorp/raft records this member's last vote.
var (
	keyVoteTerm      = []byte("LastVoteTerm")
	keyVoteCandidate = []byte("LastVoteCand")
)

// VoteOrder writes the candidate of a vote before its term. The library writes the term first. After a crash between the two, it
// takes the candidate of an earlier vote for that of the new term, and repeats that vote without comparing the logs
// (hashicorp/raft#661). In the other order, the half-written vote belongs to a term that has passed.
type VoteOrder struct {
	raft.StableStore
	term uint64 // of the vote that Raft's main goroutine is writing
}

func (v *VoteOrder) SetUint64(key []byte, value uint64) error {
	if bytes.Equal(key, keyVoteTerm) {
		v.term = value
		return nil
	}
	return v.StableStore.SetUint64(key, value)
}

func (v *VoteOrder) Set(key, value []byte) error {
	if err := v.StableStore.Set(key, value); err != nil || !bytes.Equal(key, keyVoteCandidate) {
		return err
	}
	return v.StableStore.SetUint64(keyVoteTerm, v.term)
}
