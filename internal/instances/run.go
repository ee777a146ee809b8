package instances

import (
	"context"
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"incusd/api"
	"incusd/internal/raftstore"
	"incusd/internal/state"
)

// retryTime is how long Run waits before it tries again what did not work.
const retryTime = 5 * time.Second

// atOnce is how many instances Run starts or stops at the same time.
const atOnce = 16

// A run is what this daemon knows of a container that is to run. Service.mu guards it.
type run struct {
	// seen says that it has run while this daemon did, and that nobody but itself or a request can have ended it since.
	seen     bool
	followed bool // its end is awaited
	rests    bool // an evacuation has stopped it
	failed   bool // it could not be started with its member
	asked    bool // a request wants it to halt
	// restarts are the last times at which it was started because it had ended by itself.
	restarts []time.Time
}

// runOf returns the record of an instance. The caller holds s.mu.
func (s *Service) runOf(id string) *run {
	if s.known[id] == nil {
		s.known[id] = &run{}
	}
	return s.known[id]
}

func (s *Service) forget(id string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.known, id)
	s.adapted.forget(id)
}

// Run takes the instances of this member over from the daemon that ran before, goes on with whatever was cut off, and
// stops and starts them with the evacuation of this member. It returns when ctx ends; the containers run on.
func (s *Service) Run(ctx context.Context) {
	defer s.working.Wait()
	defer s.cancel()
	s.working.Go(func() { s.keepAdapted(ctx) })
	for {
		view := s.cfg.Store.Local()
		again := view == nil
		var changed <-chan struct{}
		if view != nil {
			changed = view.WatchMembers()
			again = !s.takeUpAll(ctx, view)
			if !s.hasBooted() {
				s.startDue()
			}
		}
		var retry <-chan time.Time
		if again {
			retry = time.After(retryTime)
		}
		select {
		case <-s.wake:
		case <-changed:
		case <-retry:
		case <-ctx.Done():
			return
		}
	}
}

// Look lets Run look at all instances again.
func (s *Service) Look() {
	select {
	case s.wake <- struct{}{}:
	default:
	}
}

// later is Look after a pause, for what has failed just now.
func (s *Service) later() { time.AfterFunc(retryTime, s.Look) }

// takeUpAll goes on with all instances of this member, and reports whether all are as they should be.
func (s *Service) takeUpAll(ctx context.Context, view *raftstore.View) (done bool) {
	var failed atomic.Bool
	var all sync.WaitGroup
	room := make(chan struct{}, atOnce)
	for _, i := range view.InstancesOn(s.cfg.Store.ID()) {
		room <- struct{}{}
		all.Go(func() {
			defer func() { <-room }()
			if err := s.takeUp(ctx, view, i); err != nil && ctx.Err() == nil {
				failed.Store(true)
				s.cfg.Log.Warn("an instance is not as it should be; it is tried again", "instance", i.Name, "project", i.Project, "err", err)
			}
		})
	}
	all.Wait()
	done = !failed.Load()
	if err := s.clearForeign(ctx, view); err != nil && ctx.Err() == nil {
		done = false
		s.cfg.Log.Warn("containers of a former cluster are not removed yet; it is tried again", "err", err)
	}
	return done
}

// clearForeign ends and removes containers that no row has. Their cluster has removed this server, or it has left.
func (s *Service) clearForeign(ctx context.Context, view *raftstore.View) error {
	names, err := s.cfg.Runtime.Names()
	foreign := func(view *raftstore.View) []string {
		return slices.DeleteFunc(slices.Clone(names), func(name string) bool {
			_, ok := view.Instance(name)
			return ok || s.isBusy(name)
		})
	}
	if err != nil || len(foreign(view)) == 0 {
		return err
	}
	if view, err = s.cfg.Store.Read(ctx); err != nil { // this member's own tables may be behind
		return err
	}
	for _, name := range foreign(view) {
		s.cfg.Log.Info("removing a container that this cluster does not have", "id", name)
		err = errors.Join(err, s.kill(ctx, name), s.unplug(ctx, name, ""), s.cfg.Runtime.Remove(ctx, name))
	}
	return err
}

