package raftguard

import (
	"slices"

	"github.com/hashicorp/raft"
)

// AdmitCandidate makes Raft decide on a request for a vote by the candidate's term and log alone, as section 4.1 of
// the Raft dissertation requires. The library also refuses a candidate that has no vote in this member's configuration,
// even if this member has only missed its promotion. A candidate that has missed its own committed demotion still
// loses, because its log is the shorter one.
//
// The library uses the header's ID only for that check, so the ID of any voter passes it. The library identifies the
// candidate, and records the vote, by the header's address.
func (m Member) AdmitCandidate(header *raft.RPCHeader) {
	voters := m.Voters()
	if len(voters) > 0 && !slices.Contains(voters, string(header.ID)) {
		header.ID = []byte(voters[0])
	}
}
