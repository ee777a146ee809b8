package entities_test

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"incusd/api"
	"incusd/internal/clustertest"
	"incusd/internal/clustertest/fixture"
	"incusd/internal/state"
	"incusd/internal/workload/entities"
)

//test:quick
func TestPoolIsCreatedOnEveryMemberWithItsOwnKeys(t *testing.T) {
	t.Parallel()
	fixture.Virtual(t, func(t *testing.T) {
		c := clustertest.New(t, 3)
		all := c.Servers()
		fixture.DefinePool(t, all[1], "local", all...)
		if p := fixture.PoolOn(t, all[2], "local", ""); p.Status != api.EntityPending {
			t.Errorf("after the first step the status is %q", p.Status)
		}
		for _, s := range all {
			if things := s.Hardware.Things(); len(things) > 0 {
				t.Errorf("%s made %v before the second step", s.Host, things)
			}
		}
		fixture.MustCreatePool(t, all[2], "local")
		for _, s := range all {
			if _, ok := s.Hardware.Has("storage-pool local"); !ok {
				t.Errorf("%s has no pool after the call has returned", s.Host)
			}
			p := fixture.PoolOn(t, all[0], "local", s.Host)
			if p.Status != api.EntityCreated || p.Config["source"] != "/srv/"+s.Host {
				t.Errorf("on %s: %+v", s.Host, p)
			}
		}
		if p := fixture.PoolOn(t, all[0], "local", ""); p.Status != api.EntityCreated || p.Config["source"] != "" || len(p.Locations) != 3 {
			t.Errorf("as a whole: %+v", p)
		}
		if err := all[0].Do(c.Context(), "DELETE", "/1.0/storage-pools/local", nil, nil); err != nil {
			t.Fatal(err)
		}
		for _, s := range all {
			if things := s.Hardware.Things(); len(things) > 0 {
				t.Errorf("%s still has %v", s.Host, things)
			}
		}
		c.RequireConverged()
	})
}

func TestMemberThatWasOfflineCatchesUp(t *testing.T) {
	t.Parallel()
	fixture.Virtual(t, func(t *testing.T) {
		c := clustertest.New(t, 3)
		all := c.Servers()
		leader := c.Leader()
		away := all[(slices.Index(all, leader)+1)%3]
		fixture.DefinePool(t, leader, "old", all...)
		fixture.MustCreatePool(t, leader, "old")
		fixture.DefinePool(t, leader, "new", all...)
		away.Stop()
		fixture.RequireOffline(t, c, leader, away)
		fixture.MustCreatePool(t, leader, "new")
		if err := leader.Do(c.Context(), "DELETE", "/1.0/storage-pools/old", nil, nil); err != nil {
			t.Fatalf("delete while a member is away: %v", err)
		}
		if p := fixture.PoolOn(t, leader, "new", away.Host); p.Status != api.EntityPending {
			t.Errorf("on the member that is away the status is %q", p.Status)
		}
		if p := fixture.PoolOn(t, leader, "new", ""); p.Status != api.EntityCreated {
			t.Errorf("as a whole the status is %q", p.Status)
		}
		away.MustStart()
		c.Eventually("the member has caught up", func() error {
			if things := strings.Join(away.Hardware.Things(), ", "); things != "storage-pool new" {
				return fmt.Errorf("it has %q", things)
			}
			if p := fixture.PoolOn(t, leader, "new", away.Host); p.Status != api.EntityCreated {
				return fmt.Errorf("its status is %q", p.Status)
			}
			if rows := leader.View().Entities(state.EntityPool); len(rows) != 1 {
				return fmt.Errorf("%d rows are left", len(rows))
			}
			return nil
		})
		c.RequireConverged()
	})
}

func TestMemberThatFailsIsErroredAndRecoversWithTheSameCommand(t *testing.T) {
	t.Parallel()
	fixture.Virtual(t, func(t *testing.T) {
		c := clustertest.New(t, 3)
		all := c.Servers()
		fixture.DefinePool(t, all[0], "local", all...)
		repair := fixture.FailAction(all[2], "create", "storage-pool local", fixture.ErrDiskFull)
		err := fixture.CreatePool(all[0], "local")
		if !errors.Is(err, api.EntityFailed) || !strings.Contains(err.Error(), all[2].Host) ||
			!strings.Contains(err.Error(), fixture.ErrDiskFull.Error()) {
			t.Fatalf("the error is %v", err)
		}
		if p := fixture.PoolOn(t, all[1], "local", all[2].Host); p.Status != api.EntityErrored ||
			!strings.Contains(p.Message, fixture.ErrDiskFull.Error()) {
			t.Errorf("on the member that failed: %+v", p)
		}
		if p := fixture.PoolOn(t, all[1], "local", all[1].Host); p.Status != api.EntityCreated {
			t.Errorf("on another: %+v", p)
		}
		if err := fixture.CreatePool(all[0], "local"); !errors.Is(err, api.EntityFailed) {
			t.Errorf("a second try on the full disk: %v", err)
		}
		repair()
		fixture.MustCreatePool(t, all[1], "local")
		for _, s := range all {
			if p := fixture.PoolOn(t, all[0], "local", s.Host); p.Status != api.EntityCreated || p.Message != "" {
				t.Errorf("on %s: %+v", s.Host, p)
			}
		}
		if err := fixture.CreatePool(all[1], "local"); err == nil || !strings.Contains(err.Error(), "already created") {
			t.Errorf("once more: %v", err)
		}
	})
}

