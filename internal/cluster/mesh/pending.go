package mesh

import (
	"context"
	"net/netip"
	"slices"
	"time"

	"incusd/api"
	"incusd/internal/base/collect"
	"incusd/internal/base/wait"
	"incusd/internal/doctor/hostcheck"
	"incusd/internal/state"
)

const (
	// linkPoll is the time between two attempts of AwaitLinks.
	linkPoll = 100 * time.Millisecond
	// firewallRetry is the time between two examinations of a firewall that drops the overlays' packets.
	firewallRetry = 10 * time.Second
	// lostAfter is after how many rounds without any answer a member has lost its links: enough to try each endpoint.
	lostAfter = 15
)

// A block is a firewall's rule against an overlay on the mesh, and the time at which it was found.
type block struct {
	obstacle api.Error
	found    time.Time
}

// confirmLinks ends the wait of this member if it is pending, its links carry the overlays' largest packets, and its
// firewall passes those, and the traffic within the overlays.
func (s *Service) confirmLinks(ctx context.Context, view *state.View) {
	self, isMember := view.Member(s.cfg.Store.ID())
	l, _, mtu := s.current()
	if !isMember || !self.MeshPending || self.MeshKeys.Key == "" || !l.exists() {
		return
	}
	others := collect.Filter(view.MeshMembers(), func(m *state.Member) bool { return m.ID != self.ID && !m.Offline })
	addressOf := func(m *state.Member) netip.Addr { return l.addressOf(m.MeshPeer()) }
	roundTrips, err := s.cfg.Host.Ping(ctx, l.addressOf(l.self), collect.Map(others, addressOf), min(mtu, view.NarrowestTunnel()))
	answering := collect.Filter(others, func(m *state.Member) bool {
		_, answered := roundTrips[addressOf(m)]
		return answered
	})
	reached := collect.Map(answering, func(m *state.Member) string { return m.ID })
	if err != nil || !view.IsLinked(self.ID, reached) {
		return
	}
	if last := s.block.Load(); last != nil && time.Since(last.found) < firewallRetry {
		return
	}
	obstacles := blockedTunnels(ctx, view, l)
	for _, b := range hostcheck.BlockedOverlays(ctx, view, self.ID, false) { // a limit on outbound traffic may be intended
		obstacles = append(obstacles, *api.Errorf(api.AddressUnreach, "%s", b.Cause).WithHint("%s", b.Remedy))
	}
	if len(obstacles) > 0 && !self.Witness {
		s.block.Store(&block{obstacles[0], time.Now()})
		return
	}
	s.block.Store(nil)
	s.markUp(collect.Map(answering, (*state.Member).MeshPeer))
	s.report(ctx, state.MeshReport{Reached: map[string][]string{self.ID: reached}})
}

// reportLoss tells the cluster when this member stops reaching all other hosts in the mesh, and when it reaches one again.
func (s *Service) reportLoss(ctx context.Context, view *state.View) {
	self, isMember := view.Member(s.cfg.Store.ID())
	if !isMember || self.Witness || self.MeshPending || !view.Has(state.FeatureDefaultMesh) {
		return
	}
	others, answering := view.LinkedHosts(self.ID), s.reachable(view, func(*link) bool { return true })
	isAlone := len(others) > 0 && !slices.ContainsFunc(others, func(m *state.Member) bool { return slices.Contains(answering, m) })
	s.roundsAlone++
	if !isAlone || !view.IsOutnumbered(self.ID) {
		s.roundsAlone = 0
	}
	if isLost := isAlone && (self.MeshLost || s.roundsAlone >= lostAfter); isLost != self.MeshLost {
		s.report(ctx, state.MeshReport{Lost: map[string]bool{self.ID: isLost}})
	}
}

// AwaitLinks blocks for pathTimeout at most while this new member is pending. Its error says what the links need.
func (s *Service) AwaitLinks(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, pathTimeout)
	defer cancel()
	for {
		view := s.cfg.Store.Local()
		self, isMember := view.Member(s.cfg.Store.ID())
		if !isMember || !self.MeshPending || !view.HasMesh() {
			return nil
		}
		s.talkNow.Notify()
		problem := ""
		if status := s.Status(); status != nil && status.Problem != "" {
			problem = ": " + status.Problem
		} else if b := s.block.Load(); b != nil {
			problem = ": " + withHint(&b.obstacle)
		}
		if problem != "" || !wait.Sleep(ctx, linkPoll) {
			return errPending(self, problem)
		}
	}
}

func errPending(self *state.Member, problem string) error {
	effect := "it gets no container or replica on an overlay"
	if self.Witness {
		effect = "the doctor reports it"
	}
	return api.Errorf(api.AddressUnreach, "This member has no links in the mesh yet%s. The overlays need UDP port %d open between all "+
		"members; until its links work, %s", problem, self.MeshPeer().UDPPort(), effect)
}
