package raftstore_test

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"testing"
	"testing/synctest"

	"incusd/internal/raftstore"
)

// If one member's files are replaced by last night's copy, changes that were acknowledged since may be lost. Raft
// cannot prevent that. But a member that has applied them must not go on showing what no other member has.
func TestMembersAgreeAfterOneGotAnOlderCopyOfItsFiles(t *testing.T) {
	for name, snapshot := range map[string]func(*node){
		"from the log":      func(*node) {},
		"from its snapshot": func(n *node) { must(t, n.store.Snapshot()) },
	} {
		runInVirtualTime(t, name, func(t *testing.T) {
			c := newCluster(t, 3)
			one, two, three := c.nodes[0], c.nodes[1], c.nodes[2]
			must(t, c.set(one, "user.a", "1"))
			two.close()
			night := filepath.Join(t.TempDir(), "night")
			must(t, os.CopyFS(night, os.DirFS(two.dir)))
			must(t, two.open(false, false))
			three.close()
			must(t, c.set(one, "user.paid", "yes"))
			snapshot(one)
			term := one.store.Term()
			one.close()
			two.close()
			must(t, os.RemoveAll(two.dir))
			must(t, os.Rename(night, two.dir))
			must(t, two.open(false, false))
			must(t, three.open(false, false))
			// The old copy has forgotten terms, too. If the other members reached one of these terms again, Raft
			// would take two different entries for the same. One more election prevents that here.
			for c.leader().store.Term() <= term {
				must(t, c.leader().store.Handover(c.ctx()))
			}
			must(t, c.set(two, "user.b", "1"))

			must(t, one.open(false, false))
			if got := one.store.Local().Config()["user.paid"]; got != "yes" {
				t.Fatalf("it had not applied what it loses: %q", got)
			}
			err := one.failure()
			var rolledBack *raftstore.RollbackError
			if !errors.As(err, &rolledBack) {
				t.Fatalf("it stops for another reason: %v", err)
			}
			for range 2 { // the rollback record has the same effect at each start
				one.close()
				must(t, one.open(false, false))
				if paid, b := c.get(one, "user.paid"), c.get(one, "user.b"); paid != "" || b != "1" {
					t.Errorf("it has user.paid=%q and user.b=%q, the others have none and 1", paid, b)
				}
			}
			must(t, c.set(one, "user.paid", "again"))
			for _, n := range c.nodes {
				if got := c.get(n, "user.paid"); got != "again" {
					t.Errorf("%s reads %q", n.host, got)
				}
			}
		})
	}
}

// The member with the older copy has also forgotten its votes. So the others elect a second leader in a term that
// already had one, and Raft cannot tell the entries of the two apart.
func TestSecondLeaderOfATermLeavesNoTwoTruths(t *testing.T) {
	for name, later := range map[string]struct{ snapshot, election, earlier bool }{
		"while it leads":       {},
		"after a snapshot":     {snapshot: true},
		"after a third leader": {election: true},
		"after a snapshot, with a lost entry of the earlier term": {snapshot: true, earlier: true},
	} {
		runInVirtualTime(t, name, func(t *testing.T) {
			c := newCluster(t, 3)
			one, two, three := c.nodes[0], c.nodes[1], c.nodes[2]
			must(t, c.set(one, "user.a", "1"))
			c.get(two, "user.a")
			two.close()
			night := filepath.Join(t.TempDir(), "night")
			must(t, os.CopyFS(night, os.DirFS(two.dir)))
			must(t, two.open(false, false))
			three.close()
			if later.earlier {
				must(t, c.set(one, "user.a", "2"))
			}
			c.get(two, "user.a") // it is up to date, and can lead
			must(t, one.store.Handover(c.ctx()))
			must(t, c.set(one, "user.paid", "yes"))
			if later.snapshot {
				must(t, one.store.Snapshot())
			}
			one.close()
			two.close()
			must(t, os.RemoveAll(two.dir))
			must(t, os.Rename(night, two.dir))
			must(t, two.open(false, false))
			must(t, three.open(false, false))
			for i := range 5 {
				must(t, c.set(two, "user.b", fmt.Sprint(i)))
			}
			if later.election {
				must(t, c.leader().store.Handover(c.ctx()))
				must(t, c.set(two, "user.c", "1"))
			}

			must(t, one.open(false, false))
			err := one.failure()
			var rolledBack *raftstore.RollbackError
			if !errors.As(err, &rolledBack) {
				t.Fatalf("it stops for another reason: %v", err)
			}
			for range 2 {
				one.reopenAfterRollbacks()
				if paid, b := c.get(one, "user.paid"), c.get(one, "user.b"); paid != "" || b != "4" {
					t.Errorf("it has user.paid=%q and user.b=%q, the others have none and 4", paid, b)
				}
			}
			must(t, c.set(one, "user.paid", "again"))
			for _, n := range c.nodes {
				if got := c.get(n, "user.paid"); got != "again" {
					t.Errorf("%s reads %q", n.host, got)
				}
			}
		})
	}
}

// reopenAfterRollbacks reopens a node, and does so again if it rolls back further, as the daemon would. A handover may add an entry
// to the earlier term, which a copy from before lacks too.
func (n *node) reopenAfterRollbacks() {
	n.t.Helper()
	n.close()
	must(n.t, n.open(false, false))
	store, ctx := n.store, n.c.ctx()
	read := make(chan error, 1)
	go func() {
		_, err := store.Read(ctx)
		read <- err
	}()
	select {
	case err := <-read:
		must(n.t, err)
	case err := <-store.Failed():
		if !errors.As(err, new(*raftstore.RollbackError)) {
			n.t.Fatalf("it stops for another reason: %v", err)
		}
		n.close()
		must(n.t, n.open(false, false))
	}
}

// runInVirtualTime keeps a busy host from causing elections, after which another member would roll back.
func runInVirtualTime(t *testing.T, name string, test func(*testing.T)) {
	t.Run(name, func(t *testing.T) { synctest.Test(t, test) })
}
