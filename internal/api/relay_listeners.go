package api

import (
	"context"
	"errors"
	"maps"
	"slices"
	"sync"
	"time"

	"incusd/api"
	"incusd/internal/collect"
	"incusd/internal/peer"
	"incusd/internal/state"
	"incusd/internal/wait"
)

// Most members of a large cluster are spare, and have no listener. So a member with listeners registers with the leader, and
// senders skip the other spare members. While the leader cannot know all registrations, every member gets every event.

// registerListener takes the ID of a member that has listeners.
var registerListener = peer.Post[string, peer.None]("/internal/cluster/events/listeners")

const (
	// registrationLifetime is how long a registration counts. A leader that has led for that long has all of them.
	registrationLifetime = 30 * time.Second
	// registrationRenewal is the time from a registration to the next, and registrationRetry that from a failed one.
	registrationRenewal, registrationRetry = 10 * time.Second, time.Second
)

// An audience says which members have listeners. Its zero value, which older members return, includes all members.
type audience struct {
	IsKnown bool     `json:"known,omitempty"`
	Members []string `json:"members,omitempty"`
}

func (a audience) includes(m *state.Member) bool {
	return !a.IsKnown || slices.Contains(a.Members, m.ID)
}

// A listenerRegistry is the leader's side of the registrations.
type listenerRegistry struct {
	mu sync.Mutex
	// renewed has the time of each member's last registration, by member ID.
	renewed map[string]time.Time
}

// listenerPost records a registration.
func (s *Server) listenerPost(_ *call, member string) (peer.None, error) {
	view := s.cfg.Store.Local()
	if _, ok := view.Member(member); !ok {
		return peer.None{}, api.MemberNotFound
	}
	s.registry.mu.Lock()
	defer s.registry.mu.Unlock()
	collect.Put(&s.registry.renewed, member, time.Now())
	return peer.None{}, nil
}

// knownAudience returns what this member knows about the listeners of the others.
func (s *Server) knownAudience() audience {
	_, ledFor := s.cfg.Store.Leadership()
	if ledFor < registrationLifetime || !s.cfg.Store.Local().Has(state.FeatureListenerRegistry) {
		return audience{}
	}
	s.registry.mu.Lock()
	defer s.registry.mu.Unlock()
	maps.DeleteFunc(s.registry.renewed, func(_ string, at time.Time) bool { return time.Since(at) > registrationLifetime })
	return audience{IsKnown: true, Members: slices.Collect(maps.Keys(s.registry.renewed))}
}

// A registration is this member's side. Its lock is held during the call, so that a second listener waits for that too.
type registration struct {
	mu  sync.Mutex
	due time.Time
}

// stayRegistered keeps this member registered until ctx ends. On a spare member it first blocks for one attempt. Other members
// register only because they may become spare.
func (s *Server) stayRegistered(ctx context.Context) {
	if self, ok := s.cfg.Store.Local().Member(s.cfg.Store.ID()); ok && self.Role == state.RoleSpare {
		s.registerIfDue()
	}
	go func() {
		for ctx.Err() == nil {
			wait.Sleep(ctx, time.Until(s.registerIfDue()))
		}
	}()
}

// registerIfDue returns when the next registration is due.
func (s *Server) registerIfDue() time.Time {
	r := &s.registration
	r.mu.Lock()
	defer r.mu.Unlock()
	if time.Now().Before(r.due) {
		return r.due
	}
	if err := s.register(); err != nil && !errors.Is(err, api.NotFound) { // an older leader lacks the route, and needs none
		r.due = time.Now().Add(registrationRetry)
	} else {
		r.due = time.Now().Add(registrationRenewal)
	}
	return r.due
}

func (s *Server) register() error {
	id, _ := s.cfg.Store.Leadership()
	if id == s.cfg.Store.ID() {
		return nil
	}
	leader, ok := s.cfg.Store.Local().Member(id)
	if !ok {
		return api.NoQuorum
	}
	ctx, cancel := context.WithTimeout(s.closing, relayTimeout)
	defer cancel()
	_, err := registerListener.Call(ctx, s.cfg.Peer, leader, s.cfg.Store.ID())
	return err
}
