package api

import (
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"incusd/api"
	"incusd/internal/base/collect"
	"incusd/internal/peer"
	"incusd/internal/raftstore"
	"incusd/internal/state"
)

// Most members of a large cluster are spare, and have no listener. So a member with listeners registers with the leader, and
// senders skip the other spare members. While the leader cannot know all registrations, every member gets every event. A
// member that cannot reach the leader registers with each of the others instead.

// registerListener takes the ID of a member that has listeners.
var registerListener = peer.Post[string, peer.None]("/internal/cluster/events/listeners")

const (
	// registrationLifetime is how long a registration counts. A leader that has led for that long has all of them.
	registrationLifetime = 30 * time.Second
	// registrationRenewal is the time from a registration to the next, and registrationRetry that from a failed one.
	registrationRenewal, registrationRetry = 10 * time.Second, time.Second
)

// An audience says which members have listeners. Its zero value includes all members.
type audience struct {
	IsKnown bool     `json:"known,omitempty"`
	Members []string `json:"members,omitempty"`
}

func (a audience) includes(m *state.Member) bool {
	return !a.IsKnown || slices.Contains(a.Members, m.ID)
}

// A listenerRegistry has the registrations that this member has received.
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
	s.registry.renew(member)
	return peer.None{}, nil
}

// registerForwarder registers the member that has forwarded a request. Its client may wait for the events of that request's
// operation, and the member may count as offline, or have been partitioned until this moment.
func (s *Server) registerForwarder(fingerprint string) {
	if m, ok := s.cfg.Store.Local().MemberByFingerprint(fingerprint); ok {
		s.registry.renew(m.ID)
	}
}

func (r *listenerRegistry) renew(member string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	collect.Put(&r.renewed, member, time.Now())
}

// knownAudience returns what this member knows about the listeners of the others.
func (s *Server) knownAudience() audience {
	_, ledFor := s.cfg.Store.Leadership()
	if ledFor < registrationLifetime {
		return audience{}
	}
	return audience{IsKnown: true, Members: s.registry.members()}
}

func (r *listenerRegistry) members() []string {
	r.mu.Lock()
	defer r.mu.Unlock()
	maps.DeleteFunc(r.renewed, func(_ string, at time.Time) bool { return time.Since(at) > registrationLifetime })
	return slices.Collect(maps.Keys(r.renewed))
}

// A registration is this member's last attempt to register. Its lock is held during the call, so that a second listener waits
// for that too.
type registration struct {
	mu sync.Mutex
	// member is the ID that this server had, which a join changes, and leader the one that it called.
	member, leader string
	began          time.Time
	failed         bool
	// bypassed is when this member has last registered with the others.
	bypassed time.Time
}

// stayRegistered keeps this member registered until ctx ends. On a spare member it first blocks for one attempt. Other members
// register only because they may become spare.
func (s *Server) stayRegistered(ctx context.Context) {
	if isSpare(s.cfg.Store.Local(), s.cfg.Store.ID()) {
		s.registerIfDue(time.Now())
	}
	go func() {
		for ctx.Err() == nil {
			changed := s.cfg.Store.Local().WatchMembers()
			s.registerIfDue(time.Now().Add(-registrationRetry))
			select {
			case <-changed:
			case <-time.After(registrationRetry):
			case <-ctx.Done():
			}
		}
	}()
}

// registerIfDue registers this member unless the last attempt still counts. A failed one counts if it began after since.
func (s *Server) registerIfDue(since time.Time) {
	r := &s.registration
	r.mu.Lock()
	defer r.mu.Unlock()
	member, view := s.cfg.Store.ID(), s.cfg.Store.Local()
	if self, ok := view.Member(member); !ok || self.State != state.MemberActive {
		return // the others would refuse the call
	}
	leader, _ := s.cfg.Store.Leadership()
	counts := time.Since(r.began) < registrationRenewal
	if r.failed {
		counts = r.began.After(since)
	}
	if leader == member || counts && r.member == member && r.leader == leader {
		return
	}
	r.member, r.leader, r.began, r.failed = member, leader, time.Now(), true
	if row, ok := view.Member(leader); ok {
		r.failed = s.registerWith([]*state.Member{row})[0].Err != nil
	}
	if r.failed && isSpare(view, member) && time.Since(r.bypassed) > registrationRenewal {
		r.bypassed = time.Now()
		s.registerWith(collect.Filter(s.online(view), func(m *state.Member) bool { return m.ID != leader }))
	}
}

func (s *Server) registerWith(members []*state.Member) []peer.Result[peer.None] {
	ctx, cancel := relayTimeout().Start(s.closing, s.cfg.Store.RoundTrip)
	defer cancel()
	return peer.All(members, func(m *state.Member) (peer.None, error) {
		return registerListener.Call(ctx, s.cfg.Peer, m, s.cfg.Store.ID())
	})
}

func isSpare(view *raftstore.View, member string) bool {
	m, ok := view.Member(member)
	return ok && m.Role == state.RoleSpare
}
