package wait

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

func TestTimeoutGrowsWhileItRuns(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var seconds atomic.Int64
		seconds.Store(2)
		time.AfterFunc(time.Second, func() { seconds.Store(5) })
		began := time.Now()
		ctx, cancel := WithTimeoutFunc(t.Context(), func() time.Duration { return time.Duration(seconds.Load()) * time.Second })
		defer cancel()
		child, cancelChild := context.WithCancel(ctx)
		defer cancelChild()
		<-child.Done()
		if took := time.Since(began); took != 5*time.Second || !errors.Is(child.Err(), context.DeadlineExceeded) {
			t.Errorf("%v after %s", child.Err(), took)
		}
	})
}

func TestGrowingTimeoutEndsWithItsParent(t *testing.T) {
	parent, cancelParent := context.WithCancel(t.Context())
	ctx, cancel := WithTimeoutFunc(parent, func() time.Duration { return time.Hour })
	defer cancel()
	cancelParent()
	<-ctx.Done()
	if !errors.Is(ctx.Err(), context.Canceled) {
		t.Error(ctx.Err())
	}
}
