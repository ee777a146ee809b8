package controller

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"incusd/api"
	"incusd/internal/controller/controllertest"
	"incusd/internal/state"
)

// A fixture runs one Loop, and records when its passes begin.
type fixture struct {
	*testing.T
	store *controllertest.Store
	env   Env
	begun time.Time

	mu     sync.Mutex
	log    strings.Builder
	passes []time.Duration // since begun
}

func withFixture(t *testing.T, test func(*fixture)) {
	synctest.Test(t, func(t *testing.T) {
		f := &fixture{T: t, store: controllertest.NewStore(t), begun: time.Now()}
		f.env = Env{Store: f.store, Now: time.Now, Log: slog.New(slog.NewTextHandler(f, nil))}
		test(f)
	})
}

func (f *fixture) Write(line []byte) (int, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.log.Write(line)
}

func (f *fixture) logged(text string) int {
	f.mu.Lock()
	defer f.mu.Unlock()
	return strings.Count(f.log.String(), text)
}

// record adds the current time to passes, and returns how many there were before.
func (f *fixture) record() int {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.passes = append(f.passes, time.Since(f.begun))
	return len(f.passes) - 1
}

// start runs loop until the test ends. reconcile gets the number of the pass, from 0.
func (f *fixture) start(loop Loop, reconcile func(n int, pass *Pass) error) {
	go loop.Run(f.Context(), f.env, func(_ context.Context, pass *Pass) error { return reconcile(f.record(), pass) })
	synctest.Wait()
}

func (f *fixture) sleep(d time.Duration) {
	time.Sleep(d)
	synctest.Wait()
}

