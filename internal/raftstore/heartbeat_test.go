package raftstore_test

import (
	"context"
	"fmt"
	"log/slog"
	"net"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"incusd/internal/state"
)

// logHook is a slog.Handler that calls a function with each message, in the goroutine that logs it.
type logHook func(message string)

func (logHook) Enabled(context.Context, slog.Level) bool        { return true }
func (h logHook) Handle(_ context.Context, r slog.Record) error { h(r.Message); return nil }
func (h logHook) WithAttrs([]slog.Attr) slog.Handler            { return h }
func (h logHook) WithGroup(string) slog.Handler                 { return h }

// Raft's main goroutine is suspended right after it has won an election, and the others elect a successor. If the
// successor's heartbeats changed the term meanwhile, the suspended leader would append entries in the successor's term.
func TestSuspendedLeaderDoesNotUseItsSuccessorsTerm(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var armed atomic.Bool
		suspended, resume := make(chan *node), make(chan struct{})
		c := newCluster(t, 0)
		for range 3 {
			c.addWith(func(n *node) {
				n.log = slog.New(logHook(func(message string) {
					if message == "raft: entering leader state" && armed.Swap(false) {
						suspended <- n
						<-resume
					}
				}))
			})
		}
		first := c.leader()
		armed.Store(true)
		first.close()
		deposed := <-suspended
		term := deposed.store.Term()
		must(t, first.open(false, false))
		c.await("another member leads", func() bool {
			return slices.ContainsFunc(c.nodes, func(n *node) bool { return n != deposed && n.store.IsLeader() })
		})
		must(t, c.set(first, "user.x", "1"))
		<-time.After(time.Second) // many heartbeats
		if now := deposed.store.Term(); now != term {
			t.Errorf("the term changed from %d to %d outside Raft's main goroutine", term, now)
		}
		close(resume)
		<-time.After(time.Second)
		for _, n := range c.nodes {
			select {
			case err := <-n.store.Failed():
				t.Fatalf("%s stopped: %v", n.host, err)
			default:
			}
			if got := c.get(n, "user.x"); got != "1" {
				t.Errorf("%s reads %q", n.host, got)
			}
		}
	})
}

// slowLog delays each write.
type slowLog struct {
	raft.LogStore
	delay *atomic.Int64
}

func (l slowLog) StoreLogs(logs []*raft.Log) error {
	<-time.After(time.Duration(l.delay.Load()))
	return l.LogStore.StoreLogs(logs)
}

// Followers must acknowledge heartbeats while they write. Otherwise each write that outlasts the lease would depose
// the leader, including the first write of its successor.
func TestSlowDisksCauseNoElectionsAndAllowFailover(t *testing.T) {
	for _, latency := range []time.Duration{100 * time.Millisecond, 500 * time.Millisecond, 1500 * time.Millisecond} {
		t.Run(latency.String(), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				var delay atomic.Int64
				c := newCluster(t, 0)
				for range 3 {
					c.addWith(func(n *node) { n.wrap = func(l raft.LogStore) raft.LogStore { return slowLog{l, &delay} } })
				}
				writeInOneTerm := func(leader *node) {
					t.Helper()
					term := leader.store.Term()
					for i := range 5 {
						must(t, c.set(leader, "user.x", fmt.Sprint(i)))
					}
					if now := leader.store.Term(); now != term || !leader.store.IsLeader() {
						t.Fatalf("%s lost its leadership of term %d; the term is %d", leader.host, term, now)
					}
				}
				leader := c.leader()
				delay.Store(int64(latency))
				writeInOneTerm(leader)

				leader.kill()
				killed := time.Now()
				leader = c.leader()
				t.Logf("failover took %v", time.Since(killed))
				writeInOneTerm(leader)
				delay.Store(0)
			})
		})
	}
}

// One round trip and Raft's pause between two heartbeats add up to more than the election timeout.
func TestLeadershipLastsAtARoundTripOf300ms(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var losses atomic.Int32
		c := newCluster(t, 0)
		for range 3 {
			c.addWith(func(n *node) {
				n.log = slog.New(logHook(func(message string) {
					if message == "raft: entering candidate state" {
						losses.Add(1)
					}
				}))
			})
		}
		for _, oneWay := range []time.Duration{100 * time.Millisecond, 150 * time.Millisecond} {
			for _, from := range c.nodes {
				for _, to := range c.nodes {
					c.net.Delay(from.host, to.host, oneWay)
				}
			}
			<-time.After(5 * time.Second)
		}
		losses.Store(0)
		<-time.After(3 * time.Minute)
		if n := losses.Load(); n > 0 {
			t.Fatalf("members have lost their leader %d times", n)
		}

		follower, written := c.follower(), make(chan struct{})
		go func() {
			defer close(written)
			for i := range 20 {
				if err := c.set(follower, "user.x", fmt.Sprint(i)); err != nil {
					t.Error(err)
				}
				c.get(follower, "user.x")
			}
		}()
		for range 10 {
			if view, err := follower.store.ReadOrStale(c.ctx()); err != nil || view.Stale != nil {
				t.Errorf("a description beside changes is stale, or fails: %v", err)
			}
			<-time.After(100 * time.Millisecond)
		}
		<-written
	})
}

