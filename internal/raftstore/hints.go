package raftstore

import (
	"context"
	"net"
	"sync"
	"time"
)

// peerHints are members that this member knows only from what other members said. Its tables do not have them yet.
//
// A member that was offline while another one joined does not know the new member. If the new member leads by now, the
// leader cannot tell: its connections are refused as those of an unauthenticated caller, and all others are followers.
// So when a server with an unknown ID connects, this member asks the members that it knows who that is. They answer on
// connections on which both ends have proved who they are.
//
// If none of those members is left, this member stays out until an administrator gives it a replacement token. Any proof that
// the caller could bring, such as the cluster key or a signed introduction, would also be in the hands of the servers that
// were removed meanwhile.
type peerHints struct {
	mu     sync.Mutex
	peers  map[string]hint
	asking bool
	asked  time.Time
	// refusedFrom is the source address of the last caller that was refused as unknown, at the time refusedAt.
	refusedFrom string
	refusedAt   time.Time
}

type hint struct {
	peer Peer
	// index is that of the state from which the hint was taken. As soon as the tables here are as new, the hint is
	// dropped.
	index uint64
}

const (
	// askPause is the shortest time between two such questions, whichever server causes them.
	askPause = 100 * time.Millisecond
	// maxHints bounds how many hints are remembered.
	maxHints = 64
	// refusalAge is how long a refused caller is reported. A leader retries more often.
	refusalAge = 30 * time.Second
)

func (h *peerHints) get(id string, applied uint64) (Peer, bool) {
	h.mu.Lock()
	defer h.mu.Unlock()
	known, ok := h.peers[id]
	if !ok {
		return Peer{}, false
	}
	if applied >= known.index {
		delete(h.peers, id)
		return Peer{}, false
	}
	return known.peer, true
}

func (h *peerHints) put(id string, r PeerReply) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.peers == nil || len(h.peers) >= maxHints {
		h.peers = make(map[string]hint)
	}
	h.peers[id] = hint{Peer{ID: id, Address: r.Address, Fingerprint: r.Fingerprint}, r.Index}
	h.refusedAt = time.Time{}
}

// refused records that an unknown server at source has called this member by its ID.
func (h *peerHints) refused(source net.Addr) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.refusedFrom, _, _ = net.SplitHostPort(source.String()) // it is a TCP address
	h.refusedAt = time.Now()
}

// UnknownCaller returns the IP address of a server that claims to be a member, and that no known member has confirmed since
// this member lost its leader; "" if there is none. The claim is not authenticated, so it serves only for a diagnosis.
func (s *Store) UnknownCaller() string {
	lost, since := s.leaderLost()
	s.hints.mu.Lock()
	defer s.hints.mu.Unlock()
	if !lost || s.hints.refusedAt.Before(since) || time.Since(s.hints.refusedAt) > refusalAge {
		return ""
	}
	return s.hints.refusedFrom
}

// begin reports whether a question may be asked now.
func (h *peerHints) begin() bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.asking || time.Since(h.asked) < askPause {
		return false
	}
	h.asking = true
	return true
}

func (h *peerHints) end() {
	h.mu.Lock()
	h.asking = false
	h.asked = time.Now()
	h.mu.Unlock()
}

// askAbout asks the known members who id is, in the background. The unknown server tries to connect again by itself.
func (s *Store) askAbout(id string) {
	if !s.hints.begin() {
		return
	}
	if !s.spawn(func() {
		defer s.hints.end()
		s.lookUp(id)
	}) {
		s.hints.end()
	}
}

func (s *Store) lookUp(id string) {
	ctx, cancel := context.WithTimeout(s.ctx, s.cfg.Timing.Call)
	defer cancel()
	ids := s.peerIDs()
	answers := make(chan *PeerReply, len(ids))
	for _, known := range ids {
		s.spawn(func() {
			var reply PeerReply
			if err := s.call(ctx, known, "Peer", &id, &reply); err != nil {
				answers <- nil
				return
			}
			answers <- &reply
		})
	}
	for range ids {
		select {
		case r := <-answers:
			if r != nil && r.Found && r.Index > s.fsm.applied.Load() {
				s.hints.put(id, *r)
				return
			}
		case <-ctx.Done():
			return
		}
	}
}
