package instances

import (
	"context"
	"errors"

	"incusd/api"
	"incusd/internal/base/lock"
)

// An export, or a copy that another server receives, lasts for as long as its receiver likes. So that no client can keep a
// container alive that way, a forced request interrupts them.

// Preemptible returns the context for an export of an instance, which a forced stop, restart or deletion cancels. It blocks while
// such a request is in progress. end must be called when the export has released the instance; it returns the export's result,
// with the reason for an interruption.
func (s *Service) Preemptible(ctx context.Context, id string) (_ context.Context, end func(error) error, err error) {
	preempted := api.Errorf(api.Conflict, "The transfer was interrupted by a forced stop or deletion of the instance").
		WithHint("repeat it if the instance still exists")
	ctx, cancel := context.WithCancelCause(ctx)
	unlock, err := s.exports.Wait(ctx, id, lock.Request{Mode: lock.Write, Interrupt: func() { cancel(preempted) }})
	if err != nil {
		cancel(nil)
		return nil, nil, err
	}
	return ctx, func(result error) error {
		defer cancel(nil)
		unlock()
		if result != nil && context.Cause(ctx) == error(preempted) {
			return preempted
		}
		return result
	}, nil
}

// preempting runs a forced request. If the instance is busy, it interrupts the exports, and repeats the request before another
// export can begin.
func (s *Service) preempting(ctx context.Context, id string, request func() error) error {
	busy := request()
	if !errors.Is(busy, api.InstanceBusy) || !s.exports.InUse(id) {
		return busy
	}
	waiting, cancel := context.WithTimeoutCause(ctx, cleanupTimeout, busy)
	defer cancel()
	unlock, err := s.exports.Wait(waiting, id, lock.Request{Mode: lock.Quiesce, Preempt: true})
	if err != nil {
		return err
	}
	defer unlock()
	return request()
}
