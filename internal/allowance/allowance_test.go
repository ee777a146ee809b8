package allowance

import (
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
