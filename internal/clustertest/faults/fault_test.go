package faults_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"incusd/api"
	"incusd/internal/cluster/join"
	"incusd/internal/cluster/lifecycle"
	"incusd/internal/clustertest"
	"incusd/internal/clustertest/fixture"
	"incusd/internal/testenv/poll"
)

// A member that cannot write at all, as on a full copy-on-write file system, waits while the others continue. It catches
// up by itself when there is space.
func TestMemberThatCannotWriteWaitsAndTheOthersContinue(t *testing.T) {
	for _, who := range []string{"leader", "follower"} {
		t.Run(who, func(t *testing.T) {
			t.Parallel()
			fixture.Virtual(t, func(t *testing.T) {
				c := &clustertest.Cluster{T: t, Net: clustertest.NewNetwork()}
				full := make(map[*clustertest.Server]*atomic.Bool)
				for i := range 3 {
					disk := new(atomic.Bool)
					s := c.AddServer(clustertest.OnDisk(func(l raft.LogStore) raft.LogStore { return fullDisk{l, disk} }))
					full[s] = disk
					if i == 0 {
						s.MustBootstrap()
					} else {
						s.MustJoin(c.Servers()[0])
					}
				}
				fixture.RequireRolesSettled(t, c)
				victim, other := c.Leader(), c.Servers()[2]
				if who == "follower" {
					victim, other = other, victim
				} else if victim == other {
					other = c.Servers()[1]
				}
				if err := fixture.SetConfig(other, "user.before", "1"); err != nil {
					t.Fatal(err)
				}
				full[victim].Store(true)
				err := fixture.SetConfig(victim, "user.through", "1")
				t.Logf("a write through it: %v", err)
				c.Eventually("a write through another", func() error { return fixture.SetConfig(other, "user.x", "1") })
				if got, getErr := fixture.GetConfig(other, "user.through"); getErr != nil || err == nil && got != "1" {
					t.Errorf("the write through it reads %q, %v", got, getErr)
				}
				c.Consistently(time.Minute, "the daemon keeps running", poll.True(victim.Runs))
				full[victim].Store(false)
				c.RequireConverged()
				for _, key := range []string{"user.before", "user.x"} {
					if got, err := fixture.GetConfig(victim, key); err != nil || got != "1" {
						t.Errorf("back, it reads %s as %q, %v", key, got, err)
					}
				}
			})
		})
	}
}

func TestServerWithWrongClockIsToldSoAndTheTokenStays(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c := clustertest.New(t, 1)
		first := c.Servers()[0]
		var skew atomic.Int64
		joiner := c.AddServer(clustertest.WithClock(func() time.Time { return time.Now().Add(time.Duration(skew.Load())) }))
		skew.Store(int64(time.Hour)) // its certificate is from before, and valid
		token := first.MustToken(joiner.Host)
		if err := joiner.Join(c.Context(), token); !errors.Is(err, api.ClockSkew) {
			t.Fatalf("a clock that is an hour ahead: %v", err)
		}
		skew.Store(0)
		if err := joiner.Join(c.Context(), token); err != nil && !errors.Is(err, api.ClockSkew) {
			t.Fatalf("after the clock was set: %v", err)
		}
	})
}

func TestExpiryFollowsTheLeadersClock(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c := &clustertest.Cluster{T: t, Net: clustertest.NewNetwork()}
		var shift atomic.Int64
		first := c.AddServer(clustertest.WithClock(func() time.Time { return time.Now().Add(time.Duration(shift.Load())) }))
		first.MustBootstrap()
		joiner := c.AddServer()
		token := first.MustToken(joiner.Host)
		shift.Store(int64(4 * time.Hour)) // past cluster.join_token_expiry
		err := joiner.Join(c.Context(), token)
		if !errors.Is(err, api.TokenExpired) && !errors.Is(err, api.ClockSkew) && !errors.Is(err, api.JoinRefused) {
			t.Fatalf("an expired token: %v", err)
		}
	})
}

func TestNewMemberIsFilledFromASnapshot(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c := &clustertest.Cluster{T: t, Net: clustertest.NewNetwork()}
		first := c.AddServer(clustertest.CompactAfter(20))
		first.MustBootstrap()
		token := first.MustToken("m2")
		for i := range 100 {
			if err := fixture.SetConfig(first, fmt.Sprintf("user.k%d", i%10), fmt.Sprint(i)); err != nil {
				t.Fatal(err)
			}
		}
		second := c.AddServer(clustertest.CompactAfter(20))
		if err := second.Join(c.Context(), token); err != nil {
			t.Fatal(err)
		}
		if got, err := fixture.GetConfig(second, "user.k9"); err != nil || got != "99" {
			t.Errorf("the new member reads %q, %v", got, err)
		}
		for _, s := range c.Servers() {
			s.Kill()
		}
		for _, s := range c.Servers() {
			s.MustStart()
		}
		c.RequireConverged()
		if got, err := fixture.GetConfig(second, "user.k9"); err != nil || got != "99" {
			t.Errorf("after a crash of both it reads %q, %v", got, err)
		}
	})
}

func TestJoinSucceedsOverASlowAndPartlyPartitionedNetwork(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c := clustertest.New(t, 3)
		joiner := c.AddServer()
		by := c.Leader()
		token := by.MustToken(joiner.Host)
		for _, s := range c.Servers() {
			if s != joiner {
				c.Net.Delay(s.Host, joiner.Host, 20*time.Millisecond)
				c.Net.Delay(joiner.Host, s.Host, 20*time.Millisecond)
			}
			if s != by && s != joiner {
				c.Net.Cut(s.Host, joiner.Host)
			}
		}
		if err := joiner.Join(c.Context(), token); err != nil {
			t.Fatal(err)
		}
		c.Net.Heal()
		c.RequireConverged()
	})
}

