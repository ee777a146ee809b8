package raftguard

import (
	"errors"

	"github.com/hashicorp/raft"
)

// SkipSnapshotted removes the entries from a request that this member has in its snapshot, if they are known to be the same.
// Raft would look for the preceding entry in the log alone, and reject the request if that lacks it.
func (m Member) SkipSnapshotted(req *raft.AppendEntriesRequest) {
	snapshot := m.Snapshot.Get()
	if req.PrevLogEntry == 0 || req.PrevLogEntry > snapshot.Index || !m.HasApplied(snapshot.Index) {
		return
	}
	continues := req.PrevLogEntry == snapshot.Index && req.PrevLogTerm == snapshot.Term
	if !continues && m.LastTerm() != req.Term {
		return
	}
	sent := req.PrevLogEntry + uint64(len(req.Entries))
	req.Entries = req.Entries[min(sent, snapshot.Index)-req.PrevLogEntry:]
	req.LeaderCommitIndex = min(req.LeaderCommitIndex, sent)
	req.PrevLogEntry, req.PrevLogTerm = 0, 0 // Raft compares nothing then
}

// DropSuperseded deletes the entries that may never have been committed, now that the newest snapshot is known to be. This member
// must not send them to others when it leads. first, last and getStored describe the log on disk. If that has contradicted the
// snapshot, it is deleted whole, and a running Raft must be restarted. DropSuperseded does not use m.Raft.
func (m Member) DropSuperseded(first, last uint64, getStored func(uint64, *raft.Log) error) (contradicted bool, err error) {
	snapshot := m.Snapshot.Get()
	if Contradicts(getStored, snapshot.Index, snapshot.Term) {
		return true, m.Log.DeleteRange(first, last)
	}
	if first == 0 || first > snapshot.Index || !errors.Is(m.Log.GetLog(snapshot.Index, new(raft.Log)), raft.ErrLogNotFound) {
		return false, nil
	}
	return false, m.Log.DeleteRange(first, snapshot.Index) // nothing connects these entries with the snapshot
}

// Contradicts reports whether a log belongs to another history than the snapshot that ends with index and term.
func Contradicts(getLog func(uint64, *raft.Log) error, index, term uint64) bool {
	var entry raft.Log
	if getLog(index, &entry) == nil {
		return entry.Term != term
	}
	return getLog(index+1, &entry) == nil && entry.Term < term
}
