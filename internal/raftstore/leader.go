package raftstore

import (
	"context"
	"errors"
	"reflect"
	"sync"
	"time"

	"github.com/google/uuid"
	"github.com/hashicorp/raft"

	"incusd/api"
	"incusd/internal/base/wait"
	"incusd/internal/state"
)

var (
	errNotLeader = errors.New("this member is not the leader")
	// errStopped is about this server only. The other members may well have a quorum.
	errStopped error = api.Errorf(api.Unavailable, "The replicated store on this server is shutting down").
			WithHint("use another member, or try again after this one has restarted")
)

// leadership is what this member knows about who leads.
type leadership struct {
	mu      sync.Mutex
	leader  string        // the leader's ID, as far as this member knows; "" if it knows none
	lost    time.Time     // when the last leader was lost; at first, when the store was opened
	changed chan struct{} // closed and replaced when leader changes
	term    uint64        // the term that this member leads in, 0 if it does not
	began   time.Time     // when this member began to lead in term
	ended   chan struct{} // closed when this member stops leading in term
	cancel  func()        // ends the context of the loops of term
}

// Leader returns the ID of the member that leads, as far as this one knows; "" if it knows none.
func (s *Store) Leader() string {
	s.leadership.mu.Lock()
	defer s.leadership.mu.Unlock()
	return s.leadership.leader
}

// Leadership returns the result of Leader, and for how long this member has led in its term; 0 if it does not lead.
func (s *Store) Leadership() (leader string, ledFor time.Duration) {
	s.leadership.mu.Lock()
	leader, term, began := s.leadership.leader, s.leadership.term, s.leadership.began
	s.leadership.mu.Unlock()
	if !s.leads(term) {
		return leader, 0
	}
	return leader, time.Since(began)
}

// IsLeader reports whether this member believes that it leads.
func (s *Store) IsLeader() bool { return s.raft.State() == raft.Leader }

func (s *Store) leaderChanged() <-chan struct{} {
	s.leadership.mu.Lock()
	defer s.leadership.mu.Unlock()
	return s.leadership.changed
}

func (s *Store) leaderLost() (lost bool, since time.Time) {
	s.leadership.mu.Lock()
	defer s.leadership.mu.Unlock()
	return s.leadership.leader == "", s.leadership.lost
}

// givenUp reports whether a call that began at start should stop waiting for a leader. An excluded member never
// waits. Others stop if there has been no leader for so long that several elections have failed, and one of two
// things is true: a majority of the voters did not answer the last probe round, or the call itself has waited for
// longer than StaleAfter.
func (s *Store) givenUp(start time.Time) bool {
	if s.excluded() != nil {
		return true
	}
	lost, since := s.leaderLost()
	if !lost || time.Since(since) <= s.timing().GiveUp {
		return false
	}
	return s.isPartitioned() || time.Since(start) > s.cfg.Timing.StaleAfter
}

// leadershipEnd returns a channel that is closed when this member does not lead in term any more.
func (s *Store) leadershipEnd(term uint64) <-chan struct{} {
	s.leadership.mu.Lock()
	defer s.leadership.mu.Unlock()
	if s.leadership.term == term && s.leadership.ended != nil {
		return s.leadership.ended
	}
	return alwaysClosed
}

var alwaysClosed = func() chan struct{} { c := make(chan struct{}); close(c); return c }()

// watchLeader follows Raft's view of who leads. Raft may drop an observation. So an observation is only a reason to
// look, and a slow ticker is another.
func (s *Store) watchLeader() {
	seen := make(chan raft.Observation, 16)
	observer := raft.NewObserver(seen, false, func(o *raft.Observation) bool {
		_, ok := o.Data.(raft.LeaderObservation)
		return ok
	})
	s.raft.RegisterObserver(observer)
	defer s.raft.DeregisterObserver(observer)
	tick := wait.Coalesced(s.cfg.Timing.Election)
	for {
		_, id := s.raft.LeaderWithID()
		term := s.raft.CurrentTerm()
		if announced := s.transport.announcedLeader(); announced != nil {
			id, term = raft.ServerID(announced.leader), announced.term
		}
		s.cancelLoopsBefore(term)
		s.setLeader(string(id))
		select {
		case <-seen:
		case <-tick:
			tick = wait.Coalesced(s.cfg.Timing.Election)
			if id != "" && !s.caughtUp.Load() {
				s.spawn(s.catchUpOnce)
			}
		case <-s.closed:
			return
		}
	}
}

// cancelLoopsBefore ends what this member does as the leader of an earlier term. Raft reports the loss of the leadership only
// when its disk responds. Until then, the loops would send the successor decisions that rest on a frozen view.
func (s *Store) cancelLoopsBefore(term uint64) {
	s.leadership.mu.Lock()
	defer s.leadership.mu.Unlock()
	if s.leadership.term != 0 && s.leadership.term < term {
		s.leadership.cancel()
	}
}

// catchUpOnce asks the leader for the present state, in case no caller does.
func (s *Store) catchUpOnce() {
	if !s.catchingUp.CompareAndSwap(false, true) {
		return
	}
	defer s.catchingUp.Store(false)
	ctx, cancel := context.WithTimeout(s.ctx, s.cfg.Timing.CatchUp)
	defer cancel()
	if _, err := s.Read(ctx); err != nil {
		s.cfg.Logger.Debug("not caught up yet", "err", err)
	}
}

