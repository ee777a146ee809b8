package overlay

import (
	"cmp"
	"context"
	"net"
	"net/netip"
	"slices"

	"incusd/api"
	"incusd/internal/resolve"
	"incusd/internal/state"
)

// routedPeers is the number of other members whose routes are candidates for a tunnel address.
const routedPeers = 3

// A Planner determines this member's tunnel addresses, and checks changes that would leave a member off an overlay. A nil
// Planner accepts every change.
type Planner struct {
	Host Host
	// Lookup resolves a member's address if that is a host name.
	Lookup resolve.Func
	// ListensOnAll reports whether a wildcard listener covers a cluster address.
	ListensOnAll func(address string) bool
	// SyncMesh makes the interface of the mesh match the local view.
	SyncMesh func(context.Context)
	// RequireMesh is mesh.Service.Require.
	RequireMesh func(context.Context, *state.View) (undo func(), err error)
}

// A source is the input from which a tunnel is determined.
type source struct {
	member string
	// address is the member's cluster address; empty on a standalone server. configured is its overlay.address.
	address, configured string
	// mesh is the member's address in the mesh, if the overlay uses that.
	mesh     netip.Addr
	reported state.Tunnel
	peers    []api.OverlayPeer
}

func (s source) equal(other source) bool {
	return s.member == other.member && s.address == other.address && s.configured == other.configured &&
		s.mesh == other.mesh && s.reported == other.reported && slices.Equal(s.peers, other.peers)
}

func sourceOf(view *state.View, e *state.Entity, member string) source {
	s := source{member: member, configured: e.Members[member].Config["overlay.address"], peers: Peers(view, e, member)}
	s.mesh = view.MeshTunnel(e, member)
	if m, ok := view.Member(member); ok {
		s.address = m.Address
	}
	if row, ok := view.Overlay(e.ID); ok {
		s.reported = row.Tunnels[member]
	}
	return s
}

// Peers returns the members of an overlay without the one with the ID except; nil if e is no overlay, or uses the mesh.
func Peers(view *state.View, e *state.Entity, except string) (peers []api.OverlayPeer) {
	row, ok := view.Overlay(e.ID)
	if !ok || !e.IsOverlay() || view.UsesMesh(e) {
		return nil
	}
	for _, m := range view.Members() {
		tunnel, ok := row.Tunnels[m.ID]
		if !ok || m.ID == except {
			continue
		}
		// Until the member has reported, its tunnel address is known only if that is configured as an IP address.
		expected, err := netip.ParseAddr(cmp.Or(e.Members[m.ID].Config["overlay.address"], hostOf(m.Address)))
		if err == nil && tunnel.Address == "" {
			tunnel.Address = expected.String()
		}
		peers = append(peers, api.OverlayPeer{Address: m.Address, Tunnel: tunnel.Address})
	}
	return peers
}

// host returns the IP address or host name from which the tunnel address derives.
func (s source) host() string { return cmp.Or(s.configured, hostOf(s.address)) }

func hostOf(address string) string {
	host, _, _ := net.SplitHostPort(address) // a standalone server has no address
	return host
}

// peerTunnels returns the other members' tunnel addresses, except loopback addresses.
func (s source) peerTunnels() (tunnels []netip.Addr) {
	for _, peer := range s.peers {
		if address, err := netip.ParseAddr(peer.Tunnel); err == nil && !address.IsLoopback() {
			tunnels = append(tunnels, address)
		}
	}
	return tunnels
}

// mayBeTranslated reports whether a router may translate an address that this host lacks to it. An address that the host has had
// is only missing, such as that of a VPN that is down. Sending from another address would then bypass the VPN.
func (p *Planner) mayBeTranslated(s source, address netip.Addr) bool {
	wasOwn := s.reported.Addr() == address && !s.reported.Translated
	return !wasOwn && s.configured == "" && p.ListensOnAll(s.address)
}

