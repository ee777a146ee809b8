package raftstore

import "github.com/hashicorp/raft"

// followerStallFactor is how many times Timing.DiskStall a follower's write may take before the follower stops
// answering heartbeats. It waits longer than a leader: if only two of three voters are left, its silence ends the
// leadership, although its disk may recover in a moment.
const followerStallFactor = 3

// SetHeartbeatHandler implements raft.Transport. It discards Raft's fast path, which changes the term outside the main
// goroutine, so that a deposed leader can append entries in its successor's term (hashicorp/raft#695).
func (t *transport) SetHeartbeatHandler(func(raft.RPC)) {
	t.NetworkTransport.SetHeartbeatHandler(t.receiveHeartbeat)
}

// receiveHeartbeat passes a heartbeat to Raft's main goroutine.
//
// That goroutine also writes the log. If the response waited for it, every write that outlasts the lease would depose
// the leader. So a follower acknowledges a heartbeat of its current term at once. The response only reads Raft's
// state, and only renews the lease, on which neither commits nor reads rely.
func (t *transport) receiveHeartbeat(rpc raft.RPC) {
	s := t.store
	if s.log.stalled(followerStallFactor * s.cfg.Timing.DiskStall) {
		rpc.Respond(nil, errSilent)
		return
	}
	req, ok := rpc.Command.(*raft.AppendEntriesRequest)
	if !ok || req.Term != s.raft.CurrentTerm() || s.raft.State() != raft.Follower {
		t.deliver(rpc)
		return
	}
	rpc.Respond(&raft.AppendEntriesResponse{RPCHeader: rpcHeader(s.cfg.ID), Term: req.Term, LastLog: s.raft.LastIndex(), Success: true}, nil)
	rpc.RespChan = make(chan raft.RPCResponse, 1) // Raft's own response is discarded
	select {
	case t.heartbeats <- rpc:
	default: // the waiting heartbeat resets the election timer as well
	}
}

// rpcHeader returns the header of a Raft message from the member with that ID.
func rpcHeader(id string) raft.RPCHeader {
	return raft.RPCHeader{ProtocolVersion: raft.ProtocolVersionMax, ID: []byte(id), Addr: []byte(id)}
}