func TestStandaloneServerLeavesNoPartialChange(t *testing.T) {
	t.Parallel()
	fixture.Virtual(t, func(t *testing.T) {
		c := &clustertest.Cluster{T: t, Net: clustertest.NewNetwork()}
		s := c.AddServer()
		repair := fixture.FailAction(s, "create", "storage-pool local", fixture.ErrDiskFull)
		if err := fixture.CreatePool(s, "local"); !errors.Is(err, api.EntityFailed) ||
			!strings.Contains(err.Error(), fixture.ErrDiskFull.Error()) {
			t.Fatalf("the error is %v", err)
		}
		repair()
		c.Eventually("nothing is left", func() error {
			if rows := s.View().Entities(state.EntityPool); len(rows) != 0 {
				return fmt.Errorf("rows: %d", len(rows))
			}
			return nil
		})
		fixture.MustCreatePool(t, s, "local")
		if p := fixture.PoolOn(t, s, "local", ""); p.Status != api.EntityCreated || p.Config["source"] != "/pools/local" {
			t.Errorf("%+v", p)
		}
	})
}

func TestMemberKilledAtEachStepOfACreationHasNoLeftovers(t *testing.T) {
	for _, point := range []string{entities.PointCreateRecorded, entities.PointCreated, entities.PointCreateFinished} {
		t.Run(point, func(t *testing.T) {
			t.Parallel()
			fixture.Virtual(t, func(t *testing.T) {
				trap := fixture.NewTrap(point)
				c := clustertest.New(t, 2)
				victim := c.AddServer(clustertest.OnFailpoint(trap.Failpoint))
				trap.Armed.Store(false)
				victim.MustJoin(c.Servers()[0])
				first := c.Servers()[0]
				fixture.DefinePool(t, first, "local", c.Servers()...)
				trap.Armed.Store(true)
				done := make(chan error, 1)
				go func() { done <- fixture.CreatePool(first, "local") }()
				<-trap.Caught
				fixture.KillBlocked(c, victim, trap.Release)
				victim.MustStart()
				if err := <-done; err != nil {
					t.Errorf("the call: %v", err)
				}
				c.Eventually("made in the end", func() error {
					if p := fixture.PoolOn(t, first, "local", victim.Host); p.Status != api.EntityCreated {
						return fmt.Errorf("%+v", p)
					}
					return nil
				})
				if things := victim.Hardware.Things(); len(things) != 1 {
					t.Errorf("it has %v", things)
				}
				if err := first.Do(c.Context(), "DELETE", "/1.0/storage-pools/local", nil, nil); err != nil {
					t.Fatal(err)
				}
				if things := victim.Hardware.Things(); len(things) != 0 {
					t.Errorf("after the deletion it has %v", things)
				}
			})
		})
	}
}

func TestCreatedEntitiesAreUsableAgainAfterAPowerCut(t *testing.T) {
	t.Parallel()
	fixture.Virtual(t, func(t *testing.T) {
		c := clustertest.New(t, 1)
		s := c.Servers()[0]
		fixture.MustCreatePool(t, s, "local")
		fixture.MustCreateNetwork(t, s, "br0")
		s.Kill()
		s.Hardware.PowerCut()
		repair := fixture.FailAction(s, "start", "storage-pool local", errors.New("the disk is not there"))
		s.MustStart()
		c.Eventually("the network is back, the pool is not", func() error {
			if !s.Hardware.InUse("network br0") {
				return errors.New("the network is down")
			}
			if p := fixture.PoolOn(t, s, "local", s.Host); p.Status != api.EntityUnavailable || !strings.Contains(p.Message, "not there") {
				return fmt.Errorf("%+v", p)
			}
			return nil
		})
		repair()
		c.Eventually("the pool is back by itself", func() error {
			if p := fixture.PoolOn(t, s, "local", s.Host); p.Status != api.EntityCreated || !s.Hardware.InUse("storage-pool local") {
				return fmt.Errorf("%+v", p)
			}
			return nil
		})
	})
}

