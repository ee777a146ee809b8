package raftstore

import (
	"errors"
	"io"
	"time"

	"github.com/hashicorp/raft"
)

// hashicorp/raft does not reconcile a follower's log with a snapshot that it receives. This file does, so that the follower
// neither asks for the same snapshot for ever (hashicorp/raft#697), nor returns to an older state.

// snapshotSilenceFactor is how many times Timing.Call a follower waits for more of a snapshot. The sender gives up sooner.
const snapshotSilenceFactor = 3

// admitSnapshot reports whether Raft should install the snapshot of rpc. Otherwise it has answered rpc.
func (s *Store) admitSnapshot(rpc *raft.RPC, req *raft.InstallSnapshotRequest) bool {
	// Raft's main goroutine reads the snapshot without a deadline. It would take no part in elections if the sender died.
	rpc.Reader = &watchedReader{Reader: rpc.Reader, timeout: snapshotSilenceFactor * s.cfg.Timing.Call, abort: func() {
		s.conns.closeIf(func(peer string) bool { return peer == string(req.ID) })
	}}
	index, term := s.lastEntry()
	if req.Term != s.raft.CurrentTerm() || term != req.Term || index <= req.LastLogIndex {
		return true
	}
	// This leader has already sent later entries, so the request was delayed or repeated.
	_, err := io.Copy(io.Discard, rpc.Reader)
	rpc.Respond(&raft.InstallSnapshotResponse{RPCHeader: rpcHeader(s.cfg.ID), Term: req.Term, Success: true}, err)
	return false
}

// skipSnapshotted removes the entries from a request that this member has in its snapshot, if they are known to be the same.
// Raft would look for the preceding entry in the log alone, and reject the request if that lacks it.
func (s *Store) skipSnapshotted(req *raft.AppendEntriesRequest) {
	snapshot := s.disk.snapshots.newestExtent()
	if req.PrevLogEntry == 0 || req.PrevLogEntry > snapshot.index || !s.hasApplied(snapshot.index) {
		return
	}
	_, lastTerm := s.lastEntry()
	continues := req.PrevLogEntry == snapshot.index && req.PrevLogTerm == snapshot.term
	if !continues && lastTerm != req.Term {
		return
	}
	sent := req.PrevLogEntry + uint64(len(req.Entries))
	req.Entries = req.Entries[min(sent, snapshot.index)-req.PrevLogEntry:]
	req.LeaderCommitIndex = min(req.LeaderCommitIndex, sent)
	req.PrevLogEntry, req.PrevLogTerm = 0, 0 // Raft compares nothing then
}

// lastEntry returns the index and term of the last entry that this member has, in its log or in its snapshot.
func (s *Store) lastEntry() (index, term uint64) {
	snapshot := s.disk.snapshots.newestExtent()
	var last raft.Log
	if index := s.raft.LastIndex(); index > snapshot.index && s.logs.GetLog(index, &last) == nil {
		return last.Index, last.Term
	}
	return snapshot.index, snapshot.term
}

// dropSuperseded deletes the entries that the newest snapshot covers, unless the log has the snapshot's last entry. They may
// never have been committed then, and this member must not send them to others when it leads.
func (s *Store) dropSuperseded() error {
	snapshot := s.disk.snapshots.newestExtent()
	var entry raft.Log
	err := s.logs.GetLog(snapshot.index, &entry)
	if err == nil && entry.Term == snapshot.term {
		return nil
	}
	if err != nil && !errors.Is(err, raft.ErrLogNotFound) {
		return logError(logFile(s.cfg.Dir), err)
	}
	first, err := s.logs.FirstIndex()
	if err != nil {
		return logError(logFile(s.cfg.Dir), err)
	}
	if first == 0 || first > snapshot.index {
		return nil
	}
	return s.logs.DeleteRange(first, snapshot.index)
}

// A watchedReader calls abort, which must end the read, when a read has blocked for timeout.
type watchedReader struct {
	io.Reader
	timeout time.Duration
	abort   func()
}

func (r *watchedReader) Read(p []byte) (int, error) {
	timer := time.AfterFunc(r.timeout, r.abort)
	defer timer.Stop()
	return r.Reader.Read(p)
}
