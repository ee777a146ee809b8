package raftguard

import (
	"io"
	"time"

	"github.com/hashicorp/raft"
)

// HasEntryOf reports whether this member already has the last entry of the current leader's snapshot. The request was then
// delayed, or is repeated because the installation took longer than the leader waited.
func (m Member) HasEntryOf(req *raft.InstallSnapshotRequest) bool {
	var entry raft.Log
	if m.Log.GetLog(req.LastLogIndex, &entry) == nil {
		return entry.Term == req.LastLogTerm
	}
	snapshot := m.Snapshot.Get()
	if snapshot.Index < req.LastLogIndex || !m.HasApplied(snapshot.Index) {
		return false
	}
	return m.LastTerm() == req.Term || snapshot.Index == req.LastLogIndex && snapshot.Term == req.LastLogTerm
}

// A WatchedReader calls Abort, which must end the read, when a read has blocked for Timeout.
type WatchedReader struct {
	io.Reader
	Timeout time.Duration
	Abort   func()
}

func (r *WatchedReader) Read(p []byte) (int, error) {
	timer := time.AfterFunc(r.Timeout, r.Abort)
	defer timer.Stop()
	return r.Reader.Read(p)
}
