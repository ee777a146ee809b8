package raftstore_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"incusd/api"
	"incusd/internal/raftstore"
	"incusd/internal/state"
)

// A slowFixture is a cluster of three voters. Each write to the log of the follower slow takes delay.
type slowFixture struct {
	*cluster
	slow  *node
	delay atomic.Int64
}

func withSlowFollower(t *testing.T, delay time.Duration, test func(t *testing.T, b *slowFixture)) {
	synctest.Test(t, func(t *testing.T) {
		b := &slowFixture{cluster: newCluster(t, 2)}
		b.slow = b.addWith(func(n *node) { n.wrap = func(l raft.LogStore) raft.LogStore { return slowLog{l, &b.delay} } })
		b.get(b.slow, "user.x")
		b.delay.Store(int64(delay))
		test(t, b)
		b.delay.Store(0)
	})
}

func setX(t *testing.T, value string) state.Command {
	return command(t, state.KindConfigSet, state.ConfigSet{Set: map[string]string{"user.x": value}})
}

// otherFollower returns the follower that is not slow.
func (b *slowFixture) otherFollower(leader *node) *node {
	return b.nodes[slices.IndexFunc(b.nodes, func(n *node) bool { return n != leader && n != b.slow })]
}

// requireCurrent requires that the slow follower gets a linearizable view to act on, with that value.
func (b *slowFixture) requireCurrent(value string) {
	b.t.Helper()
	view, err := b.slow.store.ReadOrOffline(b.t.Context())
	must(b.t, err)
	if got := view.Config()["user.x"]; view.Stale != nil || got != value {
		b.t.Fatalf("the view has %q, want %q; stale: %+v", got, value, view.Stale)
	}
}

func TestProposeReturnsWhenTheProposerHasAppliedTheCommand(t *testing.T) {
	withSlowFollower(t, 3*time.Second, func(t *testing.T, b *slowFixture) {
		must(t, b.set(b.slow, "user.x", "1"))
		if got := b.slow.store.Local().Config()["user.x"]; got != "1" {
			t.Errorf("after a success the proposer has %q", got)
		}
		must(t, b.set(b.leader(), "user.x", "2"))
		_, err := b.slow.store.Propose(b.ctx(), command(t, state.KindMemberActivate, state.MemberActivate{ID: "unknown"}))
		if got := b.slow.store.Local().Config()["user.x"]; err == nil || errors.Is(err, api.OutcomeUnknown) || got != "2" {
			t.Errorf("after the refusal %v the proposer has %q", err, got)
		}
	})
}

func TestMemberThatStaysBehindSaysSo(t *testing.T) {
	withSlowFollower(t, 100*time.Second, func(t *testing.T, b *slowFixture) {
		_, err := b.slow.store.Propose(t.Context(), setX(t, "1"))
		if !errors.Is(err, raftstore.ErrNotApplied) || api.AsError(err).Reason != api.OutcomeUnknown || !strings.Contains(err.Error(), `"m3" is behind`) {
			t.Errorf("a proposal: %v", err)
		}
		if got := b.get(b.leader(), "user.x"); got != "1" {
			t.Errorf("the leader has %q", got)
		}
		view, err := b.slow.store.ReadOrStale(t.Context())
		if err != nil || view.Stale == nil || view.Stale.Reason != api.MemberBehind || !view.HasQuorum() {
			t.Errorf("a description: %+v, %v", view.Stale, err)
		}
		_, err = b.slow.store.Read(b.ctx())
		wantReason(t, err, api.MemberBehind)
		_, err = b.slow.store.ReadOrOffline(t.Context())
		wantReason(t, err, api.MemberBehind)
		b.delay.Store(0)
		b.requireCurrent("1")
	})
}

func TestReadOnASlowFollowerEndsDuringContinuousWrites(t *testing.T) {
	withSlowFollower(t, 3*time.Second, func(t *testing.T, b *slowFixture) {
		leader := b.leader()
		var writer sync.WaitGroup
		var done atomic.Bool
		defer writer.Wait()
		defer done.Store(true)
		must(t, b.set(leader, "user.x", "1"))
		writer.Go(func() {
			for n := 0; !done.Load(); n++ {
				_ = b.set(leader, "user.noise", fmt.Sprint(n))
				time.Sleep(500 * time.Millisecond) // virtual
			}
		})
		for range 2 {
			b.requireCurrent("1")
		}
	})
}

func TestSlowFollowerIsNotOfflineDuringAChangeOfTheLeader(t *testing.T) {
	t.Run("the leader dies", func(t *testing.T) {
		withSlowFollower(t, 1200*time.Millisecond, func(t *testing.T, b *slowFixture) {
			leader := b.leader()
			must(t, b.set(leader, "user.x", "1"))
			must(t, b.set(leader, "user.x", "2"))
			synctest.Wait()
			leader.kill()
			b.requireCurrent("2")
		})
	})
	t.Run("the leader hands over", func(t *testing.T) {
		withSlowFollower(t, 6*time.Second, func(t *testing.T, b *slowFixture) {
			leader := b.leader()
			next := b.otherFollower(leader)
			must(t, b.set(leader, "user.x", "1"))
			_, err := leader.store.TransferLeadership(b.ctx(), next.id)
			must(t, err)
			must(t, b.set(next, "user.x", "2"))
			b.requireCurrent("2")
		})
	})
}