// findTunnel returns this member's end of an overlay. Of several addresses it prefers those with the IP version of most
// other members, then the reported one, then IPv4, so that members whose names have both versions agree.
func (p *Planner) findTunnel(ctx context.Context, s source) (state.Tunnel, error) {
	if s.mesh.IsValid() {
		return p.meshTunnel(ctx, s)
	}
	if s.host() == "" {
		return state.Tunnel{}, nil
	}
	candidates, err := p.candidates(ctx, s)
	if err != nil || len(candidates) == 0 {
		return state.Tunnel{}, err
	}
	peers := s.peerTunnels()
	rank := func(address netip.Addr) int {
		switch {
		case state.Outnumbered(address, peers):
			return 2
		case address != s.reported.Addr():
			return 1
		}
		return 0
	}
	slices.SortStableFunc(candidates, func(a, b netip.Addr) int { return rank(a) - rank(b) })
	for _, address := range candidates {
		var mtu int
		if mtu, err = p.Host.UnderlayMTU(address); err == nil {
			return state.Tunnel{Address: address.String(), MTU: mtu}, nil
		}
	}
	public := candidates[0]
	if !p.mayBeTranslated(s, public) {
		return state.Tunnel{}, err
	}
	peers = slices.DeleteFunc(peers, func(peer netip.Addr) bool { return peer.Is4() != public.Is4() })
	mtu, _ := p.Host.UnderlayMTU(p.Host.RouteSource(append(peers, public)...)) // without a route the MTU is unknown
	return state.Tunnel{Address: public.String(), MTU: mtu, Translated: true}, nil
}

func (p *Planner) meshTunnel(ctx context.Context, s source) (state.Tunnel, error) {
	mtu, err := p.Host.UnderlayMTU(s.mesh)
	if err != nil { // the same log entry gives a new member its address and its overlays
		p.SyncMesh(ctx)
		mtu, err = p.Host.UnderlayMTU(s.mesh)
	}
	switch {
	case err != nil:
		return state.Tunnel{}, api.Errorf(api.Unavailable, "The interface of the mesh is missing").WithHint("see incus cluster mesh")
	case s.configured != "":
		return state.Tunnel{}, errPinned()
	}
	return state.Tunnel{Address: s.mesh.String(), MTU: mtu}, nil
}

func errPinned() error {
	return api.Errorf(api.ConfigInvalid, "The overlay runs over the mesh, where overlay.address has no effect").
		WithHint("leave that key unset; or, to send the overlays' traffic in clear text, set %s=false", state.MeshEnabled)
}

// candidates returns the addresses that the member's tunnel could have. There are none if it needs no tunnel.
func (p *Planner) candidates(ctx context.Context, s source) ([]netip.Addr, error) {
	found, err := p.Lookup.Addresses(ctx, s.host())
	if err != nil {
		return nil, api.Errorf(api.Unavailable, "Cannot resolve the member's address %q", s.host()).
			WithHint("fix the name's DNS record, or set the member's overlay.address")
	}
	remote := resolve.Remote(found)
	if len(remote) == len(found) || resolve.Name(s.address) == "" {
		return found, nil
	}
	// Only this host resolves its name to a loopback address. The others reach it where its packets to them come from.
	targets, routed := false, 0
	for _, peer := range s.peers {
		addresses, err := p.Lookup.Addresses(ctx, hostOf(peer.Address))
		addresses = resolve.Remote(addresses)
		targets = targets || err != nil || len(addresses) > 0
		before := len(remote)
		for _, address := range addresses {
			if from := p.Host.RouteSource(address); from.IsValid() {
				remote = append(remote, from)
			}
		}
		if len(remote) > before {
			routed++
		}
		if routed == routedPeers {
			break
		}
	}
	if targets && len(remote) == 0 {
		return nil, api.Errorf(api.Unavailable, "The member's address %q resolves to a loopback address, and there is no route to another member", s.host()).
			WithHint("fix the name in /etc/hosts, or set the member's overlay.address")
	}
	return remote, nil
}
