package allowance

import (
	"context"
	"errors"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"incusd/api"
)

// mustTake takes units that are free.
func mustTake(t *testing.T, l *Limiter, owner string, n int64) (release func()) {
	t.Helper()
	release, err := l.Take(WithQueue(t.Context(), Queue{}), owner, n, nil)
	if err != nil {
		t.Fatalf("%d units for %s: %v", n, owner, err)
	}
	return release
}

// isFree reports whether an owner gets a unit at once.
func isFree(l *Limiter, owner string) bool {
	share := l.Share(owner)
	defer share.Release()
	return share.TryAdd(1)
}

// requireIdle checks that l remembers no owner, and has all of its total.
func requireIdle(t *testing.T, l *Limiter) {
	t.Helper()
	if l.InUse() {
		t.Fatalf("%d owners are left", len(l.owners))
	}
	mustTake(t, l, "anyone", l.Total)()
}

type job struct {
	owner string
	units int64
}

// startOrder submits jobs of a minute one after the other, and returns their owners in the order in which they have started.
func startOrder(t *testing.T, l *Limiter, jobs ...job) string {
	started := make(chan string, len(jobs))
	var running sync.WaitGroup
	for _, j := range jobs {
		running.Go(func() {
			release, err := l.Take(t.Context(), j.owner, j.units, nil)
			if err != nil {
				t.Error(err)
				return
			}
			defer release()
			started <- j.owner
			time.Sleep(time.Minute)
		})
		time.Sleep(time.Second)
	}
	running.Wait()
	requireIdle(t, l)
	var order string
	for len(started) > 0 {
		order += <-started
	}
	return order
}

func TestNoOwnerStarvesAnother(t *testing.T) {
	a, b, c := job{"a", 1}, job{"b", 1}, job{"c", 1}
	for name, test := range map[string]struct {
		limiter *Limiter
		jobs    []job
		want    string
	}{
		"owners take turns":             {&Limiter{Total: 1}, []job{a, a, a, b, b, c}, "abcaba"},
		"an owner may have the total":   {&Limiter{Total: 2}, []job{a, a, a, a, b}, "aabaa"},
		"an allowance leaves room":      {&Limiter{PerOwner: 1, Total: 2}, []job{a, a, b}, "aba"},
		"no total":                      {&Limiter{PerOwner: 1}, []job{a, a, b, c}, "abca"},
		"small jobs follow a large one": {&Limiter{Total: 3}, []job{a, {"b", 3}, c}, "abc"},
	} {
		synctest.Test(t, func(t *testing.T) {
			if got := startOrder(t, test.limiter, test.jobs...); got != test.want {
				t.Errorf("%s: the order is %s, want %s", name, got, test.want)
			}
		})
	}
}

func TestWorkAboveALimitCountsAsThatLimit(t *testing.T) {
	l := &Limiter{PerOwner: 2, Total: 5}
	release := mustTake(t, l, "red", 4)
	if isFree(l, "red") {
		t.Error("red has more than its allowance")
	}
	releaseBlue := mustTake(t, l, "blue", 1)
	if isFree(l, "green") {
		t.Error("the total counts only the allowance of red")
	}
	release()
	releaseBlue()
	release = mustTake(t, l, "red", 100)
	if isFree(l, "blue") {
		t.Error("work above the total does not run alone")
	}
	release()
	requireIdle(t, l)
}

func TestSecondReleaseFreesNothing(t *testing.T) {
	l := &Limiter{Total: 2}
	release := mustTake(t, l, "red", 1)
	mustTake(t, l, "red", 1)
	release()
	release()
	mustTake(t, l, "blue", 1)
	if isFree(l, "green") {
		t.Error("there are three holders of two units")
	}
}

func TestDetachedWorkCountsOnlyForItsOwner(t *testing.T) {
	l := &Limiter{Total: 1}
	red := l.Share("red")
	if err := red.Wait(t.Context()); err != nil {
		t.Fatal(err)
	}
	red.Detach()
	red.Detach()
	if isFree(l, "red") {
		t.Error("red has more than its allowance")
	}
	releaseBlue := mustTake(t, l, "blue", 1)
	red.Release()
	if isFree(l, "red") {
		t.Error("the release of red has freed the unit of blue")
	}
	releaseBlue()
	requireIdle(t, l)
}

func TestShareGrowsUpToBothLimits(t *testing.T) {
	l := &Limiter{PerOwner: 4, Total: 6}
	red, blue := l.Share("red"), l.Share("blue")
	for i, step := range []struct {
		share *Share
		units int64
		fits  bool
	}{{&red, 5, false}, {&red, 3, true}, {&red, 2, false}, {&blue, 4, false}, {&blue, 2, true}, {&red, 1, true}, {&blue, 1, false}} {
		if step.share.TryAdd(step.units) != step.fits {
			t.Fatalf("step %d: want %t for %d units of %s", i, step.fits, step.units, step.share.owner)
		}
	}
	red.Release()
	red.Release()
	if !red.IsEmpty() || blue.IsEmpty() || !blue.TryAdd(2) || red.TryAdd(3) || !red.TryAdd(2) {
		t.Error("red has not returned exactly its units")
	}
	red.Release()
	blue.Release()
	requireIdle(t, l)
}