// The leader dies while the slow follower is writing, so the other follower has to wait that long for its vote. The new
// leader answers reads only when the slow follower has also written the first two entries of the new term.
func TestMemberWorksOfflineOnlyIfNoLeaderIsElectedInTime(t *testing.T) {
	for _, tc := range []struct {
		name                       string
		write, laterWrite, timeout time.Duration
		offline                    bool
	}{
		{"a slow election", 2 * time.Second, 0, time.Minute, false},
		{"a slow election and slow first entries", 1500 * time.Millisecond, 1500 * time.Millisecond, time.Minute, false},
		{"a stalled first entry", 2 * time.Second, 8 * time.Second, time.Minute, true},
		{"a stalled election", 8 * time.Second, 0, time.Minute, true},
		{"the caller's deadline comes first", 8 * time.Second, 0, 3 * time.Second, true},
	} {
		t.Run(tc.name, func(t *testing.T) {
			withSlowFollower(t, tc.write, func(t *testing.T, b *slowFixture) {
				leader := b.leader()
				other := b.otherFollower(leader)
				must(t, b.set(other, "user.x", "1"))
				synctest.Wait()
				b.delay.Store(int64(tc.laterWrite))
				leader.kill()
				ctx, cancel := context.WithTimeout(t.Context(), tc.timeout)
				defer cancel()
				start := time.Now()
				view, err := other.store.ReadOrOffline(ctx)
				must(t, err)
				if waited := time.Since(start); waited > 8*time.Second {
					t.Errorf("the read has waited for %v", waited)
				}
				if offline := view.Stale != nil; offline != tc.offline {
					t.Errorf("offline is %v: %+v", offline, view.Stale)
				}
			})
		})
	}
}

func TestWaitForAnElectionIsBoundedWithALongTimeout(t *testing.T) {
	withSlowFollower(t, 0, func(t *testing.T, b *slowFixture) {
		leader := b.leader()
		other := b.otherFollower(leader)
		other.close()
		other.timing.GiveUp = 100 * time.Second // as with an election timeout of ten seconds
		must(t, other.open(false, false))
		b.get(other, "user.x")
		b.delay.Store(int64(time.Minute))
		must(t, b.set(other, "user.x", "1"))
		synctest.Wait()
		leader.kill()
		start := time.Now()
		for range 2 { // the waits of consecutive reads must not add up
			view, err := other.store.ReadOrOffline(t.Context())
			must(t, err)
			if waited := time.Since(start); view.Stale == nil || waited < 15*time.Second || waited > 17*time.Second {
				t.Fatalf("after %v the view is %+v", waited, view.Stale)
			}
		}
	})
}

func TestMemberWithoutAMajorityDoesNotWaitForAnElection(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3)
		c.net.Isolate("m3", "m1", "m2")
		defer c.net.Heal()
		c.until("m3 misses the leader", func() bool { return c.nodes[2].store.Leader() == "" })
		start := time.Now()
		view, err := c.nodes[2].store.ReadOrOffline(t.Context())
		must(t, err)
		if waited := time.Since(start); view.Stale == nil || waited > time.Second {
			t.Errorf("after %v the view is %+v", waited, view.Stale)
		}
	})
}

func TestSlowFollowerThatRestartsWaitsForWhatItHasMissed(t *testing.T) {
	withSlowFollower(t, 5*time.Second, func(t *testing.T, b *slowFixture) {
		b.slow.kill()
		must(t, b.set(b.leader(), "user.x", "1"))
		must(t, b.slow.open(false, false))
		b.requireCurrent("1")
	})
}

// The follower is still writing its own change when the other members die. It must not work offline without that change.
func TestSlowFollowerAppliesItsCommittedChangeWithoutAQuorum(t *testing.T) {
	withSlowFollower(t, 2*time.Second, func(t *testing.T, b *slowFixture) {
		short, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		if _, err := b.slow.store.Propose(short, setX(t, "1")); !errors.Is(err, raftstore.ErrNotApplied) {
			t.Fatalf("the proposal: %v", err)
		}
		b.nodes[0].kill()
		b.nodes[1].kill()
		view, err := b.slow.store.ReadOrOffline(t.Context())
		must(t, err)
		if view.Stale.Reason != api.NoQuorum || view.Stale.Outdated != nil || view.Config()["user.x"] != "1" {
			t.Errorf("the view has %v, and is %+v", view.Config(), view.Stale)
		}
	})
}

func TestOfflineViewThatLacksAnOwnChangeIsMarked(t *testing.T) {
	withSlowFollower(t, 2*time.Second, func(t *testing.T, b *slowFixture) {
		must(t, b.set(b.leader(), "user.x", "1")) // it occupies the follower's disk, so the next entry is not sent
		synctest.Wait()
		short, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		if _, err := b.slow.store.Propose(short, setX(t, "2")); !errors.Is(err, raftstore.ErrNotApplied) {
			t.Fatalf("the proposal: %v", err)
		}
		b.net.Isolate("m3", "m1", "m2")
		view, err := b.slow.store.ReadOrOffline(t.Context())
		must(t, err)
		if view.Stale.Reason != api.NoQuorum || view.Stale.Outdated == nil {
			t.Errorf("the view has %v, and is %+v", view.Config(), view.Stale)
		}
		b.delay.Store(0)
		b.net.Heal()
		if got := b.get(b.slow, "user.x"); got != "2" {
			t.Errorf("after the partition the follower has %q", got)
		}
	})
}
