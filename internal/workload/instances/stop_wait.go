package instances

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"incusd/api"
	"incusd/internal/base/wait"
	"incusd/internal/state"
)

const (
	progressStop = api.OperationStopProgress
	// applicationStopNotice and systemStopNotice are how long a shutdown may take before the request says what it waits for.
	applicationStopNotice = 2 * time.Second
	systemStopNotice      = 30 * time.Second
)

// attendShutdown runs a request that shuts a container down, and explains a long wait and a timeout. progress may be nil.
func (s *Service) attendShutdown(
	ctx context.Context, i *state.Instance, action string, timeout time.Duration, progress Progress, request func(context.Context) error,
) error {
	force := fmt.Sprintf("to kill it: incus %s --force %s", action, commandTarget(i))
	delay := systemStopNotice
	if i.IsApplication() {
		delay = applicationStopNotice
	}
	waiting, done := context.WithCancel(ctx)
	var notice sync.WaitGroup
	notice.Go(func() {
		for progress != nil && wait.Sleep(waiting, delay) {
			op, cause := s.runners.holder(i.ID), s.cfg.Runtime.DescribeStop(i.ID, true)
			if op != nil && op.halting.Load() && cause != "" {
				progress(progressStop, fmt.Sprintf("Waiting up to %.0f s for %s: %s; %s", timeout.Seconds(), i.Name, cause, force))
				return
			}
		}
	})
	err := request(ctx)
	done()
	notice.Wait()
	if !errors.Is(err, errStillRunning) {
		return err
	}
	cause := s.cfg.Runtime.DescribeStop(i.ID, true)
	if cause == "" {
		return err
	}
	return api.Errorf(api.BadRequest, "%v", err).WithHint("%s, and keeps running; %s", cause, force)
}

// errStillRunning is the timeout of a shutdown. It has the text of the protocol.
var errStillRunning = fmt.Errorf("%w", context.DeadlineExceeded)

func errShutdown(status api.StatusCode, cause error) error {
	return fmt.Errorf("Failed shutting down instance, status is %q: %w", status, cause) //nolint // text of the protocol
}

// shutDownForRequests is shutDown until the first timeout of the requests that share the operation.
func (r *runner) shutDownForRequests(ctx context.Context, timeout time.Duration, by *api.EventRequestor) error {
	waiting, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(r.op.expired, cancel)()
	r.op.expirable.Store(true)
	err := r.set.shutDown(waiting, r.op, r.id, timeout, stopOrder{cause: causeRequest, by: by})
	if errors.Is(err, context.Canceled) && r.op.expired.Err() != nil {
		return errStillRunning
	}
	return err
}

// doShutdown is do for a stop or a restart. A request shares the shutdown of an earlier one. If its timeout expires first, both
// fail, so that the instance does not stay busy with a request whose client may be gone.
func (s *runnerSet) doShutdown(ctx context.Context, id, name string, timeout time.Duration, f func(r *runner) error) error {
	earlier := s.holder(id)
	if earlier == nil || earlier.name != name || timeout == 0 {
		return s.do(ctx, id, name, f)
	}
	bounded, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	_ = earlier.wait(bounded)
	if err := ctx.Err(); err != nil {
		return err
	}
	earlier.expire()
	if earlier.halting.Load() && !earlier.expirable.Load() { // a shutdown of the host, which would kill the container at its timeout
		return errShutdown(api.Running, errStillRunning)
	}
	return earlier.wait(ctx)
}
