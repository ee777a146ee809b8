// Package events passes the events of this member on to its listeners.
//
// It is a hub in memory: an event that is published while nobody listens is lost. A listener that is too slow is
// dropped, so that Publish never blocks. Package internal/api decides which listener may see an event.
//
// The package knows nothing of WebSockets, nor of where events come from.
package events

import (
	"slices"
	"sync"

	"incusd/api"
)

// queueLength is how many events may wait for one listener. A listener with more waiting events is dropped, because
// it is too slow or gone.
const queueLength = 1000

// A Hub passes each published event to all subscriptions that want it.
type Hub struct {
	mu            sync.Mutex
	subscriptions map[*Subscription]struct{}
}

// New returns a hub without listeners.
func New() *Hub {
	return &Hub{subscriptions: make(map[*Subscription]struct{})}
}

// A Subscription is one listener's queue.
type Subscription struct {
	hub         *Hub
	types       []string
	project     string
	allProjects bool
	queue       chan api.Event
}

// Subscribe returns a subscription for events of the given types; for all types if none is given. Listeners to a
// project get its events, and listeners to all projects get those of every project. Every listener gets events
// without a project.
func (h *Hub) Subscribe(types []string, project string, allProjects bool) *Subscription {
	s := &Subscription{
		hub:         h,
		types:       slices.Clone(types),
		project:     project,
		allProjects: allProjects,
		queue:       make(chan api.Event, queueLength),
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	h.subscriptions[s] = struct{}{}
	return s
}

// Publish queues e for all listeners that want such events. It never blocks.
func (h *Hub) Publish(e api.Event) {
	h.mu.Lock()
	defer h.mu.Unlock()
	for s := range h.subscriptions {
		if !s.wants(e) {
			continue
		}
		select {
		case s.queue <- e:
		default:
			h.drop(s)
		}
	}
}

// Wanted reports whether anybody listens to events of a type. Otherwise they need not be made.
func (h *Hub) Wanted(kind string) bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	for s := range h.subscriptions {
		if len(s.types) == 0 || slices.Contains(s.types, kind) {
			return true
		}
	}
	return false
}

// drop ends s. The caller must hold h.mu.
func (h *Hub) drop(s *Subscription) {
	if _, ok := h.subscriptions[s]; ok {
		delete(h.subscriptions, s)
		close(s.queue)
	}
}

// C returns the channel with the events, in the order in which they were published. The subscription ends by Close,
// or because the listener is too slow. Then the channel is closed after the events that still wait.
func (s *Subscription) C() <-chan api.Event { return s.queue }

// Close ends the subscription. Further calls do nothing.
func (s *Subscription) Close() {
	s.hub.mu.Lock()
	defer s.hub.mu.Unlock()
	s.hub.drop(s)
}

func (s *Subscription) wants(e api.Event) bool {
	if len(s.types) > 0 && !slices.Contains(s.types, e.Type) {
		return false
	}
	return s.allProjects || e.Project == "" || e.Project == s.project
}