// A change of the voters is written by Raft's main goroutine. While that write hangs, Raft cannot step down.
func TestLeaderWhoseDiskHangsLearnsOfItsSuccessor(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, deposed, others, disk := clusterWithHeldLeader(t)
		defer close(disk.held)
		go func() { _ = deposed.store.AddNonvoter(t.Context(), "absent") }()
		<-time.After(15 * time.Second)
		successor := slices.IndexFunc(others, func(n *node) bool { return n.store.IsLeader() })
		if successor < 0 || !deposed.store.IsLeader() {
			t.Fatal("the others have elected nobody, or Raft has stepped down")
		}
		if got := deposed.store.Leader(); got != others[successor].id {
			t.Errorf("%s sends its changes to %s, but %s leads", deposed.id, got, others[successor].id)
		}

		// The loops of the deposed leader see no member answer, and must not tell its successor so.
		for key, ctx := range map[string]context.Context{"user.member": c.ctx(), "user.leader": *deposed.leading.Load()} {
			change := command(t, state.KindConfigSet, state.ConfigSet{Set: map[string]string{key: "1"}})
			go func() { _, _ = deposed.store.Propose(ctx, change) }() // it cannot be applied on that disk
			<-time.After(time.Second)
		}
		if member, leader := c.get(others[successor], "user.member"), c.get(others[successor], "user.leader"); member != "1" || leader != "" {
			t.Errorf("the member's change has set %q, and that of its loops %q", member, leader)
		}
	})
}

func TestIdleVoterGetsTenHeartbeatsPerSecond(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3)
		leader, follower := c.leader(), c.follower()
		count := func() int { return leader.store.Health().Answers[follower.id].Count }
		<-time.After(time.Second)
		before := count()
		<-time.After(10 * time.Second)
		if sent := count() - before; sent < 99 || sent > 101 {
			t.Errorf("%d heartbeats in ten seconds", sent)
		}
	})
}

// hookedConn calls a function before each write, and fails with its error.
type hookedConn struct {
	net.Conn
	hook func() error
}

func (c hookedConn) Write(p []byte) (int, error) {
	if err := c.hook(); err != nil {
		return 0, err
	}
	return c.Conn.Write(p)
}

// leaderWithOneFollower returns the leader of three voters, of which one is dead. Their outgoing connections have a hook.
func leaderWithOneFollower(t *testing.T, hook func() error) *node {
	c := newCluster(t, 0)
	c.wrapConn = func(conn net.Conn) net.Conn { return hookedConn{conn, hook} }
	for range 3 {
		c.add()
	}
	c.follower().kill()
	return c.leader()
}

func TestLostPacketDoesNotDeposeALeaderWithOneFollowerLeft(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var lose atomic.Bool
		leader := leaderWithOneFollower(t, func() error {
			if lose.Swap(false) {
				<-time.After(220 * time.Millisecond) // until TCP repeats it
			}
			return nil
		})
		term := leader.store.Term()
		for range 50 {
			<-time.After(time.Second)
			lose.Store(true)
		}
		if now := leader.store.Term(); now != term || !leader.store.IsLeader() {
			t.Errorf("%s lost its leadership of term %d; the term is %d", leader.host, term, now)
		}
	})
}

func TestFailedHeartbeatIsRepeatedBeforeTheNextIsDue(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var reset atomic.Bool
		var failed atomic.Pointer[time.Time]
		gap := make(chan time.Duration, 1)
		leaderWithOneFollower(t, func() error {
			if reset.Swap(false) {
				failed.Store(new(time.Now()))
				return net.ErrClosed
			}
			if at := failed.Load(); at != nil && time.Since(*at) > 0 && failed.CompareAndSwap(at, nil) { // TLS also writes as it closes
				gap <- time.Since(*at)
			}
			return nil
		})
		var gaps []time.Duration
		for range 31 {
			<-time.After(time.Second)
			reset.Store(true)
			gaps = append(gaps, <-gap)
		}
		slices.Sort(gaps)
		if median := gaps[len(gaps)/2]; median > 80*time.Millisecond { // a few of the writes are no heartbeats
			t.Errorf("the next attempt comes after %v; Raft alone waits for up to 80 ms", median)
		}
	})
}
