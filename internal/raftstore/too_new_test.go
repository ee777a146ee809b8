package raftstore_test

import (
	"fmt"
	"strings"
	"testing"
	"testing/synctest"

	"incusd/api"
	"incusd/internal/state"
)

// A newer build may leave no snapshot of its format, and no command that this build lacks. Its rules differ all the same.
func TestMemberStopsAtALogOfANewerFormat(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const next = state.CommandVersion + 1
		wantRefusal := func(err error) {
			t.Helper()
			wantReason(t, err, api.StoreTooNew)
			if want := fmt.Sprintf("needs incusd 0.%d.0 or later", next); !strings.Contains(err.Error(), want) {
				t.Errorf("got %v, want %s", err, want)
			}
		}
		c := newCluster(t, 1)
		n := c.nodes[0]
		upgrade := command(t, state.KindClusterUpgrade, state.ClusterUpgrade{Version: next, Members: []string{n.id}})
		if _, err := n.store.Propose(c.ctx(), upgrade); err == nil {
			t.Error("the member has accepted a format that it does not know")
		}
		wantRefusal(n.failure())
		n.close()

		// Open replays the log up to the commit hint, and Raft applies the rest.
		err := n.open(false, false)
		if err == nil {
			err = n.failure()
		}
		wantRefusal(err)
	})
}
