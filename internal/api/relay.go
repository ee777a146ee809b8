package api

import (
	"context"
	"log/slog"
	"net/http"
	"sync"
	"time"

	"incusd/api"
	"incusd/internal/peer"
)

const (
	// pathEvents receives the events that are not in the replicated log.
	pathEvents = "/internal/cluster/events"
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

// broadcastEvents sends events to all online members concurrently.
func (s *Server) broadcastEvents(batch []api.Event) {
	view := s.cfg.Store.Local()
	if view == nil {
		return
	}
	ctx, cancel := context.WithTimeout(s.closing, relayTimeout)
	defer cancel()
	var wg sync.WaitGroup
	for _, m := range s.online(view) {
		wg.Go(func() {
			call := peer.Call{Method: http.MethodPost, Address: m.Address, Path: pathEvents, Agent: peer.Agent, Body: batch}
			if err := peer.Do(ctx, s.cfg.Peer(m), call, nil); err != nil {
				s.cfg.Log.Debug("cannot relay events to member", slog.String("member", m.Name), slog.Any("err", err))
			}
		})
	}
	wg.Wait()
}

// eventsPost publishes events of another member here: POST /internal/cluster/events.
func (s *Server) eventsPost(c *call) (reply, error) {
	batch, err := decode[[]api.Event](c)
	if err != nil {
		return reply{}, err
	}
	for _, e := range batch {
		s.cfg.Events.Publish(e)
	}
	return empty, nil
}
