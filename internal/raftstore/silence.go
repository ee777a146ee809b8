package raftstore

import (
	"maps"
	"sync"
	"time"

	"incusd/internal/base/collect"
	"incusd/internal/base/wait"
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
	watched := s.watchedSince(nil)
	for {
		select {
		case <-wait.Coalesced(s.cfg.Timing.Election):
		case <-ended:
			return
		case <-s.closed:
			return
		}
		watched = s.watchedSince(watched)
		if s.updateSilence(term, watched) {
			s.notifyPeers()
		}
	}
}

// watchedSince returns since when this leader has expected answers from each other server in Raft's configuration, by
// member ID. before is the previous result in this term. A server that is not in it has just been added.
func (s *Store) watchedSince(before map[string]time.Time) map[string]time.Time {
	watched := make(map[string]time.Time)
	for _, srv := range s.servers() {
		if srv.ID == s.cfg.ID {
			continue
		}
		since, known := before[srv.ID]
		if !known {
			since = time.Now()
		}
		watched[srv.ID] = since
	}
	return watched
}

// updateSilence records which members are silent, and reports whether that has changed.
func (s *Store) updateSilence(term uint64, watched map[string]time.Time) (changed bool) {
	answers := make(map[string]time.Time)
	for id := range watched {
		answers[id], _ = s.transport.lastAnswer(id)
	}
	s.silence.mu.Lock()
	defer s.silence.mu.Unlock()
	if s.silence.term > term {
		return false
	}
	next := silentMembers(s.silence.since, answers, watched, time.Now(), quietFactor*s.timing().Election)
	changed = !sameMembers(next, s.silence.since)
	s.silence.term, s.silence.since = term, next
	return changed
}

// silentMembers returns the silent members, and when each last answered. before is what was known until now. answers
// has the last answer that this leader got from each member, and watched is the result of watchedSince. If a member
// has not answered this leader yet, its time in before counts, because an earlier leader may know more.
func silentMembers(before, answers, watched map[string]time.Time, now time.Time, quiet time.Duration) map[string]time.Time {
	silent := make(map[string]time.Time)
	for id, last := range answers {
		if last.Before(watched[id]) {
			if earlier, known := before[id]; !known {
				last = watched[id]
			} else if earlier.After(last) {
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

// silent returns for how long each silent member has not answered the leader, by member ID; nil if all answer. It
// omits a member that has answered since the last check.
func (s *Store) silent() map[string]time.Duration {
	s.silence.mu.Lock()
	defer s.silence.mu.Unlock()
	var silent map[string]time.Duration
	for id, since := range s.silence.since {
		if last, _ := s.transport.lastAnswer(id); last.After(since) {
			continue
		}
		if silent == nil {
			silent = make(map[string]time.Duration)
		}
		silent[id] = time.Since(since)
	}
	return silent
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
