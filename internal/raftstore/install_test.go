package raftstore_test

import (
	"errors"
	"fmt"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"incusd/internal/raftstore"
	"incusd/internal/state"
)

// outrun writes and takes a snapshot, so that a member that lacks these entries needs it.
func (c *cluster) outrun(leader *node, value string) {
	c.t.Helper()
	for range 12 {
		must(c.t, c.set(leader, "user.x", value))
	}
	leader.store.SnapshotAndTruncate(c.t)
}

func TestFollowerWhoseLogConflictsWithASnapshotCatchesUp(t *testing.T) {
	for _, uncommitted := range []int{10, 14, 40} { // the snapshot ends after, at and before the end of its log
		t.Run(fmt.Sprint(uncommitted), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := newCluster(t, 3)
				deposed := c.leader()
				c.net.Isolate(deposed.host, "m1", "m2", "m3")
				first := deposed.store.LastIndex() + 1
				lost := command(t, state.KindConfigSet, state.ConfigSet{Set: map[string]string{"user.lost": "1"}})
				entry, err := state.EncodeEntry([]state.Command{lost})
				must(t, err)
				deposed.store.AppendUncommitted(entry, uncommitted)
				synctest.Wait()
				c.until("it has stepped down", func() bool { return !deposed.store.IsLeader() })
				deposed.kill() // no append may reach it before the snapshot
				c.net.Heal()
				c.outrun(c.leader(), "1")
				must(t, deposed.open(false, false))
				if uncommitted > 10 {
					if err := deposed.failure(); !errors.Is(err, raftstore.ErrReopen) {
						t.Fatal(err)
					}
					deposed.close()
					stored, err := raftstore.ReadCopy(deposed.dir)
					must(t, err)
					if config := stored.Tables.View().Config(); config["user.x"] != "1" || config["user.lost"] != "" {
						t.Errorf("a recovery would begin with %v", config)
					}
					must(t, deposed.open(false, false))
				}
				c.requireLive(deposed)
				if term, ok := deposed.store.TermAt(first); ok {
					t.Errorf("it keeps the uncommitted entry %d of term %d", first, term)
				}
			})
		})
	}
}

// A lateLog delays the write that follows the setting of delay.
type lateLog struct {
	raft.LogStore
	delay *atomic.Int64
}

func (l lateLog) StoreLogs(entries []*raft.Log) error {
	time.Sleep(time.Duration(l.delay.Swap(0)))
	return l.LogStore.StoreLogs(entries)
}

// The leader sends the entries again, and names the snapshot's last entry as their predecessor.
func TestFollowerCatchesUpIfItsFirstAnswerAfterASnapshotIsLate(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 2)
		var delay atomic.Int64
		away := c.addWith(func(n *node) { n.wrap = func(l raft.LogStore) raft.LogStore { return lateLog{l, &delay} } })
		away.kill()
		leader := c.leader()
		c.outrun(leader, "1")
		must(t, c.set(leader, "user.x", "2"))
		delay.Store(int64(3 * time.Second))
		must(t, away.open(false, false))
		c.until("it has written", func() bool { return away.store.LastIndex() == leader.store.LastIndex() })
		c.requireLive(away)
	})
}

func TestDelayedSnapshotDoesNotUndoLaterChanges(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3)
		leader, follower := c.leader(), c.follower()
		c.outrun(leader, "old")
		must(t, c.set(follower, "user.x", "new"))
		must(t, leader.store.SendSnapshot(follower.id, nil))
		if got := c.get(follower, "user.x"); got != "new" {
			t.Errorf("it reads %q", got)
		}
	})
}