func TestCanceledWaiterLetsTheNextOnesPass(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := &Limiter{Total: 2}
		release := mustTake(t, l, "red", 1)
		ctx, cancel := context.WithCancel(t.Context())
		failed := make(chan error)
		go func() {
			_, err := l.Take(ctx, "blue", 2, nil)
			failed <- err
		}()
		synctest.Wait()
		if isFree(l, "green") {
			t.Error("green has overtaken blue")
		}
		cancel()
		if err := <-failed; !errors.Is(err, context.Canceled) {
			t.Errorf("after the cancellation: %v", err)
		}
		mustTake(t, l, "blue", 1)()
		release()
		requireIdle(t, l)
	})
}

func TestCancellationThatRacesWithAGrantLosesNoUnit(t *testing.T) {
	for _, waiter := range []string{"red", "blue"} { // red waits for its allowance, and blue for the total
		synctest.Test(t, func(t *testing.T) {
			l := &Limiter{Total: 1}
			for round := range 200 {
				release := mustTake(t, l, "red", 1)
				ctx, cancel := context.WithCancel(t.Context())
				var all sync.WaitGroup
				all.Go(func() {
					if release, err := l.Wait(ctx, waiter); err == nil {
						release()
					}
				})
				synctest.Wait()
				events := []func(){release, cancel}
				all.Go(events[round%2])
				events[1-round%2]()
				all.Wait()
				requireIdle(t, l)
			}
		})
	}
}

func TestQueueLimitsBothWaits(t *testing.T) {
	for waiter, work := range map[string]string{"red": "jobs of the owner", "blue": "jobs of all"} {
		synctest.Test(t, func(t *testing.T) {
			l := &Limiter{PerOwner: 2, Total: 2, Work: "jobs of the owner", AllWork: "jobs of all"}
			ctx := WithQueue(t.Context(), Queue{Length: 1, Timeout: time.Minute})
			try := func() error {
				release, err := l.Payer(waiter)(ctx, 1)
				if err == nil {
					release()
				}
				return err
			}
			release := mustTake(t, l, "red", 2)
			if err := try(); !errors.Is(err, api.TooMany) || !strings.Contains(err.Error(), work+": this one has waited for 1m0s") {
				t.Errorf("beyond the timeout: %v", err)
			}
			first := make(chan error)
			go func() { first <- try() }()
			synctest.Wait()
			if err := try(); !errors.Is(err, api.TooMany) || !strings.Contains(err.Error(), work+": 1 are waiting") {
				t.Errorf("beyond the queue: %v", err)
			}
			release()
			if err := <-first; err != nil {
				t.Errorf("within the queue: %v", err)
			}
			requireIdle(t, l)
		})
	}
}

func TestTakeReportsOnlyARealWait(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var events []string
		record := func(event string) { events = append(events, event) }
		ctx := WithQueue(t.Context(), Queue{Length: 1, Timeout: time.Minute, Waiting: func() func() {
			record("waiting")
			return func() { record("done") }
		}})
		l := &Limiter{PerOwner: 1, Work: "jobs"}
		for range 2 {
			release, err := l.Take(ctx, "red", 1, record)
			if err != nil {
				t.Fatal(err)
			}
			time.AfterFunc(time.Second, release)
		}
		if want := []string{"Waiting for other jobs", "waiting", "done"}; !slices.Equal(events, want) {
			t.Errorf("got %q, want %q", events, want)
		}
	})
}

func TestWaitEndsOnlyWithAReleaseOrItsContext(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l, ctx := &Limiter{PerOwner: 1}, WithQueue(t.Context(), Queue{})
		wait := func(owner string, timeout time.Duration) (time.Duration, error) {
			ctx, cancel := context.WithTimeout(ctx, timeout)
			defer cancel()
			begun := time.Now()
			release, err := l.Wait(ctx, owner)
			if err == nil {
				release()
			}
			return time.Since(begun), err
		}
		time.AfterFunc(3*MaxWait, mustTake(t, l, "red", 1))
		if waited, err := wait("blue", MaxWait); err != nil || waited != 0 {
			t.Errorf("another owner has waited %v: %v", waited, err)
		}
		if _, err := wait("red", MaxWait); !errors.Is(err, context.DeadlineExceeded) || !l.InUse() {
			t.Errorf("after the end of the context: %v", err)
		}
		if waited, err := wait("red", 5*MaxWait); err != nil || waited != 2*MaxWait {
			t.Errorf("waited %v: %v", waited, err)
		}
		requireIdle(t, l)
	})
}