func TestPoolThatCannotBeRemovedIsShownUntilItCan(t *testing.T) {
	t.Parallel()
	fixture.Virtual(t, func(t *testing.T) {
		c := clustertest.New(t, 2)
		all := c.Servers()
		fixture.DefinePool(t, all[0], "local", all...)
		fixture.MustCreatePool(t, all[0], "local")
		repair := fixture.FailAction(all[1], "delete", "storage-pool local", errors.New("it is busy"))
		err := all[0].Do(c.Context(), "DELETE", "/1.0/storage-pools/local", nil, nil)
		if !errors.Is(err, api.EntityFailed) || !strings.Contains(err.Error(), "busy") {
			t.Fatalf("the error is %v", err)
		}
		if p := fixture.PoolOn(t, all[0], "local", ""); p.Status != api.EntityErrored || !strings.Contains(p.Message, "busy") {
			t.Errorf("%+v", p)
		}
		repair()
		if err := all[0].Do(c.Context(), "DELETE", "/1.0/storage-pools/local", nil, nil); err != nil {
			t.Fatalf("delete again: %v", err)
		}
		if err := all[0].Do(c.Context(), "GET", "/1.0/storage-pools/local", nil, nil); !errors.Is(err, api.NotFound) {
			t.Errorf("then: %v", err)
		}
	})
}

func TestJoiningServerCreatesTheClustersEntities(t *testing.T) {
	t.Parallel()
	fixture.Virtual(t, func(t *testing.T) {
		c := clustertest.New(t, 1)
		first := c.Servers()[0]
		fixture.MustCreatePool(t, first, "local")
		fixture.MustCreateNetwork(t, first, "br0")
		var asked api.Cluster
		if err := first.Do(c.Context(), "GET", "/1.0/cluster", nil, &asked); err != nil || len(asked.MemberConfig) != 1 ||
			asked.MemberConfig[0].Description != `"source" property for storage pool "local"` {
			t.Fatalf("a joining server is asked %+v, %v", asked.MemberConfig, err)
		}
		joiner := c.AddServer()
		if err := fixture.JoinWith(joiner, first.MustToken(joiner.Host), fixture.PoolSource("local", "/srv/own")); err != nil {
			t.Fatal(err)
		}
		if p := fixture.PoolOn(t, first, "local", joiner.Host); p.Status != api.EntityCreated || p.Config["source"] != "/srv/own" {
			t.Errorf("%+v", p)
		}
		if things := strings.Join(joiner.Hardware.Things(), ", "); things != "network br0, storage-pool local" {
			t.Errorf("the joiner has %s", things)
		}
		c.RequireConverged()
	})
}

func TestJoinReportsAllThatIsWrongBeforeAnythingIsTouched(t *testing.T) {
	t.Parallel()
	fixture.Virtual(t, func(t *testing.T) {
		c := clustertest.New(t, 1)
		first := c.Servers()[0]
		fixture.MustCreatePool(t, first, "local")
		fixture.MustCreatePool(t, first, "fast")
		joiner := c.AddServer()
		joiner.Hardware.FailOn(func(action, thing string) error {
			if action == "check" {
				return fmt.Errorf("%s cannot be made here", thing)
			}
			return nil
		})
		token := first.MustToken(joiner.Host)
		err := fixture.JoinWith(joiner, token)
		if !errors.Is(err, api.JoinRefused) || !strings.Contains(err.Error(), `"local"`) || !strings.Contains(err.Error(), `"fast"`) {
			t.Fatalf("the error is %v", err)
		}
		joiner.Hardware.FailOn(nil)
		fixture.RequireCleanJoin(t, c, first, joiner, token)
	})
}

func TestJoinThatFailsToCreateAnEntityIsRolledBack(t *testing.T) {
	t.Parallel()
	fixture.Virtual(t, func(t *testing.T) {
		c := clustertest.New(t, 1)
		first := c.Servers()[0]
		fixture.MustCreatePool(t, first, "fast")
		fixture.MustCreatePool(t, first, "local")
		joiner := c.AddServer()
		repair := fixture.FailAction(joiner, "create", "storage-pool local", fixture.ErrDiskFull)
		token := first.MustToken(joiner.Host)
		if err := fixture.JoinWith(joiner, token); err == nil || !strings.Contains(err.Error(), fixture.ErrDiskFull.Error()) {
			t.Fatalf("the error is %v", err)
		}
		if things := joiner.Hardware.Things(); len(things) > 0 {
			t.Errorf("left behind: %v", things)
		}
		repair()
		fixture.RequireCleanJoin(t, c, first, joiner, token)
	})
}