func (s *Store) setLeader(id string) {
	s.leadership.mu.Lock()
	defer s.leadership.mu.Unlock()
	if s.leadership.leader == id {
		return
	}
	if id == "" {
		s.leadership.lost = time.Now()
	}
	s.leadership.leader = id
	close(s.leadership.changed)
	s.leadership.changed = make(chan struct{})
	s.cfg.Logger.Info("leader changed", "leader", id, "term", s.raft.CurrentTerm())
}

// watchOwnLeadership runs what only a leader does, for as long as this member leads.
func (s *Store) watchOwnLeadership(notify <-chan bool) {
	var stop func()
	defer func() {
		if stop != nil {
			stop()
		}
	}()
	for {
		select {
		case leads := <-notify:
			if stop != nil {
				stop()
				stop = nil
			}
			if leads {
				stop = s.startLeading()
			}
		case <-s.closed:
			return
		}
	}
}

func (s *Store) startLeading() (stop func()) {
	term := s.raft.CurrentTerm()
	ended := make(chan struct{})
	ctx, cancel := context.WithCancel(s.ctx)
	s.leadership.mu.Lock()
	s.leadership.term, s.leadership.ended, s.leadership.cancel = term, ended, cancel
	s.leadership.began = time.Now()
	s.leadership.mu.Unlock()
	if s.leads(term) {
		s.setLeader(s.cfg.ID)
	}
	var wg sync.WaitGroup
	s.transport.beginTerm()
	wg.Go(func() { s.tellFenced(ctx) })
	wg.Go(func() { s.watchProgress(ctx, term) })
	wg.Go(func() { s.watchSilence(ended, term) })
	wg.Go(func() {
		if !s.declareUntilDone(ctx, term) {
			return
		}
		if s.cfg.OnLeader != nil {
			s.cfg.OnLeader(ctx)
		}
	})
	return func() {
		s.leadership.mu.Lock()
		s.leadership.term = 0
		close(ended)
		s.leadership.mu.Unlock()
		cancel()
		wg.Wait()
	}
}

// declareUntilDone repeats declare until it succeeds, and reports whether it did before this member stopped leading.
// Without the repetition, a disk that was slow for a moment would leave a leader that can do nothing.
func (s *Store) declareUntilDone(ctx context.Context, term uint64) bool {
	for {
		err := s.declare(ctx, term)
		if err == nil {
			return true
		}
		s.cfg.Logger.Warn("cannot assume leadership", "term", term, "err", err)
		if !wait.Sleep(ctx, retryPause) {
			return false
		}
	}
}

// declare proposes the first command of this term. Once it is applied, so is everything that was acknowledged before.
// Raft's own no-op entry would have the same effect, but the tables would never show it.
func (s *Store) declare(ctx context.Context, term uint64) error {
	cmd, err := state.NewCommand(state.KindLeaderElected, uuid.NewString(), s.cfg.Now().UTC(), nil,
		state.LeaderElected{ID: s.cfg.ID, Term: term})
	if err != nil {
		return err
	}
	reply := s.lead(ctx, cmd)
	switch {
	case reply.Refused != "":
		return errors.New(reply.Refused)
	case reply.Result.Err != nil:
		return reply.Result.Err
	}
	s.caughtUp.Store(true)
	return nil
}

// LastAnswer returns how long ago a member last answered this one, by the monotonic clock. heard is false if it never
// did. Only on the leader do these values mean something.
func (s *Store) LastAnswer(id string) (ago time.Duration, heard bool) {
	last, _ := s.transport.lastAnswer(id)
	if last.IsZero() {
		return 0, false
	}
	return time.Since(last), true
}

// Answered returns a channel that receives a value when a member answers again after a silence.
func (s *Store) Answered() <-chan struct{} { return s.transport.answered }

// CaughtUp reports whether a member answers and has all but the newest entries.
func (s *Store) CaughtUp(id string) bool {
	if id == s.cfg.ID {
		return true
	}
	const slack = 64
	last, match := s.transport.lastAnswer(id)
	return time.Since(last) < s.timing().Election*4 && match > 0 && match+slack >= s.raft.LastIndex()
}

// giveUpAt makes a future fail when closed is closed. Raft never answers the future of an entry that was committed while
// Raft shut down, and a goroutine would wait for it for ever. Its futures have an exported field for this case, which it
// sets only for those that it awaits itself.
func giveUpAt(closed chan struct{}, future raft.Future) {
	if field := reflect.Indirect(reflect.ValueOf(future)).FieldByName("ShutdownCh"); field.CanSet() && field.IsNil() {
		field.Set(reflect.ValueOf(closed))
	}
}

// await waits for one of Raft's futures, until the store is closed or ctx ends.
func (s *Store) await(ctx context.Context, future raft.Future) error {
	giveUpAt(s.closed, future)
	done := make(chan error, 1)
	go func() { done <- future.Error() }()
	select {
	case err := <-done:
		return err
	case <-s.closed:
		return raft.ErrRaftShutdown
	case <-ctx.Done():
		return ctx.Err()
	}
}
