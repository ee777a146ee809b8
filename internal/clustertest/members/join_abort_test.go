package members_test

import (
	"errors"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"incusd/api"
	"incusd/internal/cluster/join"
	"incusd/internal/clustertest"
	"incusd/internal/clustertest/fixture"
)

// revokeAll revokes all live tokens.
func revokeAll(c *clustertest.Cluster, by *clustertest.Server) error {
	for _, token := range by.View().Tokens() {
		if token.Ended != "" {
			continue
		}
		if err := by.Do(c.Context(), "DELETE", "/1.0/operations/"+token.Operation, nil, nil); err != nil {
			return err
		}
	}
	return nil
}

// at calls f once, when a join reaches the point.
func at(point string, f func() error) func(*clustertest.Server) {
	var reached atomic.Bool
	return clustertest.OnFailpoint(func(p string) error {
		if p == point && reached.CompareAndSwap(false, true) {
			return f()
		}
		return nil
	})
}

func TestRevokedTokenEndsTheJoinUnderIt(t *testing.T) {
	for _, point := range []string{join.PointRecorded, join.PointAdmitted, join.PointOpened, join.PointReady, join.PointFilled} {
		t.Run(point, func(t *testing.T) {
			t.Parallel()
			fixture.Virtual(t, func(t *testing.T) {
				c := clustertest.New(t, 2)
				first := c.Servers()[0]
				joiner := c.AddServer(at(point, func() error { return revokeAll(c, first) }))
				err := joiner.Join(c.Context(), first.MustToken(joiner.Host))
				if !errors.Is(err, api.TokenRevoked) && !errors.Is(err, api.JoinAborted) {
					t.Errorf("got %v", err)
				}
				if out := fixture.AwaitJoinOutcome(c, first, joiner); out.Member || out.Tokens != 0 {
					t.Fatalf("member: %v, %d usable tokens", out.Member, out.Tokens)
				}
				joiner.MustJoin(first)
				c.RequireConverged()
			})
		})
	}
}

func TestJoinWaitsForALeaderThatIsLate(t *testing.T) {
	for silence, joins := range map[time.Duration]bool{10 * time.Second: true, 25 * time.Second: false} {
		t.Run(silence.String(), func(t *testing.T) {
			fixture.Virtual(t, func(t *testing.T) {
				c := clustertest.New(t, 1)
				c.Timeout = 2 * time.Minute
				var joiner *clustertest.Server
				joiner = c.AddServer(at(join.PointOpened, func() error {
					c.Net.Block("m1", joiner.Host) // the leader answers the joiner's calls, but cannot send it the log
					time.AfterFunc(silence, c.Net.Heal)
					return nil
				}))
				err := joiner.Join(c.Context(), c.Servers()[0].MustToken(joiner.Host))
				if joins {
					fixture.Must(t, err)
				} else if !errors.Is(err, api.NoQuorum) || !strings.Contains(err.Error(), "The leader cannot reach this server") {
					t.Errorf("got %v", err)
				}
			})
		})
	}
}

func TestJoinWithALostAnswerIsSettledWithoutARestart(t *testing.T) {
	t.Parallel()
	fixture.Virtual(t, func(t *testing.T) {
		c := clustertest.New(t, 2)
		first := c.Servers()[0]
		var joiner *clustertest.Server
		joiner = c.AddServer(at(join.PointActivated, func() error {
			c.Net.Isolate(joiner.Host, "m1", "m2")
			return fixture.ErrCrash
		}))
		token := first.MustToken(joiner.Host)
		if err := joiner.Join(c.Context(), token); err == nil {
			t.Fatal("a join without an answer succeeded")
		}
		// Until the cluster has answered, this server may be a member of it.
		patch := api.ServerPut{Config: api.ConfigMap{"core.https_address": joiner.Address()}}
		if err := joiner.Do(c.Context(), "PATCH", "/1.0", patch, nil); err != nil {
			t.Fatal(err)
		}
		form := api.ClusterPut{Cluster: api.Cluster{ServerName: "alone", Enabled: true}}
		if err := joiner.Run(c.Context(), "PUT", "/1.0/cluster", form); !errors.Is(err, api.JoinRunning) {
			t.Errorf("a bootstrap beside it: %v", err)
		}
		if err := joiner.Join(c.Context(), token); !errors.Is(err, api.JoinRunning) {
			t.Errorf("another join beside it: %v", err)
		}
		c.Net.Heal()
		if out := fixture.AwaitJoinOutcome(c, first, joiner); !out.Member {
			t.Error("the cluster counts it as a member, and it does not")
		}
		c.RequireConverged()
	})
}

// brokenDisk fails with an I/O error while broken is set.
type brokenDisk struct {
	raft.LogStore
	broken *atomic.Bool
}

func (d brokenDisk) StoreLogs(logs []*raft.Log) error {
	if d.broken.Load() {
		return syscall.EIO
	}
	return d.LogStore.StoreLogs(logs)
}

func TestFailedStoreWaitsForNoOperation(t *testing.T) {
	t.Parallel()
	fixture.Virtual(t, func(t *testing.T) {
		c := clustertest.New(t, 1)
		first := c.Servers()[0]
		var broken atomic.Bool
		cut := make(chan struct{})
		var opened atomic.Int64
		var joiner *clustertest.Server
		joiner = c.AddServer(clustertest.OnDisk(func(log raft.LogStore) raft.LogStore {
			if opened.Add(1) != 1 {
				return log
			}
			return brokenDisk{log, &broken}
		}), at(join.PointOpened, func() error {
			c.Net.Cut(joiner.Host, first.Host)
			close(cut)
			return nil
		}))
		token := first.MustToken(joiner.Host)
		go joiner.Join(c.Context(), token)
		<-cut
		broken.Store(true)
		go joiner.Do(c.Context(), "PATCH", "/1.0", api.ServerPut{Config: api.ConfigMap{"user.x": "1"}}, nil)
		if reason, err := joiner.WaitForEnd(c.Context()); err != nil || !errors.Is(reason, syscall.EIO) {
			t.Fatalf("the daemon ended because of %v; %v", reason, err)
		}
		broken.Store(false)
		c.Net.Heal()
		joiner.MustStart()
		// The cluster could not be told that the join ended, but the same server may join again.
		if err := joiner.Join(c.Context(), token); err != nil {
			t.Fatal(err)
		}
		c.RequireConverged()
	})
}
