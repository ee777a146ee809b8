package instances

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"strconv"
	"sync"
	"time"

	"incusd/api"
	"incusd/internal/raftstore"
	"incusd/internal/state"
)

const (
	// bootTries is how often an instance is started with its machine before that is given up.
	bootTries = 3
	// restartsPerMinute is how often boot.autorestart starts an instance again.
	restartsPerMinute = 10
)

// startDue starts the instances that are to run and that neither ended by themselves nor by a request: their machine went
// down, or their member was evacuated.
func (s *Service) startDue() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.due = true
	if s.booting || s.ctx.Err() != nil {
		return
	}
	s.booting = true
	s.working.Go(func() {
		for s.isMoreDue() {
			if err := s.boot(s.ctx); err != nil && s.ctx.Err() == nil {
				s.cfg.Log.Debug("instances are not started yet", "err", err)
				pause(s.ctx, retryTime)
				s.startDue()
			}
		}
	})
}

func (s *Service) hasBooted() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.booted
}

// isMoreDue reports whether startDue was called since it was asked last. If not, its goroutine ends.
func (s *Service) isMoreDue() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	due := s.due && !s.closed && s.ctx.Err() == nil
	s.due, s.booting = false, due
	return due
}

// boot starts what is due: first what has neither priority nor delay, several at once, and then the others in turn. It
// fails if the cluster does not answer.
func (s *Service) boot(ctx context.Context) error {
	view, err := s.cfg.Store.Read(ctx) // this member's own tables may be behind
	if err != nil {
		return err
	}
	var inTurn []turn
	var unplugged error
	var all sync.WaitGroup
	room := make(chan struct{}, atOnce)
	for _, i := range view.InstancesOn(s.cfg.Store.ID()) {
		if !s.isDue(view, i) {
			if !s.hasBooted() {
				unplugged = errors.Join(unplugged, s.unplugEnded(ctx, i.ID))
			}
			continue
		}
		if t := turnOf(view, i); t.priority != 0 || t.delay != 0 {
			inTurn = append(inTurn, t)
			continue
		}
		room <- struct{}{}
		all.Go(func() {
			defer func() { <-room }()
			s.bootOne(ctx, i.ID)
		})
	}
	all.Wait()
	slices.SortFunc(inTurn, turn.compare)
	for _, t := range inTurn {
		s.bootOne(ctx, t.id)
		pause(ctx, t.delay)
	}
	if unplugged != nil {
		return unplugged
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.booted = true
	return nil
}

// A turn is when an instance is started with its machine.
type turn struct {
	id, name string
	priority int
	delay    time.Duration // before the next one is started
}

func turnOf(view *raftstore.View, i *state.Instance) turn {
	config, _ := view.Expand(i)
	priority, _ := strconv.Atoi(config["boot.autostart.priority"])
	return turn{i.ID, i.Name, priority, seconds(config["boot.autostart.delay"], 0)}
}

func (t turn) compare(other turn) int {
	return cmp.Or(cmp.Compare(other.priority, t.priority), cmp.Compare(t.name, other.name))
}

// seconds reads a number of seconds; without one it is other.
func seconds(text string, other time.Duration) time.Duration {
	n, err := strconv.Atoi(text)
	if err != nil || n < 0 {
		return other
	}
	return time.Duration(n) * time.Second
}

// isDue reports whether an instance is to be started now.
func (s *Service) isDue(view *raftstore.View, i *state.Instance) bool {
	if now, err := s.cfg.Runtime.State(nameOf(i)); err != nil || now.Status != api.Stopped {
		return false
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	r := s.runOf(i.ID)
	if i.Phase != state.InstanceCreated || isEvacuated(view, i) || s.closed || r.seen || r.failed {
		return false
	}
	always, _ := autostart(view, i)
	return i.Running || always && !s.booted // of those that are to run, staysStopped leaves some out
}

// autostart reads boot.autostart. Without always and never, an instance runs if it ran before.
func autostart(view *raftstore.View, i *state.Instance) (always, never bool) {
	config, _ := view.Expand(i)
	value, isSet := api.ParseBool(config["boot.autostart"])
	return value, isSet && !value
}

// bootOne starts one instance that is due. If that cannot be, there is a warning, and nobody tries it again before the
// next start of the daemon or the end of an evacuation.
func (s *Service) bootOne(ctx context.Context, id string) {
	for try := 1; ctx.Err() == nil; {
		view, i, err := s.find(ctx, id)
		switch {
		case errors.Is(err, api.NotFound):
			return
		case err != nil: // the cluster does not answer
			pause(ctx, retryTime)
			continue
		case !s.isDue(view, i):
			return
		case s.staysStopped(view, i):
			s.unplugAll(ctx, id)
			err = s.noteStopped(ctx, i, "", nil)
		default:
			err = s.Start(ctx, id, nil)
		}
		if err == nil || ctx.Err() != nil {
			return
		}
		s.cfg.Log.Warn("an instance could not be started with its member", "instance", i.Name, "project", i.Project, "try", try, "err", err)
		if try == bootTries {
			s.giveUp(ctx, i, err)
			return
		}
		if !errors.Is(err, api.NoQuorum) {
			try++
		}
		pause(ctx, retryTime)
	}
}

// staysStopped reports whether an instance that ran is not to be started with its machine.
func (s *Service) staysStopped(view *raftstore.View, i *state.Instance) bool {
	_, never := autostart(view, i)
	s.mu.Lock()
	defer s.mu.Unlock()
	return never && !s.runOf(i.ID).rests
}

func (s *Service) giveUp(ctx context.Context, i *state.Instance, why error) {
	s.mu.Lock()
	s.runOf(i.ID).failed = true
	s.mu.Unlock()
	if err := s.propose(ctx, state.KindInstancePower, state.InstancePower{ID: i.ID, Generation: i.Generation, Running: i.Running, Failure: why.Error()}, nil); err != nil {
		s.cfg.Log.Warn("there is no warning about an instance that could not be started", "instance", i.Name, "project", i.Project, "err", err)
	}
}

// startsAgain reports whether an instance that has ended by itself is to be started again.
func (s *Service) startsAgain(id string) bool {
	view := s.cfg.Store.Local()
	i, ok := view.Instance(id)
	if !ok {
		return false
	}
	config, _ := view.Expand(i)
	if wanted, _ := api.ParseBool(config["boot.autorestart"]); !wanted {
		return false
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	r := s.runOf(id)
	r.restarts = slices.DeleteFunc(r.restarts, func(at time.Time) bool { return time.Since(at) > time.Minute })
	if len(r.restarts) == restartsPerMinute {
		s.cfg.Log.Warn("an instance ends again and again; it stays stopped", "instance", i.Name, "project", i.Project)
		return false
	}
	r.restarts = append(r.restarts, time.Now())
	return true
}

// pause waits for some time, or until ctx ends.
func pause(ctx context.Context, d time.Duration) {
	select {
	case <-time.After(d):
	case <-ctx.Done():
	}
}
