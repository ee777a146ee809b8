package instances

import (
	"context"
	"errors"
	"fmt"
	"time"

	"incusd/api"
	"incusd/internal/instances/idmap"
	"incusd/internal/raftstore"
	"incusd/internal/state"
	"incusd/internal/storage"
)

const (
	// startTime bounds a start, and removeTime the removal of what is left of an instance.
	startTime  = 2 * time.Minute
	removeTime = time.Minute
	// forceTries is how often a forced stop tries to get its turn, with pollTime between.
	forceTries = 50
	pollTime   = 20 * time.Millisecond
	// haltTime is how long a container has to halt if the request does not say.
	haltTime = 600 * time.Second
)

// nameOf is an instance's name on this machine. It does not change when the instance is renamed.
func nameOf(i *state.Instance) string { return i.ID }

// Start starts an instance. It returns when its init runs.
func (s *Service) Start(ctx context.Context, id string, by *api.EventRequestor) error {
	err := s.share(ctx, id, "start", func(*action) error { return s.start(ctx, id, by, "started") })
	if errors.Is(err, api.Conflict) {
		return fmt.Errorf("Failed to create instance start operation: %w", err) //nolint // text of the protocol
	}
	return err
}

func (s *Service) start(ctx context.Context, id string, by *api.EventRequestor, event string) error {
	ctx, cancel := context.WithTimeout(ctx, startTime)
	defer cancel()
	view, i, err := s.find(ctx, id)
	if err != nil {
		return err
	}
	now, err := s.cfg.Runtime.State(nameOf(i))
	switch {
	case err != nil:
		return err
	case now.Status != api.Stopped:
		return api.Errorf(api.BadRequest, "The instance is already running")
	case isEvacuated(view, i):
		return MayRun(view, i)
	case s.isClosed():
		return api.Errorf(api.ShuttingDown, "Incus is shutting down")
	}
	spec, err := s.spec(ctx, view, i)
	if err != nil {
		return err
	}
	reset := missingIdentity(i)
	if ready := i.Config[state.ReadyKey]; ready == "true" || ready != "" && !s.hasBooted() { // of its last run
		reset[state.ReadyKey] = ""
	}
	if len(reset) > 0 { // before the start, since the container may report or ask at once
		if err := s.propose(ctx, state.KindInstancePower, state.InstancePower{ID: i.ID, Generation: i.Generation, Running: i.Running, Config: reset}, nil); err != nil {
			return err
		}
		i = i.Clone()
		setVolatile(i, reset)
	}
	if err := s.applyTemplates(ctx, view, i); err != nil {
		return err
	}
	volatile, err := s.launch(ctx, view, i, spec)
	if err != nil {
		return err
	}
	if err := s.reach(PointStarted); err != nil {
		return err
	}
	s.started(i.ID)
	volatile["volatile.idmap.current"] = idmap.Encode(spec.IDs)
	volatile["volatile.last_state.power"], volatile["volatile.apply_template"] = "RUNNING", ""
	return s.propose(ctx, state.KindInstancePower, state.InstancePower{ID: i.ID, Generation: i.Generation, Running: true, Event: event, Config: volatile}, by)
}

// MayRun refuses what would let an instance run on a member that is evacuated.
func MayRun(view *raftstore.View, i *state.Instance) error {
	if isEvacuated(view, i) {
		return api.Errorf(api.NotAuthorized, "Cluster member is evacuated").WithHint("what ran there starts again after: incus cluster restore MEMBER")
	}
	return nil
}

// isEvacuated reports whether no instance may run on the member that has i.
func isEvacuated(view *raftstore.View, i *state.Instance) bool {
	m, ok := view.Member(i.MemberID)
	return ok && m.Maintenance != ""
}

// Stop stops an instance: it asks init to halt and waits or, with force, kills it. A forced stop also ends another action
// that waits for the instance to halt.
func (s *Service) Stop(ctx context.Context, id string, timeout time.Duration, force bool, by *api.EventRequestor) error {
	force = force || timeout == 0
	for try := 1; ; try++ {
		if a := s.halting(id); force && a != nil {
			err := s.kill(ctx, id)
			if ended := a.wait(ctx); err != nil || a.name == "stop" {
				return errors.Join(err, ended)
			}
		}
		err := s.share(ctx, id, "stop", func(a *action) error { return s.stopNow(ctx, a, id, timeout, force, by) })
		if !force || try == forceTries || !errors.Is(err, api.Conflict) {
			return err
		}
		pause(ctx, pollTime) // a restart has begun at this moment, and will soon wait for the instance to halt
	}
}

func (s *Service) stopNow(ctx context.Context, a *action, id string, timeout time.Duration, force bool, by *api.EventRequestor) error {
	_, i, err := s.find(ctx, id)
	if err != nil {
		return err
	}
	if err := s.cfg.Runtime.RunAgain(nameOf(i), false); err != nil { // a restart that was cut off may have wanted that
		return err
	}
	event, err := s.stop(ctx, a, i, timeout, force)
	if err != nil {
		return err
	}
	return s.stopped(ctx, i, event, by)
}

