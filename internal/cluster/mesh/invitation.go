package mesh

import (
	"context"
	"errors"
	"math"
	"net/netip"
	"slices"
	"strings"
	"time"

	"incusd/api"
	"incusd/internal/base/collect"
	"incusd/internal/config"
	"incusd/internal/host/wireguard"
	"incusd/internal/state"
)

const (
	// invitationTime limits the preflight of a join, which ends its invitation itself.
	invitationTime = 30 * time.Minute
	// visitTime is how long a client may use the mesh of a token. A member is disconnected from its own mesh meanwhile.
	visitTime = time.Minute
)

// An invitation is the mesh of a cluster that this server is joining. It is never changed, only replaced.
type invitation struct {
	Prefix netip.Prefix   `json:"prefix"`
	Self   api.MeshPeer   `json:"self"`
	Peers  []api.MeshPeer `json:"peers"`
	// Key derives from the token. OwnKey replaces it after the join.
	Key    api.Secret `json:"key"`
	OwnKey api.Secret `json:"own_key"`
	// until is zero after the join, and after a restart.
	until time.Time
}

// Accept connects this server to a mesh with the identity of a token, or updates its peers. address is the cluster address with
// which the server joins. Accept blocks until a member answers, and fails with api.AddressUnreach if none does.
func (s *Service) Accept(ctx context.Context, secret string, mesh *api.Mesh, address string) error {
	return s.connect(ctx, secret, mesh, address, invitationTime)
}

// Visit is Accept for a client that asks the cluster before a join, and may never begin one.
func (s *Service) Visit(ctx context.Context, secret string, mesh *api.Mesh, address string) error {
	return s.connect(ctx, secret, mesh, address, visitTime)
}

func (s *Service) connect(ctx context.Context, secret string, mesh *api.Mesh, address string, stay time.Duration) error {
	self := api.MeshPeer{Address: config.CanonicalAddress(address, config.DefaultPort), Port: mesh.Port}
	peers, err := s.invite(ctx, secret, mesh, self, stay)
	if err != nil || len(peers) == 0 {
		return err
	}
	silent, err := s.awaitPaths(ctx, peers, 1, state.MaxMeshMTU)
	if err == nil && len(silent) < len(peers) {
		return nil
	}
	defer s.Release(ctx)
	if err != nil {
		return err
	}
	addresses := strings.Join(collect.Map(peers, func(p api.MeshPeer) string { return p.Address }), ", ")
	return api.Errorf(api.AddressUnreach, "The mesh has no path between this server and the members in the join token (%s)", addresses).
		WithHint("the token may have expired or been revoked; see incus cluster list-tokens. Otherwise allow UDP port %d to the members in the "+
			"firewalls. If they are behind NAT, allow or forward UDP port %d to this server, and %s; or forward a port to each member, "+
			"and set its key cluster.mesh_endpoint", peers[0].UDPPort(), self.UDPPort(), reissueHint)
}

const reissueHint = "issue a new token with --address PUBLIC-ADDRESS[:PORT], and with --mesh-port PORT if this server must listen on another port"

// invite brings the interface up, and returns the peers. There are none if this server has joined with that token already.
func (s *Service) invite(ctx context.Context, secret string, mesh *api.Mesh, self api.MeshPeer, stay time.Duration) ([]api.MeshPeer, error) {
	prefix, err := netip.ParsePrefix(mesh.Prefix)
	isMember := func(p api.MeshPeer) bool { return p.Number > 0 && p.Key != "" }
	peers := collect.Filter(mesh.Peers, isMember)
	isPrefix := err == nil && prefix.Bits() == 48 && prefix == prefix.Masked() && prefix.Addr().IsPrivate()
	if !isPrefix || mesh.Port < 0 || mesh.Port > math.MaxUint16 {
		return nil, api.Errorf(api.TokenMalformed, "The mesh in the join token is invalid")
	}
	if len(peers) == 0 {
		return nil, api.Errorf(api.AddressUnreach, "The join token has no member's key of the mesh").WithHint("see incus cluster list-tokens")
	}
	identity := state.InvitedIdentity(prefix, secret)
	self.Invited = identity.Address.String()
	next := &invitation{
		Prefix: prefix, Self: self, Peers: peers, Key: identity.PrivateKey, OwnKey: wireguard.NewKey(), until: time.Now().Add(stay),
	}
	defer s.lock()()
	own, view := s.record.Directory.layoutFor(s.record.Member), s.cfg.Store.Local()
	_, isJoining := s.cfg.Local.Join()
	switch old := s.record.Invitation; {
	case own.self.Invited == next.Self.Invited:
		return nil, nil
	case old != nil && old.Key == next.Key:
		next.OwnKey = old.OwnKey
	case isJoining:
		return nil, api.JoinRunning
	case view.Leader != "" && len(own.peers) > 0:
		return nil, api.Errorf(api.AlreadyClustered, "This server is part of the mesh of a working cluster").
			WithHint("remove it there first: incus cluster remove %s", own.self.Name)
	}
	s.record.Invitation = next
	if err := s.reconcile(ctx); err != nil {
		s.expireInvitation(ctx)
		if errors.Is(err, api.AddressInUse) { // this server has no member's keys yet
			return nil, api.AsError(err).WithHint("free it, or choose another one with a new token: incus cluster add NAME --mesh-port PORT")
		}
		return nil, err
	}
	s.wake.Notify()
	return slices.Clone(peers), nil
}

