// Package wait has small tools for goroutines: delays and reads that a context cancels, wake-ups, and concurrent calls.
package wait

import (
	"context"
	"io"
	"sync"
	"time"
)

// Sleep waits for d, and reports whether that has passed before ctx ended.
func Sleep(ctx context.Context, d time.Duration) bool {
	select {
	case <-time.After(d):
		return true
	case <-ctx.Done():
		return false
	}
}

// IsClosed reports whether a channel is closed. The channel must never get a value.
func IsClosed(c <-chan struct{}) bool {
	select {
	case <-c:
		return true
	default:
		return false
	}
}

// Reader returns a reader that fails with the error of ctx once that has ended. It does not interrupt a read.
func Reader(ctx context.Context, r io.Reader) io.Reader { return contextReader{ctx, r} }

type contextReader struct {
	ctx  context.Context
	from io.Reader
}

func (r contextReader) Read(p []byte) (int, error) {
	if err := r.ctx.Err(); err != nil {
		return 0, err
	}
	return r.from.Read(p)
}

// All calls f for all elements concurrently, and returns the results in the order of the elements.
func All[T, R any](list []T, f func(T) R) []R {
	results := make([]R, len(list))
	var calls sync.WaitGroup
	for i, element := range list {
		calls.Go(func() { results[i] = f(element) })
	}
	calls.Wait()
	return results
}

// Notify wakes the receiver of a buffered channel, unless a wake-up is pending already. It does not block.
func Notify(c chan<- struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}
