package raftguard

import (
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/hashicorp/raft"
)

func TestMemberDoesNotGetItsUncommittedDemotion(t *testing.T) {
	plainAndGuarded(t, func(t *testing.T, guarded bool) bool {
		n := newNode(t)
		var partitioned, received atomic.Bool
		awaitCommit := func(index uint64) bool {
			time.Sleep(50 * time.Millisecond)
			return n.HasApplied(index)
		}
		n.onAppend = func(peer string, req *raft.AppendEntriesRequest) error {
			if peer == "c" && partitioned.Load() {
				return errUnreachable
			}
			if peer != "b" {
				return nil
			}
			if guarded {
				if err := n.WithholdDemotion(peer, req, awaitCommit); err != nil {
					return err
				}
			}
			if slices.ContainsFunc(req.Entries, func(l *raft.Log) bool { return l.Type == raft.LogConfiguration }) {
				received.Store(true)
			}
			return nil
		}
		n.lead()
		partitioned.Store(true)
		demotion := n.Raft.DemoteVoter("b", 0, 0)
		time.Sleep(100 * time.Millisecond)
		early := received.Load()

		partitioned.Store(false)
		must(t, demotion.Error())
		time.Sleep(time.Second)
		if !received.Load() {
			t.Error("the member did not get its committed demotion")
		}
		return early
	})
}
