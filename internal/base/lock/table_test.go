package lock

import (
	"errors"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"incusd/api"
)

func mustLock(t *testing.T, table *Volumes, req Request) func() {
	t.Helper()
	unlock, err := table.Lock(t.Context(), "v", req)
	if err != nil {
		t.Fatal(err)
	}
	return unlock
}

func TestConflictingLockTimesOutAndNamesTheHolder(t *testing.T) {
	conflicts := map[[2]Mode]bool{
		{Shared, Exclusive}: true, {Exclusive, Shared}: true, {Exclusive, Exclusive}: true, {Write, Quiesce}: true, {Quiesce, Write}: true,
		{Fill, Write}: true, {Write, Fill}: true, {Fill, Quiesce}: true, {Quiesce, Fill}: true, {Fill, Fill}: true,
	}
	synctest.Test(t, func(t *testing.T) {
		var table Volumes
		for held := range Fill + 1 {
			for wanted := range Fill + 1 {
				release := mustLock(t, &table, Request{Mode: held, Purpose: "first"})
				unlock, err := table.Lock(t.Context(), "v", Request{Mode: wanted})
				if err == nil {
					unlock()
				}
				if refused := errors.Is(err, api.InUse) && strings.Contains(err.Error(), `"first"`); refused != conflicts[[2]Mode{held, wanted}] {
					t.Errorf("mode %d after %d: %v", wanted, held, err)
				}
				release()
			}
		}
		if len(table.queues) != 0 {
			t.Errorf("queues are left: %v", table.queues)
		}
	})
}

func TestLaterWritersDoNotStarveASnapshot(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var table Volumes
		first, order := mustLock(t, &table, Request{Mode: Write}), make(chan Mode, 2)
		for _, mode := range []Mode{Quiesce, Write} {
			go func() {
				if unlock, err := table.Wait(t.Context(), "v", Request{Mode: mode}); err == nil {
					order <- mode
					unlock()
				}
			}()
			synctest.Wait()
		}
		first()
		if <-order != Quiesce || <-order != Write {
			t.Error("the second writer came first")
		}
	})
}

func TestHolderIsInterruptedOnlyIfThatHelps(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var table Volumes
		var interrupted atomic.Bool
		var session func()
		session = mustLock(t, &table, Request{Mode: Shared, Interrupt: func() { interrupted.Store(true); go session() }})
		copying := mustLock(t, &table, Request{Mode: Shared, Purpose: "copy"})
		if _, err := table.Lock(t.Context(), "v", Request{Mode: Exclusive}); err == nil || !strings.Contains(err.Error(), `"copy"`) || interrupted.Load() {
			t.Fatalf("during a copy: %v; interrupted: %t", err, interrupted.Load())
		}
		copying()
		mustLock(t, &table, Request{Mode: Exclusive})()
	})
}

// A round of replication must give way to a promotion even if a cleanup is waiting in between.
func TestOnlyAPreemptingRequestInterruptsTheHolder(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var table Table
		var interrupted atomic.Bool
		round, _ := table.Wait(t.Context(), "i", Request{Mode: Exclusive, Interrupt: func() { interrupted.Store(true) }})
		for _, preempt := range []bool{false, true} {
			go func() {
				if unlock, err := table.Wait(t.Context(), "i", Request{Mode: Exclusive, Preempt: preempt}); err == nil {
					unlock()
				}
			}()
			synctest.Wait()
			if interrupted.Load() != preempt {
				t.Errorf("with Preempt %t, the holder was interrupted: %t", preempt, interrupted.Load())
			}
		}
		round()
		synctest.Wait()
		if table.InUse("i") {
			t.Error("the key is still in use")
		}
	})
}
