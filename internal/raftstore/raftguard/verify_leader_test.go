package raftguard

import (
	"slices"
	"sync/atomic"
	"testing"

	"github.com/hashicorp/raft"
)

func TestNonVoterDoesNotConfirmALeader(t *testing.T) {
	plainAndGuarded(t, func(t *testing.T, guarded bool) bool {
		n := newNode(t)
		var partitioned atomic.Bool
		n.onAppend = func(peer string, _ *raft.AppendEntriesRequest) error {
			if partitioned.Load() && peer != "n" {
				return errUnreachable
			}
			return nil
		}
		n.lead()
		partitioned.Store(true)
		if !guarded {
			return n.Raft.VerifyLeader().Error() == nil
		}
		others, need := Confirmers(n.ID, n.Voters())
		return !slices.Equal(others, []string{"b", "c"}) || need != 1
	})
}

func TestStoreDoesNotCallVerifyLeader(t *testing.T) { requireNoCallInStore(t, "VerifyLeader") }
