package raftstore_test

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"go.etcd.io/bbolt"

	"incusd/internal/state"
)

// fill changes the same keys n times. Each value has 60 KB.
func (c *cluster) fill(on *node, keys, n int) {
	c.t.Helper()
	for i := range n {
		set := map[string]string{}
		for key := range keys {
			set[fmt.Sprintf("user.%d", key)] = fmt.Sprint(i, strings.Repeat("x", 60000))
		}
		c.must(on, state.KindConfigSet, state.ConfigSet{Set: set})
	}
}

// held returns how many bytes the log and the snapshots of a closed node have.
func (n *node) held() (log, snapshots int64) {
	n.t.Helper()
	db, err := bbolt.Open(filepath.Join(n.dir, "raft.db"), 0o600, &bbolt.Options{ReadOnly: true})
	must(n.t, err)
	defer db.Close()
	must(n.t, db.View(func(tx *bbolt.Tx) error {
		return tx.Bucket([]byte("logs")).ForEach(func(_, v []byte) error { log += int64(len(v)); return nil })
	}))
	files, err := filepath.Glob(filepath.Join(n.dir, "snapshots", "*", "state.bin"))
	must(n.t, err)
	for _, file := range files {
		info, err := os.Stat(file)
		must(n.t, err)
		snapshots += info.Size()
	}
	return log, snapshots
}

//test:norace
func TestUseOfTheDiskDependsOnTheStateAndNotOnItsChanges(t *testing.T) {
	c := newCluster(t, 3)
	away := c.follower()
	away.close()
	c.fill(c.leader(), 15, 40)
	must(t, away.open(false, false))
	if got := c.get(away, "user.0"); !strings.HasPrefix(got, "39x") {
		t.Errorf("the member that was away has %.10q", got)
	}
	late := c.add()
	if got := c.get(late, "user.0"); !strings.HasPrefix(got, "39x") {
		t.Errorf("the new member has %.10q", got)
	}
	for _, n := range c.nodes {
		n.close()
		// There may be one snapshot, another one that replaces it, and twice as much log as is always kept.
		if log, snapshots := n.held(); log > 10<<20 || snapshots > 4<<20 {
			t.Errorf("%s has %d MiB of log and %d of snapshots, for 1 MiB of state", n.host, log>>20, snapshots>>20)
		}
	}
}

func TestMemberThatIsALittleBehindIsServedFromTheLog(t *testing.T) {
	c := newCluster(t, 3)
	away := c.follower()
	away.close()
	c.fill(c.leader(), 4, 12)
	must(t, c.leader().store.Snapshot())
	must(t, away.open(false, false))
	if got := c.get(away, "user.0"); !strings.HasPrefix(got, "11x") {
		t.Errorf("it has %.10q", got)
	}
	away.close()
	if _, snapshots := away.held(); snapshots > 0 {
		t.Errorf("it was sent a snapshot of %d bytes", snapshots)
	}
}
