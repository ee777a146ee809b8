package wait

import (
	"context"
	"errors"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

func TestAllRunsConcurrentlyAndKeepsTheOrder(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		begun, delays := time.Now(), []time.Duration{3 * time.Second, time.Second, 2 * time.Second}
		took := All(delays, func(d time.Duration) time.Duration {
			time.Sleep(d)
			return time.Since(begun)
		})
		if !slices.Equal(took, delays) {
			t.Errorf("the calls ended after %v", took)
		}
	})
}

func TestNotificationsAreMerged(t *testing.T) {
	c := make(chan struct{}, 1)
	Notify(c)
	Notify(c)
	if len(c) != 1 {
		t.Errorf("%d wake-ups are pending", len(c))
	}
}

func TestReaderEndsWithItsContext(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	r, b := Reader(ctx, strings.NewReader("ab")), make([]byte, 1)
	if _, err := r.Read(b); err != nil || IsClosed(ctx.Done()) {
		t.Errorf("before the end: %v", err)
	}
	cancel()
	if _, err := r.Read(b); !errors.Is(err, context.Canceled) || !IsClosed(ctx.Done()) {
		t.Errorf("after the end: %v", err)
	}
}