// The member is offline when the joiner requests a step, and still when the joiner retries.
func TestJoinContinuesWithAMemberThatReturnsInTime(t *testing.T) {
	for _, point := range []string{join.PointFound, join.PointPreflight, join.PointClaimed} {
		t.Run(point, func(t *testing.T) {
			t.Parallel()
			fixture.Virtual(t, func(t *testing.T) {
				c := clustertest.New(t, 1)
				hold, caught, release := fixture.HoldAt(point)
				fresh, by := c.AddServer(hold), c.Servers()[0]
				token := by.MustToken(fresh.Host)
				done := make(chan error, 1)
				go func() { done <- fresh.Join(c.Context(), token) }()
				<-caught
				c.Net.Cut(fresh.Host, by.Host)
				close(release)
				c.Advance(14 * time.Second) // of the 15 that a step has
				c.Net.Heal()
				if err := <-done; err != nil {
					t.Errorf("the join: %v", err)
				}
				c.RequireConverged()
			})
		})
	}
}

// hangingDisk does not end a write before it is released.
type hangingDisk struct {
	raft.LogStore
	hung atomic.Pointer[chan struct{}]
}

func (d *hangingDisk) StoreLog(l *raft.Log) error { return d.StoreLogs([]*raft.Log{l}) }

func (d *hangingDisk) StoreLogs(logs []*raft.Log) error {
	if released := d.hung.Load(); released != nil {
		<-*released
	}
	return d.LogStore.StoreLogs(logs)
}

func TestVoterWhoseDiskHangsIsReplacedAndComesBack(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c := clustertest.New(t, 2)
		disk := &hangingDisk{}
		victim := c.AddServer(clustertest.OnDisk(func(l raft.LogStore) raft.LogStore { disk.LogStore = l; return disk }))
		by := c.Servers()[0]
		victim.MustJoin(by)
		c.AddServer().MustJoin(by)
		c.RequireConverged()
		if !by.View().IsVoter(fixture.MemberID(by, victim.Host)) || victim.Leads() {
			t.Fatalf("roles are %s", fixture.Roles(by))
		}
		released := make(chan struct{})
		disk.hung.Store(&released)
		c.Eventually("a write", func() error { return fixture.SetConfig(by, "user.x", "1") })
		c.Eventually("another votes instead", func() error {
			if got := fixture.Roles(by); got[2] != '-' || strings.Count(got, "-") != 1 {
				return errors.New(got)
			}
			return nil
		})
		disk.hung.Store(nil)
		close(released)
		c.Eventually("it is back", func() error {
			if by.Offline(victim.Host) {
				return errors.New("it is offline")
			}
			return nil
		})
		c.RequireConverged()
	})
}

// The word that an entry is committed overtakes the entry on its way to a slow disk. It counts all
// the same: a member that waits for what the leader does, as one that stops, is not held up.
func TestSlowDiskHearsOfACommitAsSoonAsItCan(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		const pause = 20 * time.Millisecond
		c := clustertest.New(t, 2)
		disk := &slowDisk{}
		slow := c.AddServer(clustertest.OnDisk(func(l raft.LogStore) raft.LogStore { return &slowLog{l, disk} }))
		by := c.Servers()[0]
		slow.MustJoin(by)
		c.RequireConverged()
		disk.take(pause)
		for i := range 5 {
			value := fmt.Sprint(i)
			if err := fixture.SetConfig(by, "user.x", value); err != nil {
				t.Fatal(err)
			}
			start := time.Now()
			c.Eventually("it is here", func() error {
				if got := slow.StaleView().Config()["user.x"]; got != value {
					return fmt.Errorf("user.x is %q", got)
				}
				return nil
			})
			if took := time.Since(start); took > 3*pause {
				t.Errorf("write %d was seen after %s", i, took)
			}
		}
	})
}

// A restore that counts is not reported as one that failed, and does not end with its request.
func TestCommittedRestoreIsReportedAsDone(t *testing.T) {
	t.Run("slow", func(t *testing.T) {
		fixture.Virtual(t, func(t *testing.T) {
			c, backup := fixture.BackupOfOne(t)
			slow := &slowDisk{}
			fresh := c.AddServer(clustertest.OnDisk(func(l raft.LogStore) raft.LogStore { return &slowLog{l, slow} }),
				clustertest.OnFailpoint(func(point string) error {
					if point == lifecycle.PointSwitched {
						slow.take(15 * time.Second)
					}
					return nil
				}))
			if err := fresh.Restore(c.Context(), backup, "", fresh.Address()); err != nil {
				t.Errorf("the restore: %v", err)
			}
			slow.take(0)
			fixture.RequireRestored(t, c, fresh)
		})
	})
	t.Run("cut off", func(t *testing.T) {
		fixture.Virtual(t, func(t *testing.T) {
			c, backup := fixture.BackupOfOne(t)
			hold, caught, release := fixture.HoldAt(lifecycle.PointRebuilt)
			fresh := c.AddServer(hold)
			ctx, cancel := context.WithCancel(c.Context())
			done := make(chan error, 1)
			go func() { done <- fresh.Restore(ctx, backup, "", fresh.Address()) }()
			<-caught
			cancel()
			<-done
			close(release)
			fixture.RequireRestored(t, c, fresh)
		})
	})
}
