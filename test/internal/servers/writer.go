package servers

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
)

// A Client runs the command line against one member, as Server.Try does.
type Client func(ctx context.Context, args ...string) (string, error)

// A Writer changes the configuration without a pause, by whichever member takes it.
type Writer struct {
	t     *testing.T
	stop  context.CancelFunc
	wg    sync.WaitGroup
	acked atomic.Int64
}

// Write starts a writer that uses the clients in turns.
func Write(t *testing.T, clients ...Client) *Writer {
	ctx, cancel := context.WithCancel(t.Context())
	w := &Writer{t: t, stop: cancel}
	w.wg.Go(func() {
		for n := 1; ctx.Err() == nil; n++ {
			if _, err := clients[n%len(clients)](ctx, "config", "set", "user.last="+strconv.Itoa(n)); err == nil {
				w.acked.Store(int64(n))
			}
		}
	})
	return w
}

// GoesOn waits until ten more writes are acknowledged.
func (w *Writer) GoesOn() {
	w.t.Helper()
	from := w.acked.Load()
	Eventually(w.t, "the cluster takes writes", func() error {
		if now := w.acked.Load(); now < from+10 {
			return fmt.Errorf("%d more", now-from)
		}
		return nil
	})
}

// End stops the writer.
func (w *Writer) End() {
	w.stop()
	w.wg.Wait()
}

// Last tells whether a member has the last write that was acknowledged. One that was cut off may have come after it.
func (w *Writer) Last(member Client) error {
	got, err := member(w.t.Context(), "config", "get", "user.last")
	if err != nil {
		return err
	}
	if n, err := strconv.ParseInt(got, 10, 64); err != nil || n < w.acked.Load() {
		return errors.Join(err, fmt.Errorf("it has write %q, acknowledged was %d", got, w.acked.Load()))
	}
	return nil
}
