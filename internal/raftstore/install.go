package raftstore

import (
	"fmt"
	"io"

	"github.com/hashicorp/raft"

	"incusd/api"
	"incusd/internal/raftstore/raftguard"
)

// snapshotSilenceFactor is how many times Timing.Call a follower waits for more of a snapshot. The sender gives up sooner.
const snapshotSilenceFactor = 3

// admitSnapshot reports whether Raft should install the snapshot of rpc. Otherwise it has answered rpc.
func (s *Store) admitSnapshot(rpc *raft.RPC, req *raft.InstallSnapshotRequest) bool {
	// Raft's main goroutine reads the snapshot without a deadline. It would take no part in elections if the sender died.
	rpc.Reader = &raftguard.WatchedReader{Reader: rpc.Reader, Timeout: snapshotSilenceFactor * s.cfg.Timing.Call, Abort: func() {
		s.conns.closeIf(func(peer string) bool { return peer == string(req.ID) })
	}}
	// Raft answers a heartbeat only after it has finished the previous call, which may have extended the log.
	err := s.transport.inject(s.ctx, CommitNotice{Leader: string(req.ID), Term: req.Term})
	if err != nil || req.Term != s.raft.CurrentTerm() || !s.guard().HasEntryOf(req) {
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

// errLogSuperseded is the failure of a store whose Raft still counts the entries that dropSuperseded has deleted.
var errLogSuperseded = fmt.Errorf("%w: %w", api.Errorf(api.Unavailable, "The leader's snapshot has replaced this member's log"), ErrReopen)

// dropSuperseded reconciles the log with the newest snapshot. It reports whether the log is deleted whole.
func (s *Store) dropSuperseded() (contradicted bool, err error) {
	first, last, err := s.disk.logBounds()
	if err != nil {
		return false, logError(logFile(s.cfg.Dir), err)
	}
	return s.guard().DropSuperseded(first, last, s.disk.readEntry)
}
