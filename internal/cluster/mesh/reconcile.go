package mesh

import (
	"context"
	"errors"
	"maps"
	"net/netip"
	"slices"
	"time"

	"incusd/api"
	"incusd/internal/base/collect"
	"incusd/internal/host/wireguard"
	"incusd/internal/resolve"
	"incusd/internal/state"
)

// departureTime is how long a member that has left gracefully stays a peer, so that it learns of its departure.
const departureTime = 3 * time.Second

// A departure is a member that has left gracefully. It has no containers, and the overlays no longer accept its packets.
type departure struct {
	peer    api.MeshPeer
	address netip.AddrPort
	until   time.Time
}

func (s *Service) hasDeparted(p api.MeshPeer) bool {
	return slices.ContainsFunc(slices.Collect(maps.Values(s.departed)), func(d departure) bool { return d.peer == p })
}

// reconcile makes the record follow the cluster state, and the interface the record. The caller holds the lock.
func (s *Service) reconcile(ctx context.Context) error {
	id := s.cfg.Store.ID()
	view := s.cfg.Store.Local()
	if id != s.cfg.Store.ID() || !view.Loaded() {
		return nil // the database is being opened or replaced, which starts the next pass
	}
	s.settleInvitation(view.View)
	s.follow(view.View, id)
	if s.preflight != nil && (view.HasMesh() || time.Now().After(s.preflight.until)) {
		s.endPreflight()
	}
	if s.record.Key == "" && (s.preflight != nil || s.record.Directory.layoutFor(id).exists()) {
		s.record.Key, s.record.Epoch = wireguard.NewKey(), view.Cluster().MeshEpoch
	}
	if !s.desired().exists() {
		return s.tearDown(ctx)
	}
	// The record is saved first, so that the next start finds the interface. A full disk must not keep a removed member's entry.
	unsaved := s.save()
	err := s.apply(ctx)
	if slices.ContainsFunc(s.layout.peers, func(p api.MeshPeer) bool { return s.links[s.layout.addressOf(p)] == nil }) {
		s.probeNow.Notify()
	}
	port := uint16(s.layout.self.ClusterPort())
	s.cfg.Listen(collect.Map(s.layout.addressesOf(s.layout.self), func(a netip.Addr) string { return netip.AddrPortFrom(a, port).String() }))
	return errors.Join(unsaved, err)
}

// follow takes the directory from a view, unless the record has a newer one: the view may still be replaying the log.
func (s *Service) follow(view *state.View, id string) {
	next := directoryOf(view, id, s.cfg.Now())
	if s.record.Member == id && next.isOlderThan(s.record.Directory) {
		return
	}
	maps.DeleteFunc(s.departed, func(_ string, d departure) bool { return time.Now().After(d.until) })
	for member, address := range s.record.Directory.Members {
		if removed, ok := view.Removed(member); ok && removed.Graceful && member != id && s.record.Member == id {
			s.departed[member] = departure{s.record.Directory.layoutFor(member).self, address, time.Now().Add(departureTime)}
		}
	}
	if self, ok := view.Member(id); ok && self.MeshPending && self.MeshInvited == "" && s.record.Member != id {
		s.record = record{} // the keys of a former cluster, or of the member that this server is a copy of
	}
	s.record.Member, s.record.Directory = id, next
}

// desired returns the layout that the interface should have.
func (s *Service) desired() layout {
	if s.record.Invitation != nil {
		return s.invitedLayout()
	}
	l := s.record.Directory.withMoves(s.cfg.Local.Moved()).layoutFor(s.record.Member)
	switch {
	case !l.exists() && s.preflight != nil:
		return s.preflight.layout
	case !l.exists():
		return l
	case s.isClone(): // with the same key, it would take over the traffic of the member that it is a copy of
		return layout{prefix: l.prefix, self: l.self}
	}
	l.members = maps.Clone(l.members)
	for id, d := range s.departed {
		l.peers = append(l.peers, d.peer)
		l.members[id] = d.address
	}
	return l
}

func (s *Service) isClone() bool {
	reason := s.cfg.Excluded()
	return reason != nil && reason.Reason == api.MemberCopied
}

func (s *Service) privateKey() api.Secret {
	if s.record.Invitation != nil {
		return s.record.Invitation.Key
	}
	return s.record.Key
}

// apply makes the interface, and the paths to the members, match the desired layout.
func (s *Service) apply(ctx context.Context) error {
	l := s.desired()
	if !l.exists() {
		return nil
	}
	s.layout, s.mtu = l, s.interfaceMTU(l)
	s.forgetOthers()
	s.publishPaths()
	port := s.portToUse()
	s.device, s.problem = s.cfg.Host.Ensure(ctx, wireguard.Config{
		PrivateKey: s.privateKey(), Port: port, MTU: s.mtu, Prefix: l.prefix, Invited: state.InvitedPrefix(l.prefix),
		ClusterPort: l.self.ClusterPort(), FallbackPort: s.port.fallback(), Addresses: l.addressesOf(l.self),
	})
	if s.problem != nil {
		return s.problem
	}
	if s.device.LacksRules {
		s.layout.peers = collect.Filter(l.peers, func(p api.MeshPeer) bool { return p.Number != 0 })
	}
	unapplied := s.changePeers(planPeers(s.layout, s.device.Peers, s.record.Routes))
	s.problem = errors.Join(s.device.Problem, s.port.problem(), unapplied)
	return s.problem
}

// changePeers changes the entries of the interface. A server that may be a copy keeps those that it has: none after a boot.
func (s *Service) changePeers(changes []wireguard.Change) error {
	if s.mayBeCopy {
		return nil
	}
	return s.cfg.Host.Apply(changes)
}

// interfaceMTU follows the interface that has this server's cluster address, if that is an IP address of the host.
func (s *Service) interfaceMTU(l layout) int {
	own, _ := netip.ParseAddrPort(l.self.Address)
	underlay, _ := s.cfg.UnderlayMTU(own.Addr())
	return state.MeshMTU(underlay)
}

// forgetOthers drops what is known about the servers that are no peers. A failed join keeps the routes of the former cluster.
func (s *Service) forgetOthers() {
	current := collect.Set(collect.Map(s.layout.peers, s.layout.addressOf))
	maps.DeleteFunc(s.links, func(address netip.Addr, _ *link) bool { return !current[address] })
	if s.record.Invitation == nil {
		maps.DeleteFunc(s.record.Routes, func(address netip.Addr, _ route) bool { return !current[address] })
	}
}

func (s *Service) publishPaths() {
	paths := map[string]resolve.MeshPath{}
	for id, address := range s.layout.members {
		paths[id] = resolve.MeshPath{Address: address, HasDirect: s.record.Routes[address.Addr()].Direct}
	}
	delete(paths, s.record.Member) // a member that connects to itself tests its cluster address
	s.cfg.Names.SetMeshPaths(paths)
}

// tearDown removes the interface and the private keys, if there were any.
func (s *Service) tearDown(ctx context.Context) error {
	if s.layout.exists() || s.saved.Key != "" || s.saved.Invitation != nil {
		s.cfg.Names.SetMeshPaths(nil)
		s.cfg.Listen(nil)
		if err := s.cfg.Host.Remove(ctx); err != nil {
			return err
		}
	}
	s.record = record{Member: s.record.Member, Directory: s.record.Directory}
	s.layout, s.device, s.problem, s.rotation = layout{}, wireguard.Device{}, nil, ""
	s.port = portChoice{}
	clear(s.links)
	return s.save()
}
