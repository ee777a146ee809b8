package raftguard

import "github.com/hashicorp/raft"

// appendBytes is how much of the log is sent to a member in one message.
const appendBytes = 4 << 20

// LimitRequest bounds the size of a request, and its commit index by durable, the last index on the leader's disk. It
// also bounds the commit index by the last entry sent: Raft commits up to the end of the follower's log, which may
// differ from the leader's beyond that entry.
//
// The request is modified in place, because Raft reads from it which entries were replicated.
func LimitRequest(req *raft.AppendEntriesRequest, durable uint64) {
	req.Entries = limitEntries(req.Entries)
	req.LeaderCommitIndex = min(req.LeaderCommitIndex, durable, req.PrevLogEntry+uint64(len(req.Entries)))
}

// limitEntries returns as many of the entries as are sent in one message: the first one, and those after it that fit into
// appendBytes together with it. Raft itself counts entries, up to 64 in a message, and one entry may have some
// megabytes. Raft sends the remaining entries after the answer.
func limitEntries(entries []*raft.Log) []*raft.Log {
	size := 0
	for i, l := range entries {
		size += len(l.Data)
		if size > appendBytes && i > 0 {
			return entries[:i]
		}
	}
	return entries
}
