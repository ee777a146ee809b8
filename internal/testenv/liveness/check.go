// Package liveness has the check with which every seeded cluster test ends: after the last fault, the cluster recovers by itself.
package liveness

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"incusd/internal/base/wait"
)

// Timeout is the time after the end of the last fault within which every member must accept a write.
const Timeout = 30 * time.Second

// key is the server configuration key that Check writes.
const key = "user.liveness"

// A Writer sets a server configuration key through one member.
type Writer func(ctx context.Context, key, value string) error

// Check fails unless each member, by name, accepts a write within Timeout from healed. It repeats a write that fails, and does
// nothing else to the cluster.
func Check(ctx context.Context, healed time.Time, members map[string]Writer) error {
	if len(members) == 0 {
		return errors.New("liveness: there is no member")
	}
	ctx, cancel := context.WithDeadline(ctx, healed.Add(Timeout))
	defer cancel()
	failures := make(chan error, len(members))
	var wg sync.WaitGroup
	for name, write := range members {
		wg.Go(func() {
			if err := writeUntilAccepted(ctx, name, write); err != nil {
				failures <- fmt.Errorf("liveness: %s has accepted no write within %s after the last fault: %w", name, Timeout, err)
			}
		})
	}
	wg.Wait()
	close(failures)
	var all error
	for err := range failures {
		all = errors.Join(all, err)
	}
	return all
}

// writeUntilAccepted returns the last answer of a member that has accepted no write when ctx ends.
func writeUntilAccepted(ctx context.Context, name string, write Writer) error {
	var refusal error
	for {
		err := write(ctx, key, fmt.Sprint(name, " ", time.Now().UnixNano())) // an unchanged value might not be committed
		if err == nil {
			return ctx.Err() // a Writer may ignore ctx, and succeed too late
		}
		if refusal == nil || ctx.Err() == nil {
			refusal = err
		}
		if !wait.Sleep(ctx, 100*time.Millisecond) {
			return refusal
		}
	}
}
