package peer

import (
	"cmp"
	"context"
	"time"

	"incusd/api"
	"incusd/internal/state"
)

// pollTimeout limits one request for the state of an operation. The member answers it after a second.
const pollTimeout = 30 * time.Second

// AwaitOperation follows an operation on a member until it has ended, and returns its error. It passes the texts about the
// progress of a transfer to progress, unless that is nil. The operation continues if ctx ends first.
func AwaitOperation(ctx context.Context, to Transports, m *state.Member, op api.Operation, progress func(string)) error {
	poll := Get[api.Operation]("/1.0/operations/" + op.ID + "/wait?timeout=1")
	for !op.StatusCode.IsFinal() {
		if text, _ := cmp.Or(op.Metadata[api.OperationStopProgress], op.Metadata["fs_progress"]).(string); text != "" && progress != nil {
			progress(text)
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
