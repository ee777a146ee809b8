package allowance

import (
	"context"
	"time"

	"incusd/api"
)

// The default Queue.
const (
	MaxWaiters = 1000
	MaxWait    = time.Hour
)

// A Queue limits the waiting of Limiter.Take: a request is refused if Length others wait for the same limit, and after Timeout.
// Like a deadline, it belongs to a request, and is part of its context.
type Queue struct {
	Length  int64
	Timeout time.Duration
	// Waiting, unless it is nil, is called before a wait, and its result afterwards. It can suspend the deadline of a connection.
	Waiting func() (done func())
}

type queueKey struct{}

// WithQueue returns a context whose work waits within the limits of q.
func WithQueue(ctx context.Context, q Queue) context.Context {
	return context.WithValue(ctx, queueKey{}, q)
}

func queueOf(ctx context.Context) Queue {
	if q, ok := ctx.Value(queueKey{}).(Queue); ok {
		return q
	}
	return Queue{Length: MaxWaiters, Timeout: MaxWait}
}

func (q Queue) await(ctx context.Context, g *gate, n int64) error {
	const hint = "try again when they have finished, and start fewer at a time"
	position := g.waiters.Add(1)
	defer g.waiters.Add(-1)
	if position > q.Length {
		return api.Errorf(api.TooMany, "Too many concurrent %s: %d are waiting", g.work, position-1).WithHint(hint)
	}
	if q.Waiting != nil {
		defer q.Waiting()()
	}
	limited, cancel := context.WithTimeout(ctx, q.Timeout)
	defer cancel()
	err := g.Acquire(limited, n)
	if err != nil && ctx.Err() == nil {
		return api.Errorf(api.TooMany, "Too many concurrent %s: this one has waited for %s", g.work, q.Timeout).WithHint(hint)
	}
	return err
}
