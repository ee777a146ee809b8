package raftguard

import (
	"testing"
)

func TestEntriesAfterASnapshotThatContradictsTheLogAreAccepted(t *testing.T) {
	plainAndGuarded(t, func(t *testing.T, guarded bool) bool {
		n := newNode(t).start()
		n.follow(12, 1)
		n.install(10, 2)
		must(t, n.Raft.Shutdown().Error())
		if guarded {
			if contradicted, err := n.DropSuperseded(1, 12, n.Log.GetLog); err != nil || !contradicted {
				t.Errorf("contradicted: %v, %v", contradicted, err)
			}
		}
		return !n.start().accepts(appendRequest(2, 10, 2, entries(11, 11, 1)))
	})
}

// The answer to the first request after the snapshot is lost.
func TestRepeatedEntriesAfterASnapshotAreAccepted(t *testing.T) {
	plainAndGuarded(t, func(t *testing.T, guarded bool) bool {
		n := newNode(t).start()
		n.install(10, 1)
		if !n.accepts(appendRequest(1, 10, 1, entries(11, 11, 1))) {
			t.Fatal("the first request was rejected")
		}
		repeated := appendRequest(1, 10, 1, entries(11, 12, 1))
		if guarded {
			n.SkipSnapshotted(repeated)
		}
		return !n.accepts(repeated) || n.Raft.LastIndex() != 12
	})
}
