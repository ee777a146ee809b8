package raftguard

import (
	"testing"
	"testing/synctest"

	"github.com/hashicorp/raft"
)

func TestOwnSnapshotDoesNotSupersedeALaterOne(t *testing.T) {
	plainAndGuarded(t, func(t *testing.T, guarded bool) bool {
		n := newNode(t)
		release := make(chan struct{})
		n.fsm.persist = func(sink raft.SnapshotSink) error {
			if guarded {
				MarkLocal(sink)
			}
			<-release
			return sink.Close()
		}
		n.start().follow(5, 5)
		n.Raft.Snapshot()
		synctest.Wait()
		n.install(20, 1)
		close(release)
		synctest.Wait()
		return n.Raft.Stats()["last_snapshot_index"] != "20"
	})
}