func (s *Service) takeUp(ctx context.Context, view *raftstore.View, i *state.Instance) error {
	if s.isClosed() {
		return nil
	}
	if i.Phase != state.InstanceCreated {
		return s.clearCutOff(ctx, i.ID)
	}
	if s.isBusy(i.ID) {
		return nil // whoever acts on it brings it in order
	}
	if i.Operation().Volume != "" { // a rebuild was cut off
		end, err := s.begin(i.ID, "rebuild")
		if err != nil {
			return nil
		}
		err = s.tidy(ctx, i.ID)
		end()
		if err != nil {
			return err
		}
	}
	if err := s.releaseLeft(i.ID); err != nil {
		return err
	}
	now, err := s.cfg.Runtime.State(nameOf(i))
	if err == nil && now.Status == api.Stopping && !s.hasEnded(i.ID) {
		// It ended while no daemon ran, and is not cleaned up yet.
		ending, cancel := context.WithTimeout(ctx, removeTime)
		defer cancel()
		_, err = s.cfg.Runtime.Wait(ending, nameOf(i))
		now.Status = api.Stopped
	}
	if err != nil {
		return err
	}
	switch runs := now.Status != api.Stopped; {
	case runs && isEvacuated(view, i):
		return s.rest(ctx, view, i)
	case runs && !i.Running: // the daemon ended between the two steps of a start
		s.follow(i.ID)
		return s.propose(ctx, state.KindInstancePower, state.InstancePower{ID: i.ID, Generation: i.Generation, Running: true, Event: "started"}, nil)
	case runs:
		s.follow(i.ID)
	case i.Running && !isEvacuated(view, i) && s.hasEnded(i.ID): // and that is not noted yet
		s.follow(i.ID)
	case i.Running && !isEvacuated(view, i):
		s.startDue()
	default:
		s.tryAgain(i.ID)
	}
	return nil
}

// clearCutOff removes an instance that was being made or deleted when a daemon ended.
func (s *Service) clearCutOff(ctx context.Context, id string) error {
	end, err := s.begin(id, "delete")
	if err != nil {
		return nil // it is being made or deleted just now
	}
	defer end()
	// The caller's tables may be behind: after a start of the daemon, or because the instance was finished meanwhile.
	view, err := s.cfg.Store.Read(ctx)
	if err != nil {
		return err
	}
	i, ok := view.Instance(id)
	switch {
	case !ok:
		return nil
	case i.Phase == state.InstanceCreated:
		s.Look()
		return nil
	}
	return s.abandon(ctx, i)
}

// isCutOff reports whether an instance has something that only the action that made it needs, and no action is under way.
// The daemon that began it has ended.
func (s *Service) isCutOff(i *state.Instance) bool {
	return (i.Phase != state.InstanceCreated || i.Operation().Volume != "") && !s.isBusy(i.ID)
}

// started notes that a container was started just now.
func (s *Service) started(id string) {
	s.mu.Lock()
	s.known[id] = &run{followed: s.runOf(id).followed, restarts: s.runOf(id).restarts}
	s.mu.Unlock()
	s.follow(id)
}

// hasEnded reports whether a container that does not run has ended by itself.
func (s *Service) hasEnded(id string) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.runOf(id).seen
}

// tryAgain forgets that an instance could not be started. Its member is evacuated, or it is not to run.
func (s *Service) tryAgain(id string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.runOf(id).failed = false
}

// follow waits for the end of a container, once, and does what that asks for.
func (s *Service) follow(id string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	r := s.runOf(id)
	r.seen, r.rests, r.failed = true, false, false
	if r.followed || s.ctx.Err() != nil {
		return
	}
	r.followed = true
	s.adapted.forget(id) // its instance may have changed while it started
	s.working.Go(func() { s.awaitEnd(s.ctx, id) })
}

// awaitEnd notes that a container has halted by itself, and starts one again that has rebooted or is to run always.
func (s *Service) awaitEnd(ctx context.Context, id string) {
	end, err := s.cfg.Runtime.Wait(ctx, id)
	s.mu.Lock()
	r := s.runOf(id)
	r.followed = false
	asked := r.asked
	s.mu.Unlock()
	for a := s.underWay(id); a != nil && ctx.Err() == nil; a = s.underWay(id) {
		_ = a.wait(ctx) // it may have ended the container, or have started it a moment ago
	}
	if s.isClosed() || ctx.Err() != nil {
		return // the next daemon notes it
	}
	if err != nil {
		s.cfg.Log.Warn("cannot wait for the end of a container", "instance", id, "err", err)
		s.later()
		return
	}
	if view := s.cfg.Store.Local(); view != nil {
		if i, ok := view.Instance(id); ok && !i.Running {
			return // whoever has ended it is done with it, and somebody may want to start it just now
		}
	}
	again, name := end.Reboot || !asked && s.startsAgain(id), "stop"
	if again {
		name = "restart"
	}
	done, err := s.begin(id, name)
	if err != nil {
		s.later()
		return
	}
	defer done()
	if now, err := s.cfg.Runtime.State(id); err != nil || now.Status != api.Stopped {
		return // it runs again
	}
	s.unplugAll(ctx, id)
	ctx, cancel := context.WithTimeout(ctx, startTime)
	defer cancel()
	view, i, err := s.find(ctx, id)
	switch {
	case errors.Is(err, api.NotFound) || err == nil && (!i.Running || isEvacuated(view, i)):
		return
	case err == nil && again:
		err = s.startAgain(ctx, i, nil)
	case err == nil:
		err = s.stopped(ctx, i, "shutdown", nil)
	}
	if err != nil {
		s.cfg.Log.Warn("an instance has ended, and that could not be taken into account", "id", id, "err", err)
		s.later()
	}
}
