package raftstore

import (
	"context"
	"net"
	"net/netip"
	"slices"
	"time"

	"incusd/internal/base/wait"
	"incusd/internal/resolve"
)

// minFollowInterval is the shortest time between two lookups of a member's name. Each member looks up all others, so in a
// large cluster the interval is one second per name.
const minFollowInterval = 5 * time.Second

// watchNames keeps a verified IP address for every member that has a host name. Two followers have no other reason to
// connect before the leader dies, and DNS may die with it.
func (s *Store) watchNames() {
	if s.cfg.Names == nil {
		return
	}
	var peers []Peer
	var due <-chan time.Time
	for {
		changed := s.fsm.state.View().WatchMembers()
		before := peers
		peers = s.namedPeers()
		s.contactNew(peers, before)
		if due == nil && len(peers) > 0 {
			due = wait.Coalesced(max(minFollowInterval, time.Duration(len(peers))*time.Second))
		}
		select {
		case <-changed:
		case <-due:
			due = nil
			s.followNames(peers)
		case <-s.closed:
			return
		}
	}
}

// namedPeers returns the other members whose address has a host name.
func (s *Store) namedPeers() (peers []Peer) {
	for _, id := range s.peerIDs() {
		if p, ok := s.peer(id); ok && resolve.Name(p.Address) != "" {
			peers = append(peers, p)
		}
	}
	return peers
}

// contactNew starts to connect to the peers that are not in before. Such a connection tells both ends an address of the other.
func (s *Store) contactNew(peers, before []Peer) {
	for _, p := range peers {
		if !slices.Contains(before, p) {
			s.spawn(func() {
				if conn, err := s.dial(s.ctx, p.ID, purposeCall); err == nil { // after a failure followNames retries
					conn.Close()
				}
			})
		}
	}
}

// followNames starts to resolve the names of the peers again.
func (s *Store) followNames(peers []Peer) {
	if s.excluded() != nil {
		return
	}
	for _, p := range peers {
		s.spawn(func() {
			ctx, cancel := context.WithTimeout(s.ctx, helloTime)
			defer cancel()
			resolve.Follow(ctx, s.cfg.Names, p.Address, s.link().opener(p, purposeCall))
		})
	}
}

// suggestSource makes the source of a member's connection a candidate for its name. A member that was offline during a join
// can then answer the new member without DNS.
func (s *Store) suggestSource(id string, source net.Addr) {
	peer, known := s.peer(id)
	if from, err := netip.ParseAddrPort(source.String()); known && err == nil {
		s.cfg.Names.Suggest(peer.Address, from.Addr())
	}
}
