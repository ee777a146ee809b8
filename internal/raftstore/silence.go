package raftstore

import (
	"maps"
	"sync"
	"time"

	"incusd/internal/collect"
	"incusd/internal/wait"
)

// A silence says which members do not answer the leader. The leader finds out, and tells the others with its notices
// of commits. So each member can show it, and the next leader goes on counting where the last one stopped.
type silence struct {
	mu    sync.Mutex
	term  uint64               // the term of the leader that found out
	since map[string]time.Time // when each silent member last answered, by member ID; monotonic
}

// quietFactor is the number of election time-outs without an answer after which a member counts as silent.
const quietFactor = 4

// watchSilence checks which members are silent for as long as this member leads, and tells the others of each change.
func (s *Store) watchSilence(ended <-chan struct{}, term uint64) {
	began := time.Now()
	for {
		select {
		case <-wait.Coalesced(s.cfg.Timing.Election):
		case <-ended:
			return
		case <-s.closed:
			return
		}
		if s.updateSilence(term, began) {
			s.notifyPeers()
		}
	}
}

// updateSilence records which members are silent, and reports whether that has changed.
func (s *Store) updateSilence(term uint64, began time.Time) (changed bool) {
	answers := make(map[string]time.Time)
	for _, srv := range s.servers() {
		if srv.ID != s.cfg.ID {
			answers[srv.ID], _ = s.transport.lastAnswer(srv.ID)
		}
	}
	s.silence.mu.Lock()
	defer s.silence.mu.Unlock()
	if s.silence.term > term {
		return false
	}
	next := silentMembers(s.silence.since, answers, began, time.Now(), quietFactor*s.cfg.Timing.Election)
	changed = !sameMembers(next, s.silence.since)
	s.silence.term, s.silence.since = term, next
	return changed
}

// silentMembers returns the silent members, and when each last answered. before is what was known until now. answers
// has the last answer that this leader got from each member; it has led since began. If a member has not answered
// this leader yet, its time in before counts, because an earlier leader may know more.
func silentMembers(before, answers map[string]time.Time, began, now time.Time, quiet time.Duration) map[string]time.Time {
	silent := make(map[string]time.Time)
	for id, last := range answers {
		if last.Before(began) {
			last = began
			if earlier, known := before[id]; known {
				last = earlier
			}
		}
		if now.Sub(last) >= quiet {
			silent[id] = last
		}
	}
	return silent
}

func sameMembers(a, b map[string]time.Time) bool {
	return maps.EqualFunc(a, b, func(_, _ time.Time) bool { return true })
}

// silent returns for how long each silent member has not answered the leader, by member ID; nil if all answer.
func (s *Store) silent() map[string]time.Duration {
	s.silence.mu.Lock()
	defer s.silence.mu.Unlock()
	if len(s.silence.since) == 0 {
		return nil
	}
	return collect.MapValues(s.silence.since, time.Since)
}

// learnSilence records which members are silent by the leader's notice. It ignores the leader of an earlier term: that one may
// have been suspended for a while, and then finds all others silent.
func (s *Store) learnSilence(n CommitNotice) {
	if n.Leader == s.cfg.ID {
		return
	}
	s.silence.mu.Lock()
	defer s.silence.mu.Unlock()
	if n.Term < s.silence.term {
		return
	}
	s.silence.term = n.Term
	s.silence.since = collect.MapValues(n.Silent, func(ago time.Duration) time.Time { return time.Now().Add(-ago) })
}

// SilentFor returns for how long a member has not answered the leader, or the leaders before. It returns false if the
// member answers, or has been silent for a moment only.
func (s *Store) SilentFor(id string) (time.Duration, bool) {
	ago, ok := s.silent()[id]
	return ago, ok
}