func TestSnapshotThatArrivesDuringALaterWriteIsNotInstalled(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 2)
		var delay atomic.Int64
		follower := c.addWith(func(n *node) { n.wrap = func(l raft.LogStore) raft.LogStore { return lateLog{l, &delay} } })
		leader := c.leader()
		must(t, c.set(follower, "user.x", "old"))
		must(t, leader.store.Snapshot())
		follower.close()
		must(t, c.set(leader, "user.x", "new"))
		delay.Store(int64(300 * time.Millisecond))
		must(t, follower.open(false, false))
		c.until("it is writing", func() bool { return delay.Load() == 0 })
		must(t, leader.store.SendSnapshot(follower.id, nil))
		if got := c.get(follower, "user.x"); got != "new" {
			t.Errorf("it reads %q", got)
		}
	})
}

// The goroutine that replicated to a member in an earlier term sends the newest snapshot once more.
func TestSnapshotOfALaterTermThanItsSenderDoesNotDamageTheStore(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3)
		deposed, away := c.leader(), c.follower()
		successor := c.otherThan(deposed, away)
		term := deposed.store.Term()
		away.kill()
		_, err := deposed.store.TransferLeadership(c.ctx(), successor.id)
		must(t, err)
		must(t, c.set(deposed, "user.x", "1"))
		must(t, deposed.store.Snapshot())
		successor.kill()
		c.net.Block(away.host, deposed.host)
		must(t, away.open(false, false))
		if deposed.store.SendSnapshotInTerm(away.id, term) == nil {
			t.Error("it was accepted")
		}
		away.close()
		must(t, away.open(false, false))
	})
}

// A slowDeletionLog takes longer for each deletion than a leader waits for the answer to a small snapshot.
type slowDeletionLog struct{ raft.LogStore }

func (l slowDeletionLog) DeleteRange(from, to uint64) error {
	time.Sleep(2200 * time.Millisecond)
	return l.LogStore.DeleteRange(from, to)
}

func TestFollowerCatchesUpIfItInstallsASnapshotSlowly(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 2)
		away := c.add()
		away.kill()
		c.outrun(c.leader(), "1")
		must(t, c.set(c.leader(), "user.x", "2"))
		away.wrap = func(l raft.LogStore) raft.LogStore { return slowDeletionLog{l} }
		must(t, away.open(false, false))
		c.requireLive(away)
	})
}

func TestFollowerVotesAgainAfterTheSenderOfASnapshotHasDied(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3)
		leader, follower := c.leader(), c.follower()
		c.outrun(leader, "1")
		synctest.Wait()
		go leader.store.SendSnapshot(follower.id, func() {
			synctest.Wait() // the follower has begun to read
			c.net.Isolate(leader.host, "m1", "m2", "m3")
		})
		c.until("the leader has stepped down", func() bool { return !leader.store.IsLeader() })
		c.requireLive(follower, c.otherThan(leader, follower))
	})
}

func TestCrashDuringAVoteDoesNotRepeatTheEarlierVote(t *testing.T) {
	for crashAt := int32(1); crashAt <= 3; crashAt++ { // the writes of the term, and of the two parts of the vote
		synctest.Test(t, func(t *testing.T) {
			c := newCluster(t, 2)
			var writesLeft atomic.Int32
			voter := c.addWith(func(n *node) {
				n.reach = func(point string) error {
					if point == raftstore.PointTerm && writesLeft.Add(-1) == 0 {
						return errors.New("crashed")
					}
					return nil
				}
			})
			outdated, current := c.nodes[1], c.nodes[0]
			outdated.close()
			must(t, c.set(c.leader(), "user.x", "1"))
			c.get(voter, "user.x")
			voter.store.SetVote(t, outdated.id)
			term := voter.store.Term() + 1

			writesLeft.Store(crashAt)
			go current.store.RequestVoteAsSuccessor(voter.id, term)
			voter.failure()
			voter.close()
			current.close()
			must(t, voter.open(false, false))
			must(t, outdated.open(false, false))
			if outdated.store.RequestVote(t, voter.id, term, outdated.store) {
				t.Errorf("after a crash at write %d, a member that lacks a committed entry got the vote", crashAt)
			}
		})
	}
}
