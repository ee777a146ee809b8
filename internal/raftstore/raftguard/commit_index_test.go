package raftguard

import (
	"math"
	"testing"
)

// A follower has entries 1 to 5, of which the last two were never committed. The leader's request is shortened to
// entries that the follower already has. Raft would apply the leader's commit index to the stale entries behind them.
func TestShortenedRequestDoesNotCommitAFollowersStaleEntries(t *testing.T) {
	plainAndGuarded(t, func(t *testing.T, guarded bool) bool {
		n := newNode(t).start()
		n.follow(5, 1)
		req := appendRequest(2, 1, 1, entries(2, 5, appendBytes/2))
		req.Entries[0].Term, req.Entries[1].Term, req.LeaderCommitIndex = 1, 1, 5
		if guarded {
			LimitRequest(req, math.MaxUint64)
		} else {
			req.Entries = limitEntries(req.Entries)
		}
		if !n.accepts(req) {
			t.Fatal("the request was rejected")
		}
		return n.Raft.CommitIndex() != 3
	})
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
