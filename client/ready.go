package client

import (
	"context"
	"errors"
	"time"

	"incusd/api"
)

// readyInterval is the time between two questions whether the daemon is ready. endInterval is the time between two
// questions whether the daemon is still stopping.
const (
	readyInterval = 500 * time.Millisecond
	endInterval   = 50 * time.Millisecond
)

// DefaultPatience is the limit of a wait for which the user has given none, in seconds.
const DefaultPatience = 600

// Patience returns the limit for a wait of so many seconds. 0 and less mean DefaultPatience.
func Patience(seconds int) time.Duration {
	if seconds <= 0 {
		seconds = DefaultPatience
	}
	return time.Duration(seconds) * time.Second
}

// outTime is how long WaitReady waits for a server that its cluster has excluded. In that time the server may follow
// the cluster, or start over as a standalone server, by itself.
const outTime = 10 * time.Second

// An exclusion notes since when a daemon has said that its cluster has excluded it; zero if it has not.
type exclusion struct{ since time.Time }

// final reports whether, after the answer err, there is nothing left to wait for.
func (e *exclusion) final(err error, now time.Time) bool {
	switch {
	case !errors.Is(err, api.MemberRemoved) && !errors.Is(err, api.MemberFenced):
		e.since = time.Time{}
	case e.since.IsZero():
		e.since = now
	default:
		return now.Sub(e.since) >= outTime
	}
	return false
}

// WaitReady asks the daemon repeatedly until it is ready. A member is ready when a majority of its cluster answers.
// WaitReady fails with api.Timeout after limit. It fails with api.MemberRemoved or api.MemberFenced if the cluster
// has excluded the server, and only an administrator can change that.
func (c *Client) WaitReady(ctx context.Context, limit time.Duration) error {
	limited, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	tick := time.NewTicker(readyInterval)
	defer tick.Stop()
	last := errors.New("no response")
	var out exclusion
	for {
		err := c.Ready(limited)
		if out.final(err, time.Now()) {
			return err
		}
		if err == nil || errors.Is(err, api.NotAuthorized) && errors.Is(last, api.NotAuthorized) {
			return err // a second refusal is final; the first may come because a new socket does not have its group yet
		}
		if limited.Err() == nil {
			last = err
		}
		select {
		case <-tick.C:
		case <-limited.Done():
		}
		switch {
		case ctx.Err() != nil:
			return ctx.Err()
		case limited.Err() != nil:
			hint := "check the daemon log to see what it is waiting for"
			if errors.Is(last, api.NoQuorum) || errors.Is(last, api.MemberBehind) {
				hint = api.AsError(last).NextStep()
			}
			return api.Errorf(api.Timeout, "Daemon still not running after %ds timeout (%v)", int(limit.Seconds()), last).WithHint("%s", hint)
		}
	}
}

// awaitEnd blocks until a stopping daemon does not answer any more, or a new one answers. The daemon answers the
// request to stop before it has closed everything.
func (c *Client) awaitEnd(ctx context.Context) error {
	for errors.Is(c.Ready(ctx), api.ShuttingDown) {
		select {
		case <-time.After(endInterval):
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	return nil
}

// ShutdownWithin is Shutdown with a time limit. After limit it fails with api.Timeout.
func (c *Client) ShutdownWithin(ctx context.Context, limit time.Duration, force bool) error {
	limited, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	err := c.Shutdown(limited, force)
	if err != nil && limited.Err() != nil && ctx.Err() == nil {
		return api.Errorf(api.Timeout, "Daemon still running after %ds timeout", int(limit.Seconds())).
			WithHint("it may be waiting for operations: incus operation list; --force does not wait for them")
	}
	return err
}
