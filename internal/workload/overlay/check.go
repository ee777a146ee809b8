package overlay

import (
	"cmp"
	"context"
	"fmt"
	"net/netip"
	"slices"
	"strconv"

	"incusd/api"
	"incusd/internal/resolve"
	"incusd/internal/state"
)

// CheckJoin rejects a join that would leave this server off an overlay. address is its cluster address, and configured its
// overlay.address. Entities that are no overlays pass.
func (p *Planner) CheckJoin(ctx context.Context, network api.JoinEntity, address, configured string) error {
	s := source{address: address, configured: configured, peers: network.Peers}
	problem := p.check(ctx, s)
	if problem == nil {
		return nil
	}
	return problem.WithHint("join with an address that the other members' tunnels reach, or add one to member_config: "+
		"{entity: network, name: %s, key: overlay.address, value: %s}", network.Name, p.suggestion(s))
}

// CheckAddress rejects a new cluster address that would take this member off an overlay.
func (p *Planner) CheckAddress(ctx context.Context, view *state.View, member, address string) error {
	for _, e := range hosted(view, member) {
		s := sourceOf(view, e, member)
		s.address = address
		if s.configured != "" {
			continue
		}
		if problem := p.check(ctx, s); problem != nil {
			return fmt.Errorf("network %q: %w", e.Name, problem.WithHint(
				"keep the tunnel on a usable address first: incus network set %s overlay.address=%s --target %s",
				e.Name, p.suggestion(s), view.MemberName(member)))
		}
	}
	return nil
}

// check returns the reason why the other members could not use the tunnel of a source; nil if none is known.
func (p *Planner) check(ctx context.Context, s source) *api.Error {
	if len(s.peers) == 0 {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, reportTimeout)
	defer cancel()
	tunnel, err := p.findTunnel(ctx, s)
	if err != nil {
		return api.Errorf(api.ConfigInvalid, "%v", err)
	}
	own, peers := tunnel.Addr(), s.peerTunnels()
	others := slices.DeleteFunc(slices.Clone(peers), func(peer netip.Addr) bool { return peer == own })
	switch {
	case !own.IsValid() || !slices.ContainsFunc(others, p.isRemote): // all members share this host, and need no tunnel
		return nil
	case own.IsLoopback():
		return api.Errorf(api.ConfigInvalid, "The tunnel address %s is a loopback address", own)
	case state.Outnumbered(own, peers):
		other := peers[slices.IndexFunc(peers, func(peer netip.Addr) bool { return peer.Is4() != own.Is4() })]
		return api.Errorf(api.ConfigInvalid, "The tunnel address %s has another IP version than the other members' tunnels, such as %s", own, other)
	case len(others) < len(peers):
		return api.Errorf(api.ConfigInvalid, "Another member has the tunnel address %s", own)
	}
	return nil
}

func (p *Planner) isRemote(address netip.Addr) bool {
	_, err := p.Host.UnderlayMTU(address)
	return err != nil
}

// suggestion returns a value for overlay.address that leads to the other members, or a placeholder.
func (p *Planner) suggestion(s source) string {
	peers := s.peerTunnels()
	usable := slices.DeleteFunc(slices.Clone(peers), func(peer netip.Addr) bool { return state.Outnumbered(peer, peers) })
	if from := p.Host.RouteSource(usable...); from.IsValid() && !slices.Contains(peers, from) {
		return from.String()
	}
	return "ADDRESS"
}

// Admit checks that the members can connect a new overlay, enables the mesh for it, and then calls create. The network may be
// pending, or a standard bridge. mtu is its bridge.mtu.
func (p *Planner) Admit(ctx context.Context, view *state.View, project, name, mtu string, create func() error) error {
	e, exists := view.Network(project, name)
	if !exists || e.Deleting {
		e = &state.Entity{}
	}
	if view.AllowsClearText() {
		if err := p.checkVersions(ctx, view, e, name); err != nil {
			return err
		}
		return create()
	}
	if slices.ContainsFunc(view.Hosts(), func(m *state.Member) bool { return e.Members[m.ID].Config["overlay.address"] != "" }) {
		return errPinned()
	}
	if err := checkMTU(view, e, mtu); err != nil {
		return err
	}
	undo, err := p.RequireMesh(ctx, view)
	if err != nil {
		return err
	}
	if err = create(); err != nil {
		undo()
	}
	return err
}

// CheckChange rejects a new overlay.address, or too large an MTU, for a network that runs over the mesh.
func CheckChange(view *state.View, e *state.Entity, before, after map[string]string) error {
	isNew := func(key string) bool { return after[key] != "" && after[key] != before[key] }
	switch {
	case !e.IsOverlay() || after["bridge.mode"] == "standard" || !view.UsesMesh(e):
		return nil
	case isNew("overlay.address"):
		return errPinned()
	case isNew("bridge.mtu"):
		return checkMTU(view, e, after["bridge.mtu"])
	}
	return nil
}

func checkMTU(view *state.View, e *state.Entity, value string) error {
	if mtu, _ := strconv.Atoi(value); mtu > view.MeshPayload(e) {
		return api.Errorf(api.ConfigInvalid, "The mesh carries an overlay's packets of up to %d bytes, not %d", view.MeshPayload(e), mtu).
			WithHint("omit bridge.mtu; or, to send the overlays' traffic in clear text, set %s=false", state.MeshEnabled)
	}
	return nil
}

// checkVersions rejects an overlay in clear text whose members have no IP version in common. A name that this host cannot resolve, or
// resolves to a loopback address, may have either version.
func (p *Planner) checkVersions(ctx context.Context, view *state.View, e *state.Entity, name string) error {
	ctx, cancel := context.WithTimeout(ctx, reportTimeout)
	defer cancel()
	var onlyIPv4, onlyIPv6 []*state.Member
	for _, m := range view.Hosts() {
		found, _ := p.Lookup.Addresses(ctx, cmp.Or(e.Members[m.ID].Config["overlay.address"], hostOf(m.Address)))
		switch {
		case len(found) == 0 || len(resolve.Remote(found)) < len(found):
		case !slices.ContainsFunc(found, netip.Addr.Is6):
			onlyIPv4 = append(onlyIPv4, m)
		case !slices.ContainsFunc(found, netip.Addr.Is4):
			onlyIPv6 = append(onlyIPv6, m)
		}
	}
	if len(onlyIPv4) == 0 || len(onlyIPv6) == 0 {
		return nil
	}
	version, fewer := "IPv4", onlyIPv6
	if len(onlyIPv4) < len(onlyIPv6) {
		version, fewer = "IPv6", onlyIPv4
	}
	hint := fmt.Sprintf("give %[1]s an %[2]s address: incus network set %[3]s overlay.address=ADDRESS --target %[1]s", fewer[0].Name, version, name)
	if _, defined := e.Members[fewer[0].ID]; !defined {
		hint = fmt.Sprintf("give %[1]s an %[2]s address: incus network create %[3]s overlay.address=ADDRESS --target %[1]s; "+
			"run that without the key for each other member", fewer[0].Name, version, name)
	}
	return api.Errorf(api.ConfigInvalid, "The tunnels of an overlay need one IP version, but %s has an IPv4 address and %s an IPv6 address",
		onlyIPv4[0].Name, onlyIPv6[0].Name).WithHint("%s, then repeat this command", hint)
}
