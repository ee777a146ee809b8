package raftguard

import (
	"sync/atomic"
	"testing"
	"time"

	"github.com/hashicorp/raft"
)

// The leader is deposed, and its entry is overwritten, while the replication to a member backs off.
func TestDeposedLeaderSendsNoEntryOfALaterTerm(t *testing.T) {
	plainAndGuarded(t, func(t *testing.T, guarded bool) bool {
		n := newNode(t)
		var failures atomic.Int32
		var sent atomic.Bool
		backsOff := make(chan struct{})
		n.onAppend = func(peer string, req *raft.AppendEntriesRequest) error {
			if peer != "c" || len(req.Entries) == 0 {
				return nil
			}
			if guarded {
				if err := n.MaySend(req.Term); err != nil {
					return err
				}
			}
			if req.Entries[0].Term > req.Term {
				sent.Store(true)
			}
			if failures.Add(1) == 12 { // Raft pauses for ten seconds before the next attempt
				close(backsOff)
			}
			return errUnreachable
		}
		n.lead()
		<-backsOff
		time.Sleep(time.Second)
		if !n.accepts(appendRequest(9, 1, 1, entries(2, 2, 1))) {
			t.Fatal("the successor's entry was rejected")
		}
		time.Sleep(15 * time.Second)
		return sent.Load()
	})
}
