package raftguard

import (
	"io"
	"strings"
	"testing"

	"github.com/hashicorp/raft"
)

func TestHalfWrittenVoteDoesNotRepeatTheEarlierOne(t *testing.T) {
	plainAndGuarded(t, func(t *testing.T, guarded bool) bool {
		n := newNode(t)
		n.stable = &tornStable{StableStore: n.stable, failAt: 4} // the second write of the second vote
		if guarded {
			n.stable = &VoteOrder{StableStore: n.stable}
		}
		if !n.start().grants(&raft.RequestVoteRequest{RPCHeader: header("c"), Term: 1, LastLogIndex: 1, LastLogTerm: 1}) {
			t.Fatal("the first vote was refused")
		}
		n.follow(5, 5)
		if n.grants(&raft.RequestVoteRequest{RPCHeader: header("b"), Term: 2, LastLogIndex: 5, LastLogTerm: 1}) {
			t.Fatal("the second vote was written")
		}
		return n.grants(&raft.RequestVoteRequest{RPCHeader: header("c"), Term: 2, LastLogIndex: 1, LastLogTerm: 1})
	})
}

// A tornStable fails one of the writes of which votes consist.
type tornStable struct {
	raft.StableStore
	writes, failAt int
}

func (s *tornStable) fails(key []byte) bool {
	if !strings.HasPrefix(string(key), "LastVote") {
		return false
	}
	s.writes++
	return s.writes == s.failAt
}

func (s *tornStable) Set(key, value []byte) error {
	if s.fails(key) {
		return io.ErrShortWrite
	}
	return s.StableStore.Set(key, value)
}

func (s *tornStable) SetUint64(key []byte, value uint64) error {
	if s.fails(key) {
		return io.ErrShortWrite
	}
	return s.StableStore.SetUint64(key, value)
}
