package allowance

import (
	"context"
	"errors"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"incusd/api"
)

func TestOwnerWaitsOnlyForItselfAndWithinItsQueue(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p, ctx := NewPool(4, "jobs"), WithQueue(t.Context(), Queue{Length: 1, Timeout: time.Minute})
		try := func(owner string) error {
			release, err := p.Take(ctx, owner, 1, nil)
			if err == nil {
				release()
				release()
			}
			return err
		}
		release, err := p.Take(ctx, "red", 100, nil)
		if err != nil {
			t.Fatal(err)
		}
		if err := try("red"); !errors.Is(err, api.TooMany) || !strings.Contains(err.Error(), "1m0s") {
			t.Errorf("beyond the timeout: %v", err)
		}
		waiter := make(chan error)
		go func() { waiter <- try("red") }()
		synctest.Wait()
		if err := try("red"); !errors.Is(err, api.TooMany) || !strings.Contains(err.Error(), "1 are waiting") {
			t.Errorf("beyond the queue: %v", err)
		}
		if err := try("blue"); err != nil {
			t.Errorf("another owner: %v", err)
		}
		release()
		if err := <-waiter; err != nil || len(p.accounts) > 0 {
			t.Errorf("%d accounts are left, %v", len(p.accounts), err)
		}
	})
}

func TestWaitEndsOnlyWithAReleaseOrItsContext(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p, ctx := NewPool(1, "jobs"), WithQueue(t.Context(), Queue{})
		wait := func(owner string, timeout time.Duration) (time.Duration, error) {
			ctx, cancel := context.WithTimeout(ctx, timeout)
			defer cancel()
			begun := time.Now()
			release, err := p.Wait(ctx, owner)
			if err == nil {
				release()
			}
			return time.Since(begun), err
		}
		release, err := p.Wait(ctx, "red")
		if err != nil {
			t.Fatal(err)
		}
		time.AfterFunc(3*MaxWait, release)
		if waited, err := wait("blue", MaxWait); err != nil || waited != 0 {
			t.Errorf("another owner has waited %v: %v", waited, err)
		}
		if _, err := wait("red", MaxWait); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("after the end of the context: %v", err)
		}
		if waited, err := wait("red", 5*MaxWait); err != nil || waited != 2*MaxWait || len(p.accounts) > 0 {
			t.Errorf("waited %v, and %d accounts are left: %v", waited, len(p.accounts), err)
		}
	})
}
