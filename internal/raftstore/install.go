package raftstore

import (
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/hashicorp/raft"

	"incusd/api"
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
	// Raft answers a heartbeat only after it has finished the previous call, which may have extended the log.
	err := s.transport.inject(s.ctx, CommitNotice{Leader: string(req.ID), Term: req.Term})
	if err != nil || req.Term != s.raft.CurrentTerm() || !s.hasEntryOf(req) {
		return true
	}
	s.discardSnapshot(*rpc, req.Term)
	return false
}

// discardSnapshot reports success in Raft's place. The next call on the connection follows the snapshot's bytes.
func (s *Store) discardSnapshot(rpc raft.RPC, term uint64) {
	s.spawn(func() { // heartbeats and votes must not wait for a narrow link
		_, err := io.Copy(io.Discard, rpc.Reader)
		rpc.Respond(&raft.InstallSnapshotResponse{RPCHeader: rpcHeader(s.cfg.ID), Term: term, Success: true}, err)
	})
}

// hasEntryOf reports whether this member already has the last entry of the current leader's snapshot. The request was then
// delayed, or is repeated because the installation took longer than the leader waited.
func (s *Store) hasEntryOf(req *raft.InstallSnapshotRequest) bool {
	var entry raft.Log
	if s.logs.GetLog(req.LastLogIndex, &entry) == nil {
		return entry.Term == req.LastLogTerm
	}
	snapshot := s.disk.snapshots.newestExtent()
	if snapshot.index < req.LastLogIndex || !s.hasApplied(snapshot.index) {
		return false
	}
	return s.lastTerm() == req.Term || snapshot.index == req.LastLogIndex && snapshot.term == req.LastLogTerm
}

// skipSnapshotted removes the entries from a request that this member has in its snapshot, if they are known to be the same.
// Raft would look for the preceding entry in the log alone, and reject the request if that lacks it.
func (s *Store) skipSnapshotted(req *raft.AppendEntriesRequest) {
	snapshot := s.disk.snapshots.newestExtent()
	if req.PrevLogEntry == 0 || req.PrevLogEntry > snapshot.index || !s.hasApplied(snapshot.index) {
		return
	}
	continues := req.PrevLogEntry == snapshot.index && req.PrevLogTerm == snapshot.term
	if !continues && s.lastTerm() != req.Term {
		return
	}
	sent := req.PrevLogEntry + uint64(len(req.Entries))
	req.Entries = req.Entries[min(sent, snapshot.index)-req.PrevLogEntry:]
	req.LeaderCommitIndex = min(req.LeaderCommitIndex, sent)
	req.PrevLogEntry, req.PrevLogTerm = 0, 0 // Raft compares nothing then
}

// lastTerm returns the term of the last entry that this member has, in its log or in its snapshot.
func (s *Store) lastTerm() uint64 {
	snapshot := s.disk.snapshots.newestExtent()
	var last raft.Log
	if index := s.raft.LastIndex(); index > snapshot.index && s.logs.GetLog(index, &last) == nil {
		return last.Term
	}
	return snapshot.term
}

// errLogSuperseded is the failure of a store whose Raft still counts the entries that dropSuperseded has deleted.
var errLogSuperseded = fmt.Errorf("%w: %w", api.Errorf(api.Unavailable, "The leader's snapshot has replaced this member's log"), ErrReopen)

// dropSuperseded deletes the entries that may never have been committed, now that the newest snapshot is known to be. This member
// must not send them to others when it leads. It reports whether the log has contradicted the snapshot, and is deleted whole.
func (s *Store) dropSuperseded() (contradicted bool, err error) {
	snapshot := s.disk.snapshots.newestExtent()
	first, last, err := s.disk.logBounds()
	if err != nil {
		return false, logError(logFile(s.cfg.Dir), err)
	}
	if s.disk.contradicts(snapshot.index, snapshot.term) {
		return true, s.logs.DeleteRange(first, last)
	}
	if first == 0 || first > snapshot.index || !errors.Is(s.logs.GetLog(snapshot.index, new(raft.Log)), raft.ErrLogNotFound) {
		return false, nil
	}
	return false, s.logs.DeleteRange(first, snapshot.index) // nothing connects these entries with the snapshot
}

// contradicts reports whether the log belongs to another history than the snapshot that ends with index and term.
func (d *disk) contradicts(index, term uint64) bool {
	var entry raft.Log
	if d.readEntry(index, &entry) == nil {
		return entry.Term != term
	}
	return d.readEntry(index+1, &entry) == nil && entry.Term < term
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
