package instances

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"incusd/api"
	"incusd/internal/state"
)

// defaultStopTimeout is how long a container has to shut down if the request does not say.
const defaultStopTimeout = 600 * time.Second

// CheckAction refuses a state change that no instance supports.
func CheckAction(put api.InstanceStatePut) error {
	if !slices.Contains([]string{opStart, opStop, opRestart, opFreeze, opUnfreeze}, put.Action) {
		return api.Errorf(api.BadRequest, "Unknown action: '%s'", put.Action).WithHint("actions are start, stop, restart, freeze and unfreeze")
	}
	if put.Stateful {
		return api.Errorf(api.NotImplemented, "The state of a running container cannot be saved")
	}
	if put.ForMove && (put.Action != opStop || put.Force) || put.KillAfter != nil && !put.ForMove {
		return api.Errorf(api.BadRequest, "for_move requires a stop without force, and kill_after requires for_move")
	}
	return api.CheckKillAfter(put.KillAfter)
}

// ActionApplies reports whether a request for all instances of a project concerns one in this state.
func ActionApplies(action string, i *state.Instance, now api.InstanceState) bool {
	status := now.StatusCode
	switch {
	case action == opStart:
		return status == api.Stopped
	case action == opUnfreeze:
		return status == api.Frozen
	case action == opStop && status == api.Stopped:
		return i.IsWanted()
	}
	return status == api.Running || status == api.Ready
}

// PrepareSetState prepares to start, stop, restart, freeze or unfreeze an instance.
func (s *Service) PrepareSetState(view *state.View, i *state.Instance, put api.InstanceStatePut, by *api.EventRequestor) (Task, error) {
	err := CheckAction(put)
	if err == nil && put.Action != opStop {
		err = checkNotEvacuated(view, i)
	}
	if err != nil {
		return nil, err
	}
	if put.ForMove {
		order := stopOrder{cause: causeMove, killAfter: put.KillAfter, by: by}
		return func(ctx context.Context, _ Progress) error {
			return s.runners.do(ctx, i.ID, opMove, func(r *runner) error { return r.handleStopForMove(ctx, order) })
		}, nil
	}
	timeout := defaultStopTimeout
	if put.Force {
		timeout = 0
	} else if put.Timeout != nil && *put.Timeout >= 0 {
		timeout = time.Duration(*put.Timeout) * time.Second
	}
	run := func(ctx context.Context) error {
		switch put.Action {
		case opStart:
			return s.start(ctx, i.ID, put.Force, by)
		case opStop:
			return s.stop(ctx, i.ID, timeout, by)
		case opRestart:
			return s.runners.doShutdown(ctx, i.ID, opRestart, timeout, func(r *runner) error { return r.handleRestart(ctx, timeout, by) })
		}
		return s.runners.do(ctx, i.ID, put.Action, func(r *runner) error {
			r.op.unleased = put.Force && isLocal(by)
			return r.setFrozen(ctx, put.Action == opFreeze, by)
		})
	}
	return func(ctx context.Context, progress Progress) error {
		if timeout != 0 && (put.Action == opStop || put.Action == opRestart) {
			return s.attendShutdown(ctx, i, put.Action, timeout, progress, run)
		}
		if timeout == 0 && (put.Action == opStop || put.Action == opRestart) && s.checkStopped(i.ID, errRunning(i)) != nil {
			return s.preempting(ctx, i.ID, func() error { return run(ctx) })
		}
		return run(ctx)
	}, nil
}

func (s *Service) start(ctx context.Context, id string, force bool, by *api.EventRequestor) error {
	err := s.runners.do(ctx, id, opStart, func(r *runner) error {
		r.op.unleased = force && isLocal(by)
		return r.handleStart(ctx, by)
	})
	if errors.Is(err, api.Conflict) {
		return fmt.Errorf("Failed to create instance start operation: %w", err) //nolint // text of the protocol
	}
	return err
}

// stop stops an instance. A timeout of 0 forces it: that supersedes any operation which waits for the container to shut
// down, and waits for short requests instead of failing.
func (s *Service) stop(ctx context.Context, id string, timeout time.Duration, by *api.EventRequestor) error {
	stop := func(r *runner) error { return r.handleStop(ctx, timeout, by) }
	if timeout != 0 {
		return s.runners.doShutdown(ctx, id, opStop, timeout, stop)
	}
	shared := false
	waitFor := func(holder *operation) bool {
		holder.force(stopOrder{cause: causeForced, by: by})
		shared = holder.name == opStop
		ending := []string{opStart, opRestart, opFreeze, opUnfreeze, opUpdate, opMove, opImageUpdate, opPersist, opRename}
		return holder.isBackground() || slices.Contains(ending, holder.name)
	}
	err := s.runners.doAfter(ctx, id, opStop, waitFor, stop)
	if shared && errors.Is(err, context.DeadlineExceeded) { // the other stop had just timed out, and has killed nothing
		err = s.runners.doAfter(ctx, id, opStop, waitFor, stop)
	}
	return err
}

// setFrozen freezes or resumes the processes of an instance.
func (r *runner) setFrozen(ctx context.Context, frozen bool, by *api.EventRequestor) error {
	_, i, err := r.load(ctx, by)
	if err != nil {
		return err
	}
	status, err := r.status(r.id)
	switch {
	case err != nil:
		return err
	case status == api.Stopped && frozen:
		return api.Errorf(api.BadRequest, "The instance isn't running").WithHint("only a running instance can be paused")
	case status == api.Stopped:
		return api.Errorf(api.BadRequest, "The container isn't running").WithHint("use incus start; resume is for a paused instance")
	case status == api.Frozen && frozen:
		return api.Errorf(api.BadRequest, "The container is already frozen").WithHint("nothing to do")
	case status != api.Frozen && !frozen:
		return api.Errorf(api.BadRequest, "The container is already running").WithHint("nothing to do")
	}
	change, event := r.cfg.Runtime.Unfreeze, "resumed"
	if frozen {
		change, event = r.cfg.Runtime.Freeze, "paused"
	} else if err := r.admit(ctx, i); err != nil {
		return err
	}
	if err := change(ctx, r.id); err != nil {
		return err
	}
	return r.recordPower(ctx, i, powerChange{running: true, event: event, by: by})
}

// checkStopped returns refusal if an instance's container is active.
func (h *host) checkStopped(id string, refusal error) error {
	status, err := h.status(id)
	if err == nil && isActive(status) {
		return refusal
	}
	return err
}

func errRunning(i *state.Instance) error {
	return api.Errorf(api.BadRequest, "Instance is running").WithHint("stop it first: incus stop %s", commandTarget(i))
}
