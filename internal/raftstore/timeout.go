package raftstore

import (
	"strconv"
	"time"

	"incusd/internal/state"
	"incusd/internal/state/lease"
)

// The election timeout changes while Raft runs, but hashicorp/raft cannot reload the leader's lease. So Raft's lease stays at
// Config.Timing.Election, and the transport supplies the rest of a longer timeout: it reports a heartbeat as successful while the
// peer's last answer is recent enough. Neither commits nor reads rely on the lease.

// DefaultElection is the election timeout on a LAN, and the shortest that the cluster state can ask for.
const DefaultElection = 350 * time.Millisecond

// nonVoterFactor multiplies the heartbeat timeout of a non-voter. A non-voter never starts an election, and a new
// leader contacts it at once. So it needs few heartbeats, which are most of the cost of a large idle cluster.
const nonVoterFactor = 4

// ConfiguredElection returns the value of cluster.election_timeout; 0 for auto.
func ConfiguredElection(view *state.View) time.Duration {
	ms, _ := strconv.Atoi(view.ConfigOf(state.ElectionTimeout)[state.ElectionTimeout])
	return time.Duration(ms) * time.Millisecond
}

// ElectionLimit returns the longest election timeout with which an election ends before the failover leases do.
func ElectionLimit(failover lease.Timeout) time.Duration {
	return (failover.Term() / 5).Truncate(50 * time.Millisecond)
}

// electionOf returns the election timeout that the cluster state asks for.
func electionOf(view *state.View) time.Duration {
	timeout := ConfiguredElection(view)
	if timeout == 0 {
		timeout = min(view.Cluster().Election, ElectionLimit(view.FailoverTimeout()))
	}
	return max(timeout, DefaultElection)
}

// timing returns Config.Timing with the election timeout that is in force, and with the defaults that derive from it.
func (s *Store) timing() Timing {
	t := s.cfg.given
	if t.Election <= 0 {
		t.Election = time.Duration(s.election.Load())
	}
	return t.withDefaults()
}

// watchTimeouts makes the election timeout follow the cluster state, and Raft's timeouts follow this member's role.
func (s *Store) watchTimeouts() {
	for {
		view, leaderChanged := s.fsm.state.View(), s.leaderChanged()
		before := s.timing().Election
		s.election.Store(int64(electionOf(view)))
		if now := s.timing().Election; now != before {
			s.cfg.Logger.Info("election timeout changed", "from", before, "to", now)
		}
		if err := s.reloadTimeout(s.raftTimeout(view)); err != nil {
			s.cfg.Logger.Error("cannot change Raft timeouts", "err", err)
		}
		select {
		case <-view.WatchMembers():
		case <-view.WatchSettings():
		case <-leaderChanged:
		case <-s.closed:
			return
		}
	}
}

// raftTimeout returns the heartbeat timeout for this member's Raft.
func (s *Store) raftTimeout(view *state.View) time.Duration {
	switch {
	case s.Leader() == s.cfg.ID:
		// A leader uses it only for its pause between two heartbeats, which must stay well below the lease.
		return s.cfg.Timing.Election
	case len(view.Servers()) > 0 && !view.IsVoter(s.cfg.ID):
		return nonVoterFactor * s.timing().Election
	}
	return s.timing().Election
}

func (s *Store) reloadTimeout(timeout time.Duration) error {
	set := s.raft.ReloadableConfig()
	if set.HeartbeatTimeout == timeout {
		return nil
	}
	set.HeartbeatTimeout, set.ElectionTimeout = timeout, timeout
	return s.raft.ReloadConfig(set)
}

// vouchesFor reports whether a peer may renew Raft's lease without a new answer. The lease then ends one election timeout after
// the peer's last answer, or after the start of the term, for which a majority has just voted.
func (t *transport) vouchesFor(id string) bool {
	extension := t.store.timing().Election - t.store.cfg.Timing.Election
	t.mu.Lock()
	defer t.mu.Unlock()
	return time.Since(t.contact(id).last) < extension || time.Since(t.termBegan) < extension
}