// Obstacles returns the online members to which an invited server has no path.
func (s *Service) Obstacles(ctx context.Context, mesh *api.Mesh) (obstacles []api.Error) {
	online := collect.Filter(mesh.Peers, func(p api.MeshPeer) bool { return !p.Offline })
	silent, err := s.awaitPaths(ctx, online, len(online), state.MaxMeshMTU)
	if err != nil {
		return []api.Error{*api.AsError(err)}
	}
	return collect.Map(silent, func(p api.MeshPeer) api.Error { return *s.explainSilence(p, "this server", reissueHint) })
}

// Invited returns the public key that this server will have as a member, and the addresses of the members in the mesh, each as
// host:port. Both are empty unless Accept has connected it.
func (s *Service) Invited() (key string, addresses []string) {
	defer s.lock()()
	invited := s.record.Invitation
	if invited == nil {
		return "", nil
	}
	addresses = collect.Map(invited.Peers, func(p api.MeshPeer) string { return clusterAddress(invited.Prefix, p).String() })
	return wireguard.PublicKey(invited.OwnKey), addresses
}

// Refresh applies a change of the join's record at once.
func (s *Service) Refresh(ctx context.Context) {
	defer s.lock()()
	_ = s.reconcile(ctx) // the interface's loop logs a failure, and retries
}

// Release ends an invitation. Its mesh stays if the join has succeeded, or is not resolved yet.
func (s *Service) Release(ctx context.Context) {
	defer s.lock()()
	s.expireInvitation(ctx)
}

func (s *Service) expireInvitation(ctx context.Context) {
	if s.record.Invitation == nil {
		return
	}
	expired := *s.record.Invitation
	expired.until = time.Time{}
	s.record.Invitation = &expired
	_ = s.reconcile(context.WithoutCancel(ctx)) // the interface's loop logs a failure, and retries
	s.wake.Notify()
}

// invitedLayout returns the layout of the invitation. The members' IDs are known once the server has been admitted.
func (s *Service) invitedLayout() layout {
	invited := s.record.Invitation
	l := layout{prefix: invited.Prefix, self: invited.Self, peers: invited.Peers, members: map[string]netip.AddrPort{}}
	if join, ok := s.cfg.Local.Join(); ok {
		if join.Active {
			l.self.Number = join.Number
		}
		for _, member := range join.Peers {
			if p, ok := collect.Find(l.peers, func(p api.MeshPeer) bool { return p.Address == member.Address }); ok && member.ID != "" {
				l.members[member.ID] = clusterAddress(l.prefix, p)
			}
		}
	} else if s.layout.prefix == l.prefix {
		l.members = s.layout.members // the join is replacing the database
	}
	return l
}

// settleInvitation gives this member the keys of its invitation once it has joined, and drops an invitation that has ended.
func (s *Service) settleInvitation(view *state.View) {
	invited := s.record.Invitation
	if invited == nil {
		return
	}
	_, isJoining := s.cfg.Local.Join() // first, because the end of a join deletes its record and changes Current in one transaction
	current, _ := s.cfg.Local.Current()
	self, hasRow := view.Member(current.ID)
	_, isRemoved := view.Removed(current.ID)
	isSettled := hasRow && self.State == state.MemberActive || isRemoved // otherwise the view is behind, or of the former database
	switch {
	case isSettled && hasRow && self.MeshInvited == invited.Self.Invited:
		s.record = record{Key: invited.Key, KeyIsInvited: true, NextKey: invited.OwnKey, Epoch: view.Cluster().MeshEpoch, Routes: s.record.Routes}
		s.talkNow.Notify()
	case isSettled && !isJoining && time.Now().After(invited.until):
		s.record.Invitation = nil
		if invited.Prefix.String() != s.record.Directory.Prefix {
			s.cfg.Host.Unroute(invited.Prefix)
		}
	}
}
