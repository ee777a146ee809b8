package raftstore

import (
	"context"
	"errors"
	"fmt"
	"net/rpc"
	"slices"
	"strings"
	"sync"
	"time"

	"incusd/internal/state"
)

// probeInterval is the time between two probe rounds.
const probeInterval = time.Second

// reachability is the result of the last probe round, in which this member asked all others whether they answer. It asks only
// while there is no leader. Otherwise the leader knows which members are silent, and tells the others; see silence.
type reachability struct {
	mu     sync.Mutex
	silent map[string]bool // those that did not answer, by member ID; nil if there was no probe round yet
}

func (r *reachability) set(silent map[string]bool) {
	r.mu.Lock()
	r.silent = silent
	r.mu.Unlock()
}

func (r *reachability) get() map[string]bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.silent
}

// watchReachability repeats the probe round for as long as there is no leader.
func (s *Store) watchReachability() {
	for {
		changed := s.leaderChanged()
		var next <-chan time.Time
		lost, since := s.leaderLost()
		switch early := s.cfg.Timing.StaleAfter/2 - time.Since(since); {
		case !lost:
			s.reachability.set(nil)
		case early > 0: // most elections have ended by then
			next = time.After(early)
		default:
			silent := s.probePeers()
			if !s.quorumOf(silent).lost() || !s.applyWithoutLeader() {
				s.reachability.set(silent)
			}
			next = time.After(probeInterval)
		}
		select {
		case <-changed:
		case <-next:
		case <-s.removal.known: // the other members do not answer a removed one
			s.reachability.set(nil)
			return
		case <-s.closed:
			return
		}
	}
}

// probePeers asks all other members at the same time, and returns those that did not answer within Timing.Election.
func (s *Store) probePeers() map[string]bool {
	ctx, cancel := context.WithTimeout(s.ctx, s.timing().Election)
	defer cancel()
	var mu sync.Mutex
	var wg sync.WaitGroup
	silent := make(map[string]bool)
	for _, id := range s.peerIDs() {
		wg.Go(func() {
			err := s.call(ctx, id, "Term", &struct{}{}, &TermReply{})
			if refused := rpc.ServerError(""); err == nil || errors.As(err, &refused) {
				return
			}
			mu.Lock()
			silent[id] = true
			mu.Unlock()
		})
	}
	wg.Wait()
	return silent
}

// A Quorum says which members vote, and which of them do not answer this member.
type Quorum struct {
	// Voters has the IDs of all voters, Missing of those that do not answer.
	Voters, Missing []string
}

// lost reports whether too few voters answer to elect a leader.
func (q Quorum) lost() bool { return len(q.Voters)-len(q.Missing) <= len(q.Voters)/2 }

// lostQuorum returns what the last probe round says about the voters; false if there was none, or if this member is new and
// knows no voters yet. The voters are those of the latest configuration in the log, committed or not, because Raft counts by that one.
func (s *Store) lostQuorum() (Quorum, bool) {
	silent := s.reachability.get()
	if silent == nil {
		return Quorum{}, false
	}
	q := s.quorumOf(silent)
	return q, len(q.Voters) > 0
}

func (s *Store) quorumOf(silent map[string]bool) Quorum {
	var q Quorum
	for _, srv := range s.servers() {
		if !srv.Voter {
			continue
		}
		q.Voters = append(q.Voters, srv.ID)
		if silent[srv.ID] {
			q.Missing = append(q.Missing, srv.ID)
		}
	}
	return q
}

// describe says in words how many voters answer, and names those that do not.
func (q Quorum) describe(view *state.View) string {
	present := len(q.Voters) - len(q.Missing)
	text := fmt.Sprintf("%d of %d voters answer", present, len(q.Voters))
	if present == 1 {
		text += "s"
	}
	if len(q.Missing) == 0 {
		return text + "; a leader is being elected"
	}
	var names []string
	for _, id := range q.Missing {
		name := id
		if m, ok := view.Member(id); ok {
			name = fmt.Sprintf("%s (%s)", m.Name, m.Address)
		}
		names = append(names, name)
	}
	slices.Sort(names)
	return text + "; missing: " + strings.Join(names, ", ")
}
