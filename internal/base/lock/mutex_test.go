package lock

import (
	"sync"
	"testing"
	"testing/synctest"
)

func TestOneGoroutineAtATimeHasALock(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var all Mutex
		unlockA := all.Lock("a")
		all.Lock("b")() // does not wait for a
		order := make(chan string, 2)
		go func() {
			defer all.Lock("a")()
			order <- "second"
		}()
		synctest.Wait()
		order <- "first"
		unlockA()
		if one, two := <-order, <-order; one != "first" || two != "second" {
			t.Errorf("%s, %s", one, two)
		}
		synctest.Wait()
		if len(all.entries) != 0 {
			t.Errorf("%d names are remembered", len(all.entries))
		}
	})
}

func TestLockSerializesManyGoroutines(t *testing.T) {
	var all Mutex
	var wg sync.WaitGroup
	count := map[string]*int{"a": new(int), "b": new(int)}
	for i := range 200 {
		name := []string{"a", "b"}[i%2]
		wg.Go(func() {
			defer all.Lock(name)()
			*count[name]++
		})
	}
	wg.Wait()
	if *count["a"] != 100 || *count["b"] != 100 || len(all.entries) != 0 {
		t.Errorf("%d, %d; %d left", *count["a"], *count["b"], len(all.entries))
	}
}

func TestLockWaitsForAllReaders(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var all Mutex
		first, second := all.RLock("a"), all.RLock("a")
		taken := false
		go func() {
			defer all.Lock("a")()
			taken = true
		}()
		for _, unlock := range []func(){first, second} {
			synctest.Wait()
			if taken {
				t.Error("it was taken while it was shared")
			}
			unlock()
		}
		synctest.Wait()
		if !taken || len(all.entries) != 0 {
			t.Errorf("it was taken: %v; %d names are remembered", taken, len(all.entries))
		}
		unlock := all.Lock("a")
		shared := false
		go func() {
			defer all.RLock("a")()
			shared = true
		}()
		synctest.Wait()
		if shared {
			t.Error("it was shared while it was taken")
		}
		unlock()
	})
}
