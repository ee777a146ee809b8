package operations

import (
	"context"
	"errors"

	"incusd/api"
)

// Canceled returns context.Canceled with a message for users, which may say what the canceled work has left.
func Canceled(message *api.Error) error { return canceledError{message} }

type canceledError struct{ error }

func (e canceledError) Unwrap() []error { return []error{e.error, context.Canceled} }

// explainCancellation gives the error of work that has ended with ctx a reason and a message that say why ctx has ended.
func (o *Op) explainCancellation(ctx context.Context, err error) error {
	if !errors.Is(err, context.Canceled) || ctx.Err() == nil {
		return err
	}
	hasMessage, isRequested := errors.As(err, new(*api.Error)), o.API().StatusCode == api.Cancelling
	switch cause := context.Cause(ctx); {
	case cause != ctx.Err(): // Interrupt has ended it
		return cause
	case !isRequested && (!hasMessage || errors.Is(err, api.OperationCanceled)):
		return Canceled(api.Errorf(api.OutcomeUnknown, "The operation was interrupted, because Incus is shutting down"))
	case !hasMessage:
		return Canceled(api.Errorf(api.OperationCanceled, "The operation was canceled"))
	}
	return err
}
