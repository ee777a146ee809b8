package peer

import (
	"context"
	"time"

	"incusd/api"
	"incusd/internal/state"
)

// pollTimeout limits one request for the state of an operation. The member answers it after a second.
const pollTimeout = 30 * time.Second

// AwaitOperation follows an operation on a member until it has ended, and returns its error. It passes each running
// state to observe, unless that is nil. The operation continues if ctx ends first.
func AwaitOperation(ctx context.Context, to Transports, m *state.Member, op api.Operation, observe func(api.Operation)) error {
	poll := Get[api.Operation]("/1.0/operations/" + op.ID + "/wait?timeout=1")
	for !op.StatusCode.IsFinal() {
		if observe != nil {
			observe(op)
		}
		bounded, cancel := context.WithTimeout(ctx, pollTimeout)
		next, err := poll.Call(bounded, to, m, None{})
		cancel()
		if err != nil {
			return err
		}
		op = next
	}
	if failure, _ := op.Failure(); failure != nil {
		return failure
	}
	return nil
}
