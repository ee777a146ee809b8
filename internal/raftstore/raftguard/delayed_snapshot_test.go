package raftguard

import (
	"io"
	"testing"
	"time"

	"github.com/hashicorp/raft"
)

func TestDelayedSnapshotIsNotInstalled(t *testing.T) {
	plainAndGuarded(t, func(t *testing.T, guarded bool) bool {
		n := newNode(t).start()
		n.follow(5, 5)
		if n.HasEntryOf(snapshotRequest(6, 1)) || n.HasEntryOf(snapshotRequest(3, 2)) {
			t.Error("a snapshot that the member needs would be discarded")
		}
		if !guarded || !n.HasEntryOf(snapshotRequest(3, 1)) {
			n.install(3, 1)
		}
		return n.fsm.index.Load() != 5
	})
}

func TestStalledSnapshotDoesNotBlockVotes(t *testing.T) {
	plainAndGuarded(t, func(t *testing.T, guarded bool) bool {
		n := newNode(t).start()
		stalled, _ := io.Pipe()
		defer stalled.Close()
		rpc := raft.RPC{Command: snapshotRequest(10, 1), Reader: stalled, RespChan: make(chan raft.RPCResponse, 1)}
		if guarded {
			rpc.Reader = &WatchedReader{Reader: stalled, Timeout: time.Second, Abort: func() { stalled.Close() }}
		}
		n.rpcs <- rpc
		vote := &raft.RequestVoteRequest{RPCHeader: header("c"), Term: 2}
		select {
		case n.rpcs <- raft.RPC{Command: vote, RespChan: make(chan raft.RPCResponse, 1)}:
			return false
		case <-time.After(time.Hour):
			return true
		}
	})
}
