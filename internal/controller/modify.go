package controller

import (
	"context"
	"errors"

	"incusd/api"
	"incusd/internal/raftstore"
)

// MaxAttempts limits how often a change is recomputed after a concurrent modification. Among concurrent requests for one
// object, one succeeds in each round.
const MaxAttempts = 50

// A staleBasis is the rejection of a command whose object was modified concurrently. The client's own precondition fails
// with the same reason, but a retry cannot fix that.
type staleBasis struct{ error }

func (s staleBasis) Unwrap() error { return s.error }

// MarkStale takes the result of a command, and marks a failed precondition so that Repeat tries again.
func MarkStale(err error) error {
	if errors.Is(err, api.PreconditionFail) {
		return staleBasis{err}
	}
	return err
}

// Repeat calls change, and calls it again if the object was modified between the read and the command; see MarkStale.
// Callers that must not overwrite such a modification check for it themselves.
func Repeat(change func() error) error {
	for try := 1; ; try++ {
		if err := change(); try == MaxAttempts || !errors.As(err, new(staleBasis)) {
			return err
		}
	}
}

// Modify is Repeat with a linearizable view for each attempt.
func (e Env) Modify(ctx context.Context, change func(*raftstore.View) error) error {
	return Repeat(func() error {
		view, err := e.Store.Read(ctx)
		if err != nil {
			return err
		}
		return change(view)
	})
}
