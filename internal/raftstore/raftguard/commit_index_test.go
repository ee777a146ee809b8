package raftguard

import (
	"io"
	"math"
	"testing"

	"github.com/hashicorp/raft"
)

// A follower has entries 1 to 5, of which the last two were never committed. The leader's request is shortened to
// entries that the follower already has. Raft would apply the leader's commit index to the stale entries behind them.
func TestShortenedRequestDoesNotCommitAFollowersStaleEntries(t *testing.T) {
	const size = appendBytes / 2
	store := raft.NewInmemStore()
	if err := store.StoreLogs(entries(1, 5, size)); err != nil {
		t.Fatal(err)
	}
	conf := raft.DefaultConfig()
	conf.LocalID, conf.LogOutput = "follower", io.Discard
	address, inbound := raft.NewInmemTransport("")
	_, outbound := raft.NewInmemTransport("")
	outbound.Connect(address, inbound)
	follower, err := raft.NewRaft(conf, &raft.MockFSM{}, store, raft.NewInmemStore(), raft.NewInmemSnapshotStore(), inbound)
	if err != nil {
		t.Fatal(err)
	}
	defer follower.Shutdown()

	req := &raft.AppendEntriesRequest{
		RPCHeader: raft.RPCHeader{ProtocolVersion: raft.ProtocolVersionMax, ID: []byte("leader"), Addr: []byte("leader")},
		Term:      2, PrevLogEntry: 1, PrevLogTerm: 1, Entries: entries(2, 5, size), LeaderCommitIndex: 5,
	}
	req.Entries[2].Term, req.Entries[3].Term = 2, 2
	LimitRequest(req, math.MaxUint64)
	var resp raft.AppendEntriesResponse
	if err := outbound.AppendEntries(conf.LocalID, address, req, &resp); err != nil || !resp.Success {
		t.Fatalf("%+v, %v", resp, err)
	}
	if got := follower.CommitIndex(); got != 3 {
		t.Errorf("the follower committed up to entry %d, and matches the leader up to entry 3", got)
	}
}

func TestMessageHasBoundedBytes(t *testing.T) {
	for _, tt := range []struct{ size, want int }{{100, 64}, {appendBytes / 4, 4}, {appendBytes / 2, 2}, {appendBytes + 1, 1}} {
		if got := len(limitEntries(entries(1, 64, tt.size))); got != tt.want {
			t.Errorf("of entries with %d bytes %d are sent at once, want %d", tt.size, got, tt.want)
		}
	}
	if got := limitEntries(nil); len(got) != 0 {
		t.Errorf("a heartbeat has %d entries", len(got))
	}
}

// entries returns the entries from one index to another, each with size bytes.
func entries(from, to uint64, size int) []*raft.Log {
	var logs []*raft.Log
	for i := from; i <= to; i++ {
		logs = append(logs, &raft.Log{Index: i, Term: 1, Data: make([]byte, size)})
	}
	return logs
}
