package api

import (
	"slices"
	"sync"
	"time"

	"incusd/api"
	"incusd/internal/base/collect"
	"incusd/internal/peer"
	"incusd/internal/raftstore"
	"incusd/internal/state"
)

// relayEvents receives the events that are not in the replicated log. The leader's reply says which members want them.
var relayEvents = peer.Post[[]api.Event, audience]("/internal/cluster/events")

// relayQueue is how many events may wait. Further events are dropped.
const relayQueue = 1000

// relayTimeout bounds how long an unresponsive member delays later events. A call may have to open a connection.
func relayTimeout() raftstore.Timeout {
	return raftstore.Timeout{Least: 2 * time.Second, RoundTrips: 6}
}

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

// broadcastEvents sends events to the online members. The spare ones come after the leader, which says who of them listens.
func (s *Server) broadcastEvents(batch []api.Event) {
	leaderID, _ := s.cfg.Store.Leadership()
	var leader, spares, others []*state.Member
	view, registered := s.cfg.Store.Local(), s.registry.members()
	// A member that only the leader cannot reach is offline, and still serves clients.
	partitioned := collect.Filter(view.Members(), func(m *state.Member) bool { return m.Offline && slices.Contains(registered, m.ID) })
	for _, m := range append(s.online(view), partitioned...) {
		switch {
		case m.ID == leaderID:
			leader = append(leader, m)
		case m.Role == state.RoleSpare:
			spares = append(spares, m)
		default:
			others = append(others, m)
		}
	}
	var sending sync.WaitGroup
	defer sending.Wait()
	sending.Go(func() { s.relayTo(others, batch) })
	listening := s.knownAudience()
	for _, reply := range s.relayTo(leader, batch) {
		listening = reply
	}
	listening.Members = append(listening.Members, registered...)
	s.relayTo(collect.Filter(spares, listening.includes), batch)
}

func (s *Server) relayTo(members []*state.Member, batch []api.Event) map[*state.Member]audience {
	ctx, cancel := relayTimeout().Start(s.closing, s.cfg.Store.RoundTrip)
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
