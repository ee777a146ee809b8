package api

import (
	"context"
	"sync"
	"time"

	"incusd/api"
	"incusd/internal/collect"
	"incusd/internal/peer"
	"incusd/internal/state"
)

// relayEvents receives the events that are not in the replicated log. The leader's reply says which members want them.
var relayEvents = peer.Post[[]api.Event, audience]("/internal/cluster/events")

const (
	// relayTimeout bounds how long an unresponsive member delays later events.
	relayTimeout = 2 * time.Second
	// relayQueue is how many events may wait. Further events are dropped.
	relayQueue = 1000
)

// A relay queues the events to be sent to the other members. A client may listen on one member and send requests to
// another, for example through a load balancer.
type relay struct {
	mu      sync.Mutex
	waiting []api.Event
	runs    bool
}

// Relay sends an event of this member to the other members, for clients that listen there. It is for events that are
// not in the replicated log. It does not block. A member that cannot be reached misses the event.
func (s *Server) Relay(e api.Event) {
	s.relay.mu.Lock()
	defer s.relay.mu.Unlock()
	if len(s.relay.waiting) == relayQueue {
		return
	}
	s.relay.waiting = append(s.relay.waiting, e)
	if s.relay.runs {
		return
	}
	leave, err := s.stream()
	if err != nil {
		return // the server closes
	}
	s.relay.runs = true
	go func() {
		defer leave()
		for batch := s.relay.take(); batch != nil; batch = s.relay.take() {
			s.broadcastEvents(batch)
		}
	}()
}

// take returns the waiting events in order. It returns nil if there are none, and ends the run.
func (r *relay) take() []api.Event {
	r.mu.Lock()
	defer r.mu.Unlock()
	batch := r.waiting
	r.waiting, r.runs = nil, len(batch) > 0
	return batch
}

// broadcastEvents sends events to the online members with a database role, and then to the spare ones that may have listeners.
func (s *Server) broadcastEvents(batch []api.Event) {
	online := s.online(s.cfg.Store.Local())
	replies := s.relayTo(collect.Filter(online, func(m *state.Member) bool { return m.Role != state.RoleSpare }), batch)
	listening := s.knownAudience()
	for _, reply := range replies {
		if reply.IsKnown {
			listening = reply
		}
	}
	s.relayTo(collect.Filter(online, func(m *state.Member) bool { return m.Role == state.RoleSpare && listening.includes(m) }), batch)
}

func (s *Server) relayTo(members []*state.Member, batch []api.Event) map[*state.Member]audience {
	ctx, cancel := context.WithTimeout(s.closing, relayTimeout)
	defer cancel()
	return relayEvents.CallAll(ctx, s.cfg.Peer, members, batch)
}

// eventsPost publishes events of another member here.
func (s *Server) eventsPost(_ *call, batch []api.Event) (audience, error) {
	for _, e := range batch {
		s.cfg.Events.Publish(e)
	}
	return s.knownAudience(), nil
}
