package raftguard

import (
	"errors"
	"slices"

	"github.com/hashicorp/raft"
)

// AdmitTimeoutNow refuses a request to campaign that has arrived late. The request has no term, and the library always obeys it,
// even as the leader or without a vote.
func (m Member) AdmitTimeoutNow(req *raft.TimeoutNowRequest) error {
	if _, leader := m.Raft.LeaderWithID(); leader != raft.ServerID(req.ID) {
		return errors.New("the sender is not this member's leader")
	}
	if !slices.Contains(m.Voters(), m.ID) {
		return errors.New("this member is not a voter")
	}
	return nil
}
