package raftstore

import (
	"context"
	"slices"
	"strings"
	"sync"
	"time"

	"incusd/api"
	"incusd/internal/shared/buildinfo"
	"incusd/internal/state"
)

// This file describes the health of the local database, and what the leader knows of the other members, to people who ask
// for it. Nothing is sent to other members before somebody asks.

// Health describes a local database at one moment.
type Health struct {
	// State is Raft's: leader, follower, candidate or shutdown.
	State                                                     string
	Term, LastIndex, CommitIndex, AppliedIndex, SnapshotIndex uint64
	// Leader is the ID of the member that this one follows. If it is empty, there has been no leader for NoLeader.
	Leader   string
	NoLeader time.Duration
	// Election is the election timeout that is in force.
	Election time.Duration
	// Voters has the IDs of the voters in the latest configuration of the log, committed or not.
	Voters []string
	Writes Writes
	// DiskFull is true if the local database's disk is full, even if the reserve still lasts.
	DiskFull bool
	// Pauses is how much too late this process woke up when it had slept.
	Pauses Times
	// Answers is how long each other member took to answer heartbeats, by ID. It is empty if this member does not lead.
	Answers map[string]Times
	// Host is what Config.Host returns.
	Host *api.MemberHost
}

// Writes sums up the recent writes to the log.
type Writes struct {
	Times
	// Stalled is how long the write in progress has taken so far; 0 if there is none.
	Stalled time.Duration
}

// Times sums up how long something took lately: half of the cases took at most P50, nine in ten at most P90.
type Times struct {
	Count              int
	P50, P90, P99, Max time.Duration
}

// Health describes the local database. It does not block, whatever the network and the disk do.
func (s *Store) Health() Health {
	h := Health{
		State:         strings.ToLower(s.raft.State().String()),
		Term:          s.raft.CurrentTerm(),
		LastIndex:     s.raft.LastIndex(),
		CommitIndex:   s.raft.CommitIndex(),
		AppliedIndex:  s.fsm.applied.Load(),
		SnapshotIndex: s.snapshotIndex(),
		Leader:        s.Leader(),
		Election:      s.timing().Election,
		Voters:        s.voters(),
		DiskFull:      s.reserve.full(),
		Pauses:        s.pauses.summary(time.Now(), timeAge),
		Writes:        Writes{Times: s.log.recent.summary(time.Now(), timeAge)},
	}
	if s.cfg.Host != nil {
		h.Host = s.cfg.Host()
	}
	h.Writes.Stalled = s.log.writeElapsed()
	if lost, since := s.leaderLost(); lost {
		h.NoLeader = time.Since(since)
	}
	if s.IsLeader() {
		h.Answers = s.transport.answerTimes(time.Now())
	}
	return h
}

// HealthOf asks a member for its Health. It blocks for Timing.Call at most.
func (s *Store) HealthOf(ctx context.Context, id string) (Health, error) {
	if id == s.cfg.ID {
		return s.Health(), nil
	}
	var reply Health
	if err := s.call(ctx, id, "Health", &struct{}{}, &reply); err != nil {
		return Health{}, err
	}
	return reply, nil
}

// Health answers another member.
func (c *calls) Health(_ *struct{}, reply *Health) error {
	if err := c.known(); err != nil {
		return err
	}
	*reply = c.store.Health()
	return nil
}

// A connectedError means that the other side accepted the connection, and that opening it failed afterwards, with
// err.
type connectedError struct {
	address string
	err     error
}

func (e *connectedError) Error() string {
	return "connect to member at " + e.address + ": " + e.err.Error()
}

func (e *connectedError) Unwrap() error { return e.err }

// Connected lets other packages tell a member that hangs from a member that is not there.
func (e *connectedError) Connected() bool { return true }

// Contacts is what a member knows of the others.
type Contacts struct {
	// From is the member whose knowledge this is, by ID. Build is the version of its daemon.
	From, Build string
	// Leads is true if that member leads. Only then are Match, Ago and Heard in Members up to date.
	Leads           bool
	Term, LastIndex uint64
	Members         []Contact
}