func (f *fixture) requirePasses(seconds ...time.Duration) {
	f.Helper()
	synctest.Wait()
	var want []time.Duration
	for _, s := range seconds {
		want = append(want, s*time.Second)
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	if !slices.Equal(f.passes, want) {
		f.Fatalf("passes at %v, want %v", f.passes, want)
	}
}

// setConfig changes a table that only AllTables watches.
func (f *fixture) setConfig(value string) {
	if err := f.env.Propose(f.Context(), state.KindConfigSet, state.ConfigSet{Set: map[string]string{"user.a": value}}, nil); err != nil {
		f.Error(err)
	}
}

func succeed(int, *Pass) error { return nil }

func TestLoopWakesOnlyForItsTables(t *testing.T) {
	withFixture(t, func(f *fixture) {
		f.start(Loop{Watch: Members}, succeed)
		f.setConfig("1")
		f.sleep(time.Hour)
		f.store.WakeWatchers()
		f.requirePasses(0, 3600)
	})
}

func TestChangeDuringAPassStartsAnother(t *testing.T) {
	withFixture(t, func(f *fixture) {
		var seen []string
		f.start(Loop{Watch: AllTables}, func(n int, pass *Pass) error {
			if n == 0 {
				f.setConfig("1")
				f.setConfig("2")
			}
			seen = append(seen, pass.View.Config()["user.a"])
			return nil
		})
		if !slices.Equal(seen, []string{"", "2"}) {
			f.Errorf("the passes saw %q", seen)
		}
	})
}

func TestNotificationsDuringAPassAreMerged(t *testing.T) {
	withFixture(t, func(f *fixture) {
		wake := NewSignal()
		var woken []bool
		f.start(Loop{Wake: wake, Interval: time.Second}, func(n int, pass *Pass) error {
			if n == 0 {
				wake.Notify()
				wake.Notify()
			}
			woken = append(woken, pass.Woken)
			return nil
		})
		f.sleep(time.Second)
		f.requirePasses(0, 0, 1)
		if !slices.Equal(woken, []bool{false, true, false}) {
			f.Errorf("woken: %v", woken)
		}
	})
}

func TestRetryDoublesUpToItsLimitAndStartsOverAfterASuccess(t *testing.T) {
	withFixture(t, func(f *fixture) {
		f.start(Loop{Interval: 10 * time.Second, Retry: time.Second, MaxRetry: 5 * time.Second}, func(n int, _ *Pass) error {
			if n == 5 {
				return nil
			}
			return errors.New("no quorum")
		})
		f.sleep(30 * time.Second)
		f.requirePasses(0, 1, 3, 7, 12, 17, 27, 28, 30)
	})
}

func TestRetryWithoutALimitIsConstantAndReplacesTheInterval(t *testing.T) {
	withFixture(t, func(f *fixture) {
		f.start(Loop{Interval: time.Second, Retry: 2 * time.Second}, func(int, *Pass) error { return errors.New("no quorum") })
		f.sleep(6 * time.Second)
		f.requirePasses(0, 2, 4, 6)
	})
}

func TestLastingErrorIsLoggedOnce(t *testing.T) {
	withFixture(t, func(f *fixture) {
		full, offline := errors.New("full"), errors.New("offline")
		results := []error{full, full, offline, offline, nil, offline}
		f.start(Loop{Interval: time.Second, Failure: "failed"}, func(n int, _ *Pass) error { return results[n] })
		f.sleep(5 * time.Second)
		if f.logged("level=WARN msg=failed err=full") != 1 || f.logged("err=offline") != 2 {
			f.Errorf("the log has:\n%s", &f.log)
		}
	})
}

func TestErrorOfAStoppedLoopIsNotLogged(t *testing.T) {
	withFixture(t, func(f *fixture) {
		ctx, stop := context.WithCancel(f.Context())
		Loop{Failure: "failed"}.Run(ctx, f.env, func(ctx context.Context, _ *Pass) error {
			stop()
			return ctx.Err()
		})
		if f.logged("failed") > 0 {
			f.Errorf("the log has:\n%s", &f.log)
		}
	})
}

func TestEarliestRequestedTimeStartsTheNextPass(t *testing.T) {
	withFixture(t, func(f *fixture) {
		f.start(Loop{Interval: time.Minute}, func(n int, pass *Pass) error {
			if n == 0 {
				pass.RepeatIn(9 * time.Second)
				pass.RepeatIn(3 * time.Second)
			}
			pass.RepeatIn(time.Hour)
			return nil
		})
		f.sleep(100 * time.Second)
		f.requirePasses(0, 3, 63)
	})
}

func TestPauseMergesABurstOfChanges(t *testing.T) {
	withFixture(t, func(f *fixture) {
		f.start(Loop{Watch: AllTables}, func(_ int, pass *Pass) error {
			pass.Throttle(time.Minute)
			return nil
		})
		for _, value := range []string{"1", "2", "3"} {
			f.setConfig(value)
			f.sleep(100 * time.Millisecond)
		}
		f.sleep(time.Minute)
		f.requirePasses(0, 1)
	})
}

func TestChangesDoNotPostponeAPeriod(t *testing.T) {
	withFixture(t, func(f *fixture) {
		wake, period := NewSignal(), Period{Length: 10 * time.Second}
		go Loop{Wake: wake}.Run(f.Context(), f.env, func(_ context.Context, pass *Pass) error {
			if period.Begin() {
				f.record()
			}
			pass.RepeatAt(period.End())
			return nil
		})
		for range 7 {
			f.sleep(3 * time.Second)
			wake.Notify()
		}
		f.requirePasses(0, 10, 20)
	})
}

func TestAwaitEndsWithItsConditionOrItsContext(t *testing.T) {
	withFixture(t, func(f *fixture) {
		isSet := func(view *state.View) bool { return view.Config()["user.a"] == "2" }
		time.AfterFunc(2*time.Second, func() { f.setConfig("1") })
		time.AfterFunc(3*time.Second, func() { f.setConfig("2") })
		short, cancel := context.WithTimeout(f.Context(), time.Second)
		defer cancel()
		if f.env.Await(short, AllTables, isSet) {
			f.Error("the condition was met before the change")
		}
		if !f.env.Await(f.Context(), AllTables, isSet) || time.Since(f.begun) != 3*time.Second {
			f.Errorf("the wait ended after %v", time.Since(f.begun))
		}
		if !f.env.Await(short, AllTables, isSet) {
			f.Error("an ended context hides a condition that is met")
		}
	})
}

func TestProposeReturnsTheRejection(t *testing.T) {
	withFixture(t, func(f *fixture) {
		err := f.env.ProposeWithin(f.Context(), time.Second, state.KindWarningDelete, state.WarningDelete{UUID: "missing"}, nil)
		if !errors.Is(err, api.NotFound) {
			f.Errorf("got %v", err)
		}
	})
}
