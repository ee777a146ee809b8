package raftguard

import "github.com/hashicorp/raft"

// NoFastPath is a transport that gives heartbeats to Receive, which must pass them to Raft's main goroutine. Raft's own handler
// changes the term outside that goroutine, so that a deposed leader can append entries in its successor's term.
type NoFastPath struct {
	*raft.NetworkTransport
	Receive func(raft.RPC)
}

// SetHeartbeatHandler implements raft.Transport. It discards Raft's handler.
func (t NoFastPath) SetHeartbeatHandler(func(raft.RPC)) {
	t.NetworkTransport.SetHeartbeatHandler(t.Receive)
}