// halting returns the action that waits for an instance to halt, and tells it that the instance is killed now; nil if there
// is none.
func (s *Service) halting(id string) *action {
	s.mu.Lock()
	defer s.mu.Unlock()
	a := s.busy[id]
	if a == nil || !a.halting {
		return nil
	}
	a.killed = true
	return a
}

// stop stops a container as part of an action, and returns what to call that.
func (s *Service) stop(ctx context.Context, a *action, i *state.Instance, timeout time.Duration, force bool) (event string, err error) {
	now, err := s.cfg.Runtime.State(nameOf(i))
	switch {
	case err != nil:
		return "", err
	case now.Status == api.Stopped && i.Running && a.name == "stop": // it would be started again with its member
		return "shutdown", nil
	case now.Status == api.Stopped:
		return "", api.Errorf(api.BadRequest, "The instance is already stopped")
	case now.Status == api.Frozen && a.name == "restart" && !force:
		return "", api.Errorf(api.BadRequest, "Instance is not running").WithHint("resume it first: incus resume %s", i.Name)
	}
	if force {
		event, err = "stopped", s.kill(ctx, nameOf(i))
	} else {
		event, err = s.askToHalt(ctx, a, nameOf(i), timeout)
	}
	if err != nil {
		return "", fmt.Errorf("Failed shutting down instance, status is %q: %w", now.Status, err) //nolint // text of the protocol
	}
	s.unplugAll(ctx, i.ID)
	return event, nil
}

// kill ends a container at once. One that the kernel does not let end, such as for a disk that does not answer, is not
// waited for without a limit.
func (s *Service) kill(ctx context.Context, name string) error {
	ctx, cancel := context.WithTimeout(ctx, removeTime)
	defer cancel()
	return s.cfg.Runtime.Kill(ctx, name)
}

func (s *Service) askToHalt(ctx context.Context, a *action, id string, timeout time.Duration) (event string, err error) {
	s.mu.Lock()
	a.halting = true
	s.runOf(id).asked = a.name == "stop"
	s.mu.Unlock()
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	err = s.cfg.Runtime.Stop(ctx, id)
	s.mu.Lock()
	defer s.mu.Unlock()
	a.halting = false
	if a.killed {
		return "stopped", err
	}
	return "shutdown", err
}

// stopped notes that an instance does not run any more. An ephemeral one goes.
func (s *Service) stopped(ctx context.Context, i *state.Instance, event string, by *api.EventRequestor) error {
	if err := s.noteStopped(ctx, i, event, by); err != nil || !i.Ephemeral {
		return err
	}
	return s.delete(ctx, i, by)
}

func (s *Service) noteStopped(ctx context.Context, i *state.Instance, event string, by *api.EventRequestor) error {
	volatile := withoutHostNames(i)
	volatile["volatile.last_state.power"], volatile[state.ReadyKey] = "STOPPED", "false"
	return s.propose(ctx, state.KindInstancePower, state.InstancePower{ID: i.ID, Generation: i.Generation, Event: event, Config: volatile}, by)
}

// Restart stops an instance and starts it again.
func (s *Service) Restart(ctx context.Context, id string, timeout time.Duration, force bool, by *api.EventRequestor) error {
	return s.share(ctx, id, "restart", func(a *action) error {
		_, i, err := s.find(ctx, id)
		if err != nil {
			return err
		}
		if err := s.cfg.Runtime.RunAgain(nameOf(i), true); err != nil {
			return err
		}
		if _, err = s.stop(ctx, a, i, timeout, force || timeout == 0); err != nil {
			if ctx.Err() == nil { // else this daemon ends, and the container may still halt
				err = errors.Join(err, s.cfg.Runtime.RunAgain(nameOf(i), false))
			}
			return err
		}
		if a.killed { // whoever did that wants it to stay so, and says that next
			s.later()
			return api.Errorf(api.Conflict, "Instance %q was stopped while it was restarted", i.Name).WithHint("start it when you want it to run: incus start %s", i.Name)
		}
		return s.startAgain(ctx, i, by)
	})
}

// startAgain starts an instance that has stopped for that. If it cannot start, it is stopped; an ephemeral one stays, too.
func (s *Service) startAgain(ctx context.Context, i *state.Instance, by *api.EventRequestor) error {
	err := s.start(ctx, i.ID, by, "restarted")
	if err == nil {
		return nil
	}
	if now, unknown := s.cfg.Runtime.State(nameOf(i)); unknown != nil || now.Status != api.Stopped || s.isClosed() {
		return err
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), removeTime)
	defer cancel()
	return errors.Join(err, s.noteStopped(ctx, i, "shutdown", by))
}

