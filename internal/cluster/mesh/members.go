package mesh

import (
	"context"
	"math/rand/v2"
	"net/http"
	"time"

	"incusd/api"
	"incusd/internal/base/collect"
	"incusd/internal/host/wireguard"
	"incusd/internal/peer"
	"incusd/internal/state"
)

const (
	// directTimeout limits a test of a member's cluster address. It is repeated after directRetry if it has failed, and otherwise
	// after directInterval. At most maxDirectTests run at a time.
	directTimeout  = 3 * time.Second
	directRetry    = time.Minute
	directInterval = 10 * time.Minute
	maxDirectTests = 8
)

// DirectoryEndpoint asks a member for its Directory.
var DirectoryEndpoint = peer.Get[Directory]("/internal/cluster/mesh/directory")

// Directory serves DirectoryEndpoint.
func (s *Service) Directory() Directory {
	defer s.lock()()
	return s.record.Directory
}

// talk does the periodic work that needs other members' daemons.
func (s *Service) talk(ctx context.Context) {
	view := s.cfg.Store.Local()
	if !view.HasMesh() {
		return
	}
	if view.Leader == "" {
		s.roundsAlone = 0
		s.fetchDirectory(ctx, view.View)
		return
	}
	s.maintainKeys(ctx, view.View)
	s.confirmLinks(ctx, s.cfg.Store.Local().View) // with the keys that have just been published
	s.reportLoss(ctx, view.View)
	s.testDirectPaths(ctx, view.View)
}

// reachable returns the other members whose link is up, and for which isDue is true.
func (s *Service) reachable(view *state.View, isDue func(*link) bool) []*state.Member {
	defer s.lock()()
	return collect.Filter(view.MeshMembers(), func(m *state.Member) bool {
		observed, ok := s.links[s.layout.members[m.ID].Addr()]
		return ok && observed.failures == 0 && isDue(observed)
	})
}

// fetchDirectory asks a member for a newer directory. This member may have been offline while the leader has joined, or has
// changed its key or endpoint, and then receives no entries until it knows that.
func (s *Service) fetchDirectory(ctx context.Context, view *state.View) {
	members := s.reachable(view, func(*link) bool { return true })
	if len(members) == 0 {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	id := s.cfg.Store.ID()
	fetched, err := DirectoryEndpoint.Call(ctx, s.cfg.Peer, members[rand.IntN(len(members))], peer.None{})
	defer s.lock()()
	if err == nil && s.record.Member == id && s.record.Directory.isOlderThan(fetched) {
		s.record.Directory = fetched
		s.wake.Notify()
	}
}

// answersDirectly reports whether a member answers at its cluster address, outside the mesh.
func (s *Service) answersDirectly(ctx context.Context, m *state.Member) (bool, error) {
	ctx, cancel := context.WithTimeout(ctx, directTimeout)
	defer cancel()
	transport := s.cfg.Direct(m)
	defer transport.CloseIdleConnections()
	_, err := peer.Ping.Call(ctx, func(*state.Member) http.RoundTripper { return transport }, m, peer.None{})
	return err == nil, err
}

// testDirectPaths records which members this one reaches without the mesh. If the packets of such a member take a detour through a
// router's forwarded port, it moves them to the LAN.
func (s *Service) testDirectPaths(ctx context.Context, view *state.View) {
	due := collect.Filter(s.reachable(view, func(l *link) bool { return time.Now().After(l.directDue) }),
		func(m *state.Member) bool { return !m.Offline && !m.Stopping })
	results := peer.All(due[:min(len(due), maxDirectTests)], func(m *state.Member) (bool, error) { return s.answersDirectly(ctx, m) })
	defer s.lock()()
	for _, result := range results {
		p := result.Member.MeshPeer()
		address := s.layout.members[result.Member.ID].Addr()
		observed, isPeer := s.links[address]
		if !isPeer || ctx.Err() != nil {
			continue
		}
		known := s.record.Routes[address]
		known.Direct = result.Value
		collect.Put(&s.record.Routes, address, known)
		if !known.Direct {
			observed.directDue = time.Now().Add(directRetry)
			continue
		}
		observed.directDue = time.Now().Add(directInterval)
		_, hasEntry := s.device.Peers[p.Key]
		if lan := endpointsOf(p)[0].literal(); hasEntry && p.NextKey == "" && lan.Addr().IsPrivate() && !known.Endpoint.Addr().IsPrivate() {
			_ = s.changePeers([]wireguard.Change{{Key: p.Key, Addresses: s.layout.addressesOf(p), Endpoint: lan}}) // the other one works
		}
	}
}

// DirectEndpoint asks a member for the obstacles to working without the mesh.
var DirectEndpoint = peer.Get[[]api.Error]("/internal/cluster/mesh/direct")

// DirectObstacles serves DirectEndpoint.
func (s *Service) DirectObstacles(ctx context.Context) (obstacles []api.Error) {
	if _, err := s.cfg.ReadWithin(ctx, callTimeout); err == nil {
		s.Sync(ctx) // the preflight of a mesh that no pass has seen yet would outlast that mesh
	}
	view, id := s.cfg.Store.Local(), s.cfg.Store.ID()
	others := collect.Filter(view.MeshMembers(), func(m *state.Member) bool { return m.ID != id && !m.Offline })
	for _, result := range peer.All(others, func(m *state.Member) (bool, error) { return s.answersDirectly(ctx, m) }) {
		if m := result.Member; !result.Value {
			obstacles = append(obstacles, *api.Errorf(api.AddressUnreach, "%s reaches %s only over the mesh, and not at %s",
				view.MemberName(id), m.Name, m.Address).WithHint("connect their networks, or remove one of the two"))
		}
	}
	return obstacles
}
