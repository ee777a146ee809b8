package raftstore

import (
	"time"

	"github.com/hashicorp/raft"

	"incusd/internal/base/wait"
)

// followerStallFactor is how many times Timing.DiskStall a follower's write may take before the follower stops
// answering heartbeats. It waits longer than a leader: if only two of three voters are left, its silence ends the
// leadership, although its disk may recover in a moment.
const followerStallFactor = 3

// pace holds back a heartbeat until it is due. Raft would send some twenty per second to each peer, each at a random time,
// and the wake-ups for them are most of the cost of an idle cluster. A peer without a vote needs them only to know who leads.
func (t *transport) pace(id string, term uint64) {
	t.mu.Lock()
	c := t.contact(id)
	interval := t.store.cfg.Timing.heartbeatInterval()
	if c.nonVoter {
		interval = t.store.cfg.Timing.Election
	}
	due := wait.Coalesce(c.sent, interval)
	t.mu.Unlock()
	if delay := time.Until(due); delay > 0 {
		select {
		case <-time.After(delay):
		case <-t.store.leadershipEnd(term):
		case <-t.store.closed:
		}
	}
	t.mu.Lock()
	c.sent = time.Now()
	t.mu.Unlock()
}

// hastenRetry exempts the repetition of a failed heartbeat to a voter from pace. After a reset of all connections, Raft needs
// one attempt for each that it has pooled, and the new connection must be open before the lease ends.
func (t *transport) hastenRetry(id string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if c := t.contact(id); !c.nonVoter {
		c.sent = time.Time{}
		c.roundTrip = 0
	}
}

// receiveHeartbeat passes a heartbeat to Raft's main goroutine.
//
// That goroutine also writes the log. If the response waited for it, every write that outlasts the lease would depose
// the leader. So a follower acknowledges a heartbeat of its current term at once. The response only reads Raft's
// state, and only renews the lease, on which neither commits nor reads rely.
func (t *transport) receiveHeartbeat(rpc raft.RPC) {
	s := t.store
	req, ok := rpc.Command.(*raft.AppendEntriesRequest)
	if ok {
		t.announced.Store(&announcement{leader: string(req.ID), term: req.Term, at: time.Now()})
	}
	if s.log.stalled(followerStallFactor * s.cfg.Timing.DiskStall) {
		rpc.Respond(nil, errSilent)
		return
	}
	if !ok || req.Term != s.raft.CurrentTerm() || s.raft.State() != raft.Follower {
		t.deliver(rpc)
		return
	}
	rpc.Respond(&raft.AppendEntriesResponse{RPCHeader: rpcHeader(s.cfg.ID), Term: req.Term, LastLog: s.raft.LastIndex(), Success: true},
		nil)
	rpc.RespChan = make(chan raft.RPCResponse, 1) // Raft's own response is discarded
	select {
	case t.heartbeats <- rpc:
	default: // the waiting heartbeat resets the election timer as well
	}
}

// An announcement is a heartbeat as it has arrived, possibly before Raft has processed it.
type announcement struct {
	leader string
	term   uint64
	at     time.Time
}

// announcedLeader returns the last heartbeat while Raft's main goroutine is waiting for the disk; otherwise nil.
// Raft needs several writes before it recognizes a new leader. On a slow disk this member would meanwhile take itself for
// one without a quorum, or still for the leader.
func (t *transport) announcedLeader() *announcement {
	s, last := t.store, t.announced.Load()
	if last == nil || s.writing.Load() == 0 {
		return nil
	}
	if term := s.raft.CurrentTerm(); last.term < term || last.term == term && s.IsLeader() {
		return nil
	}
	if time.Since(last.at) > followerStallFactor*s.cfg.Timing.DiskStall { // a leader repeats an unanswered heartbeat only slowly
		return nil
	}
	return last
}

// rpcHeader returns the header of a Raft message from the member with that ID.
func rpcHeader(id string) raft.RPCHeader {
	return raft.RPCHeader{ProtocolVersion: raft.ProtocolVersionMax, ID: []byte(id), Addr: []byte(id)}
}