func TestJoinerKilledAtEachStepHasWhatTheClusterSays(t *testing.T) {
	for _, point := range append([]string{entities.PointCreateRecorded, entities.PointCreated}, fixture.JoinPoints...) {
		t.Run(point, func(t *testing.T) {
			t.Parallel()
			fixture.Virtual(t, func(t *testing.T) {
				c := clustertest.New(t, 1)
				first := c.Servers()[0]
				fixture.MustCreatePool(t, first, "local")
				trap := fixture.NewTrap(point)
				joiner := c.AddServer(clustertest.OnFailpoint(trap.Failpoint))
				token := first.MustToken(joiner.Host)
				done := make(chan error, 1)
				go func() { done <- joiner.Join(c.Context(), token) }()
				<-trap.Caught
				fixture.KillBlocked(c, joiner, trap.Release)
				<-done
				joiner.MustStart()
				out := fixture.AwaitJoinOutcome(c, first, joiner)
				want := 0
				if out.Member {
					want = 1
				}
				c.Eventually("the hardware follows", func() error {
					if things := joiner.Hardware.Things(); len(things) != want {
						return fmt.Errorf("member: %v, but it has %v", out.Member, things)
					}
					return nil
				})
				fixture.RequireCleanJoin(t, c, first, joiner, token)
				c.Eventually("made in the end", func() error {
					if p := fixture.PoolOn(t, first, "local", joiner.Host); p.Status != api.EntityCreated {
						return fmt.Errorf("%+v", p)
					}
					return nil
				})
			})
		})
	}
}

func TestWhatAServerHadBeforeItJoinedGivesWay(t *testing.T) {
	t.Parallel()
	fixture.Virtual(t, func(t *testing.T) {
		c := clustertest.New(t, 1)
		first := c.Servers()[0]
		fixture.MustCreatePool(t, first, "local")
		joiner := c.AddServer()
		fixture.MustCreatePool(t, joiner, "local")
		fixture.MustCreatePool(t, joiner, "own")
		if err := fixture.JoinWith(joiner, first.MustToken(joiner.Host), fixture.PoolSource("local", "/srv/new")); err != nil {
			t.Fatal(err)
		}
		c.Eventually("the old ones are gone and the new one is made", func() error {
			if things := strings.Join(joiner.Hardware.Things(), ", "); things != "storage-pool local" {
				return errors.New(things)
			}
			if p := fixture.PoolOn(t, first, "local", joiner.Host); p.Status != api.EntityCreated || p.Config["source"] != "/srv/new" {
				return fmt.Errorf("%+v", p)
			}
			return nil
		})
	})
}

// TestRandomChangesUnderFaultsEndAsTheRowsSay creates and removes pools while members die, fail and
// come back, and then checks that every host has exactly what the rows say.
func TestRandomChangesUnderFaultsEndAsTheRowsSay(t *testing.T) {
	for seed := range uint64(3) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			t.Parallel()
			fixture.Virtual(t, func(t *testing.T) {
				random := rand.New(rand.NewPCG(seed, 1))
				c := clustertest.New(t, 3)
				all := c.Servers()
				fixture.ShortenOfflineThreshold(t, all[0])
				var faulty atomic.Bool
				faulty.Store(true)
				for i, s := range all {
					var mu sync.Mutex // several pools are worked on at a time
					own := rand.New(rand.NewPCG(seed, uint64(i)+2))
					s.Hardware.FailOn(func(action, _ string) error {
						mu.Lock()
						defer mu.Unlock()
						if faulty.Load() && action != "check" && own.IntN(4) == 0 {
							return fixture.ErrDiskFull
						}
						return nil
					})
				}
				for i := range 18 {
					by := all[random.IntN(3)]
					name := fmt.Sprintf("p%d", random.IntN(4))
					if !by.Runs() {
						by.MustStart()
					}
					ctx, cancel := context.WithCancel(c.Context())
					switch random.IntN(7) {
					case 0:
						by.Kill()
					case 1, 2:
						for _, s := range all {
							post := api.StoragePoolsPost{Name: name, Driver: "dir"}
							_ = by.Do(ctx, "POST", "/1.0/storage-pools?target="+s.Host, post, nil)
						}
						_ = fixture.CreatePool(by, name)
					case 3:
						_ = by.Do(ctx, "DELETE", "/1.0/storage-pools/"+name, nil, nil)
					case 4:
						_ = fixture.CreatePool(by, name) // tries again what has failed
					case 5, 6:
						_ = setOn(by, name, "", api.ConfigMap{"rsync.bwlimit": fmt.Sprint(i)})
					}
					cancel()
				}
				faulty.Store(false)
				for _, s := range all {
					if !s.Runs() {
						s.MustStart()
					}
				}
				c.RequireLive()
				fixture.RequirePoolsReconciled(t, c)
			})
		})
	}
}
