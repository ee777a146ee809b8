package raftstore

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"incusd/api"
	"incusd/internal/base/wait"
)

// A leader keeps its lease as long as heartbeats are answered, even if it commits nothing: its link may drop large packets, or a
// goroutine may be stuck. The watchdog ends such a term without knowing the cause. The leader stops sending, so that its lease
// expires and the others elect a successor, even while Raft's main goroutine is blocked.
//
// That cannot help a sole voter, or a member that is elected again and is still stuck. Such a store fails with ErrReopen, and
// its owner opens it again, with a new Raft instance.

// ErrReopen is in the failure of a store that works again after it has been closed and opened.
var ErrReopen = errors.New("the local database must be reopened")

// errAbdicated is the error of the messages that a member withholds because it has given up leadership.
var errAbdicated = errors.New("this member has given up leadership, because it could not commit")

// relapseFactor is the number of commit timeouts within which a second abdication has the store reopened.
const relapseFactor = 6

// A watchdog has what the store knows about its progress as the leader.
type watchdog struct {
	// waiting is set from an attempt to append an entry until an entry has been applied.
	waiting atomic.Bool
	// abdicated is the last term that this member has given up; 0 if there is none.
	abdicated atomic.Uint64
	// abstainUntil is the end of the time in which this member leaves elections to the others; nil if there was none.
	abstainUntil atomic.Pointer[time.Time]
}

// mayCampaign fails shortly after this member has given up leadership. It may have the longest log, and would win again.
func (w *watchdog) mayCampaign() error {
	if until := w.abstainUntil.Load(); until != nil && time.Now().Before(*until) {
		return errAbdicated
	}
	return nil
}

// commitTimeout is how long a leader may have work and make no progress; 10 s by default. It exceeds the longest write for which
// a follower stays in contact, so that a cluster of slow disks keeps its leader.
func (t Timing) commitTimeout() time.Duration {
	return max(followerStallFactor*t.DiskStall+time.Second, t.GiveUp)
}

// watchProgress gives up term when it has made no progress for the commit timeout. It returns then, or when ctx ends.
func (s *Store) watchProgress(ctx context.Context, term uint64) {
	var stalled time.Duration
	var reached uint64
	retried := false
	for stalled < s.timing().commitTimeout() {
		began := time.Now()
		select {
		case <-wait.Coalesced(s.cfg.Timing.Election):
		case <-ctx.Done():
			return
		}
		voters := s.voters()
		matched, transferring := s.transport.replication(voters)
		uncommitted := s.raft.CommitIndex() < s.raft.LastIndex()
		switch position := s.Applied() + matched; {
		case position != reached, !uncommitted && !s.watchdog.waiting.Load():
			reached = position
			stalled = 0
			retried = false
		case uncommitted && transferring:
		case len(voters) == 1 && s.writing.Load() > 0: // nothing can replace this disk
		default:
			stalled += min(time.Since(began), s.cfg.Timing.Election) // a pause of this process does not count
		}
		if !retried && stalled > s.timing().commitTimeout()/2 { // the proposer of a refused entry may have given up
			retried = s.spawn(func() { _ = s.declare(ctx, term) }) // its outcome shows as progress
		}
	}
	s.abdicate(term)
}

// awaitEnd calls join, which blocks until the store's goroutines have ended. If the store is to be reopened, one of them may be
// stuck for good. awaitEnd then fails after the commit timeout, so that the owner can end the process instead.
func (s *Store) awaitEnd(join func()) error {
	if failed := s.failed.Load(); failed == nil || !errors.Is(*failed, ErrReopen) {
		join()
		return nil
	}
	ended := make(chan struct{})
	go func() {
		join()
		close(ended)
	}()
	select {
	case <-ended:
		return nil
	case <-time.After(s.timing().commitTimeout()):
		return errors.New("the local database cannot be closed: one of its goroutines is stuck")
	}
}

// abdicate ends this member's leadership of term.
func (s *Store) abdicate(term uint64) {
	timeout := s.timing().commitTimeout()
	until := time.Now().Add(s.timing().GiveUp)
	previous := s.watchdog.abstainUntil.Swap(&until)
	repeated := previous != nil && until.Sub(*previous) < relapseFactor*timeout
	s.watchdog.abdicated.Store(term)
	s.cfg.Logger.Error("giving up leadership: no change could be committed", "term", term, "timeout", timeout)
	if repeated || len(s.voters()) == 1 {
		s.fail(fmt.Errorf("%w: %w", api.Errorf(api.Unavailable, "The leader has committed no change for %s", timeout), ErrReopen))
	}
}
