package wait

import (
	"context"
	"sync"
	"time"
)

// WithTimeoutFunc is context.WithTimeout for a timeout that may grow while it runs. It calls timeout at once, and again
// whenever the last result has elapsed. The context has no Deadline of its own.
func WithTimeoutFunc(parent context.Context, timeout func() time.Duration) (context.Context, context.CancelFunc) {
	c := &growingTimeout{Context: parent, done: make(chan struct{})}
	began := time.Now()
	go func() {
		for left := timeout(); left > 0; left = timeout() - time.Since(began) {
			select {
			case <-time.After(left):
			case <-parent.Done():
				c.end(parent.Err())
				return
			case <-c.done:
				return
			}
		}
		c.end(context.DeadlineExceeded)
	}()
	return c, func() { c.end(context.Canceled) }
}

// A growingTimeout has a channel of its own, so that derived contexts inherit context.DeadlineExceeded from it.
type growingTimeout struct {
	context.Context
	once sync.Once
	done chan struct{}
	err  error // set before done is closed
}

func (c *growingTimeout) end(err error) {
	c.once.Do(func() {
		c.err = err
		close(c.done)
	})
}

func (c *growingTimeout) Done() <-chan struct{} { return c.done }

func (c *growingTimeout) Err() error {
	if !IsClosed(c.done) {
		return nil
	}
	return c.err
}