// A Contact is what is known of one member.
type Contact struct {
	ID string
	// Build is the version of its daemon at the last connection; empty if there was none.
	Build string
	// Match is the index of the newest entry known to be in its log; 0 if that is not known.
	Match uint64
	// Ago is how long ago it last answered; Heard is false if it never did.
	Ago   time.Duration
	Heard bool
}

// Contacts asks the leader what it knows of the members. If there is no leader, or it does not answer before ctx ends
// or within Timing.Call, Contacts returns what this member knows by itself.
func (s *Store) Contacts(ctx context.Context) Contacts {
	if leader := s.Leader(); leader != "" && leader != s.cfg.ID {
		var reply Contacts
		if err := s.call(ctx, leader, "Contacts", &struct{}{}, &reply); err == nil && reply.Leads {
			return reply
		}
	}
	return s.ownContacts()
}

// Contacts answers another member.
func (c *calls) Contacts(_ *struct{}, reply *Contacts) error {
	if err := c.known(); err != nil {
		return err
	}
	*reply = c.store.ownContacts()
	return nil
}

func (s *Store) ownContacts() Contacts {
	term := s.raft.CurrentTerm()
	out := Contacts{From: s.cfg.ID, Build: buildinfo.Version(), Leads: s.leads(term), Term: term, LastIndex: s.raft.LastIndex()}
	for _, srv := range s.servers() {
		if srv.ID != s.cfg.ID {
			out.Members = append(out.Members, s.contact(srv))
		}
	}
	return out
}

func (s *Store) contact(srv state.Server) Contact {
	_, match := s.transport.lastAnswer(srv.ID)
	c := Contact{ID: srv.ID, Build: s.builds.Get(srv.ID).version, Match: match}
	c.Ago, c.Heard = s.LastAnswer(srv.ID)
	return c
}

const (
	// keptTimes is how many recent times are remembered, and timeAge is how long they count.
	keptTimes = 256
	timeAge   = 5 * time.Minute
	// Answers count no longer than pauses are remembered: otherwise a member that gets to run again would seem to have a
	// slow network.
	answerAge = keptTimes * pauseInterval
)

// recentTimes remembers how long something took the last times, such as a write to the log.
type recentTimes struct {
	mu   sync.Mutex
	ring [keptTimes]sample
	next int
}

type sample struct {
	at   time.Time // zero if this place in the ring is unused
	took time.Duration
}

func (w *recentTimes) add(at time.Time, took time.Duration) {
	w.mu.Lock()
	w.ring[w.next] = sample{at, took}
	w.next = (w.next + 1) % keptTimes
	w.mu.Unlock()
}

// discount shortens the times by their overlap with a pause of the process. They are remembered for longer than the pause, and
// would otherwise be blamed on the disk.
func (w *recentTimes) discount(stopped, resumed time.Time) {
	if resumed.Sub(stopped) < latePause {
		return
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	for i, s := range w.ring {
		overlap := min(s.took, resumed.Sub(stopped), s.at.Sub(stopped), resumed.Sub(s.at.Add(-s.took)))
		w.ring[i].took -= max(overlap, 0)
	}
}

// summary sums up the times that are no older than age.
func (w *recentTimes) summary(now time.Time, age time.Duration) Times {
	w.mu.Lock()
	ring := w.ring
	w.mu.Unlock()
	var took []time.Duration
	for _, write := range ring {
		if !write.at.IsZero() && now.Sub(write.at) <= age {
			took = append(took, write.took)
		}
	}
	if len(took) == 0 {
		return Times{}
	}
	slices.Sort(took)
	at := func(percent int) time.Duration { return took[(len(took)-1)*percent/100] }
	return Times{Count: len(took), P50: at(50), P90: at(90), P99: at(99), Max: took[len(took)-1]}
}