// Freeze stops the processes of an instance until Unfreeze is called.
func (s *Service) Freeze(ctx context.Context, id string, by *api.EventRequestor) error {
	return s.thaw(ctx, id, "freeze", "paused", s.cfg.Runtime.Freeze, by)
}

// Unfreeze lets the processes of an instance go on.
func (s *Service) Unfreeze(ctx context.Context, id string, by *api.EventRequestor) error {
	return s.thaw(ctx, id, "unfreeze", "resumed", s.cfg.Runtime.Unfreeze, by)
}

func (s *Service) thaw(ctx context.Context, id, action, event string, do func(context.Context, string) error, by *api.EventRequestor) error {
	end, err := s.begin(id, action)
	if err != nil {
		return err
	}
	defer end()
	_, i, err := s.find(ctx, id)
	if err != nil {
		return err
	}
	now, err := s.cfg.Runtime.State(nameOf(i))
	freezes := action == "freeze"
	switch {
	case err != nil:
		return err
	case now.Status == api.Stopped && freezes:
		return api.Errorf(api.BadRequest, "The instance isn't running")
	case now.Status == api.Stopped:
		return api.Errorf(api.BadRequest, "The container isn't running")
	case now.Status == api.Frozen && freezes:
		return api.Errorf(api.BadRequest, "The container is already frozen")
	case now.Status != api.Frozen && !freezes:
		return api.Errorf(api.BadRequest, "The container is already running")
	}
	if err := do(ctx, nameOf(i)); err != nil {
		return err
	}
	return s.propose(ctx, state.KindInstancePower, state.InstancePower{ID: i.ID, Generation: i.Generation, Running: true, Event: event}, by)
}

// SetState does what a request asks for.
func (s *Service) SetState(ctx context.Context, id string, put api.InstanceStatePut, by *api.EventRequestor) error {
	timeout := haltTime
	if put.Timeout != nil && *put.Timeout >= 0 {
		timeout = time.Duration(*put.Timeout) * time.Second
	}
	switch put.Action {
	case "start":
		return s.Start(ctx, id, by)
	case "stop":
		return s.Stop(ctx, id, timeout, put.Force, by)
	case "restart":
		return s.Restart(ctx, id, timeout, put.Force, by)
	case "freeze":
		return s.Freeze(ctx, id, by)
	case "unfreeze":
		return s.Unfreeze(ctx, id, by)
	}
	return api.Errorf(api.BadRequest, "Unknown action: '%s'", put.Action).WithHint("actions are start, stop, restart, freeze and unfreeze")
}

// Delete removes an instance that is stopped.
func (s *Service) Delete(ctx context.Context, id string, by *api.EventRequestor) error {
	end, err := s.begin(id, "delete")
	if err != nil {
		return err
	}
	defer end()
	_, i, err := s.find(ctx, id)
	if err != nil {
		return err
	}
	now, err := s.cfg.Runtime.State(nameOf(i))
	if err != nil {
		return err
	}
	if now.Status == api.Stopped && i.Running { // an evacuation has stopped it
		if err := s.propose(ctx, state.KindInstancePower, state.InstancePower{ID: i.ID, Generation: i.Generation}, by); err != nil {
			return err
		}
	}
	return s.delete(ctx, i, by)
}

func (s *Service) delete(ctx context.Context, i *state.Instance, by *api.EventRequestor) error {
	if err := s.propose(ctx, state.KindInstanceDelete, state.InstanceDelete{ID: i.ID, Generation: i.Generation}, by); err != nil {
		return err
	}
	err := s.reach(PointFreed)
	if err == nil {
		err = s.clear(ctx, i)
	}
	if err != nil {
		s.Look() // it is deleted, whatever is still in the way
	}
	return err
}

// clear removes what this machine has of an instance, and then its row.
func (s *Service) clear(ctx context.Context, i *state.Instance) error {
	err := errors.Join(s.kill(ctx, nameOf(i)), s.cfg.Runtime.Remove(ctx, nameOf(i)))
	if err == nil {
		s.forget(i.ID)
		err = s.unplug(ctx, i.ID, "")
	}
	if err == nil {
		err = s.deleteRoot(ctx, i)
	}
	if err == nil {
		err = s.reach(PointRemoved)
	}
	if err == nil {
		err = s.propose(ctx, state.KindInstanceSettle, state.InstanceSettle{ID: i.ID, Generation: i.Generation, Gone: true}, nil)
	}
	return err
}

func (s *Service) deleteRoot(ctx context.Context, i *state.Instance) error {
	view, err := s.cfg.Store.Read(ctx)
	if err != nil {
		return err
	}
	_, pool, root, err := s.root(view, i)
	if err != nil {
		return err
	}
	if i.Operation().Volume != "" {
		if err := s.cfg.Roots.DeleteRoot(ctx, pool, storage.Root{ID: i.Operation().Volume}); err != nil {
			return err
		}
	}
	return s.cfg.Roots.DeleteRoot(ctx, pool, root)
}
