package raftguard

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"
)

// The guard is that raftstore does not make the call; see its handover tests for the replacement.
func TestBlockedTransfersDoNotStopCommits(t *testing.T) {
	t.Run("plain", func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) {
			n, release := newNode(t), make(chan struct{})
			n.onAppend = func(peer string, req *raft.AppendEntriesRequest) error {
				if peer == "b" && len(req.Entries) > 0 {
					<-release
				}
				return nil
			}
			n.lead()
			for range 2 { // the first transfer fills the channel that the second blocks on
				if n.Raft.LeadershipTransferToServer("b", "b").Error() == nil {
					t.Error("the transfer has succeeded")
				}
				synctest.Wait()
			}
			time.Sleep(time.Minute)
			if err := n.Raft.Apply(nil, 0).Error(); !errors.Is(err, raft.ErrLeadershipTransferInProgress) {
				t.Errorf("the library does not show the fault (%v); check whether the guard is needless", err)
			}
			close(release)
			synctest.Wait()
		})
	})
	t.Run("guarded", func(t *testing.T) { requireNoCallInStore(t, "LeadershipTransfer", "LeadershipTransferToServer") })
}

// requireNoCallInStore fails if package raftstore calls one of the methods.
func requireNoCallInStore(t *testing.T, methods ...string) {
	files, err := filepath.Glob("../*.go")
	if err != nil || len(files) == 0 {
		t.Fatal("package raftstore was not found:", err)
	}
	for _, file := range files {
		source, err := os.ReadFile(file)
		must(t, err)
		for _, method := range methods {
			if strings.Contains(string(source), "."+method+"(") {
				t.Errorf("%s calls %s", file, method)
			}
		}
	}
}
