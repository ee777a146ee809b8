package forwards

import (
	"context"
	"fmt"
	"net/netip"

	"incusd/api"
	"incusd/internal/base/collect"
	"incusd/internal/base/wait"
	"incusd/internal/config/support"
	"incusd/internal/raftstore"
	"incusd/internal/state"
)

// Float makes the forwards of a bridge that has just become an overlay cluster-wide, so that they follow their containers. It warns
// about each that stays with its member.
func (s *Service) Float(ctx context.Context, ref Ref, by *api.EventRequestor) error {
	view := s.cfg.Store.Local()
	network, all, err := List(view, ref)
	bound := collect.Filter(all, func(f *state.Forward) bool { return f.MemberID != "" })
	if err != nil || len(bound) == 0 || !network.IsOverlay() || !view.Cluster().Enabled {
		return err
	}
	for n, err := range wait.All(bound, func(f *state.Forward) error { return s.float(ctx, view, f, by) }) {
		if err != nil {
			support.Warn(ctx, []string{fmt.Sprintf("Forward %s stays on %s, and fails with it: %s",
				bound[n].Listen, view.MemberName(bound[n].MemberID), api.AsError(err).Message)})
		}
	}
	return s.await(ctx, state.ForwardKey{})
}

// float makes one forward cluster-wide, unless a host has or may have its address, a router leads it to one member, or a member could
// not serve it.
func (s *Service) float(ctx context.Context, view *raftstore.View, f *state.Forward, by *api.EventRequestor) error {
	listen, err := netip.ParseAddr(f.Listen)
	if err != nil {
		return err
	}
	for _, a := range s.inspectAll(ctx, view, state.ForwardKey{}, listen) {
		switch {
		case a.Err != nil && a.Member.ID == f.MemberID:
			return a.Err
		case a.Value.Local, a.Value.Neighbor != "":
			return api.Errorf(api.Conflict, "only an unused address can float")
		case a.Member.ID == f.MemberID && !a.Value.InSubnet: // an announcement does not change the route of a router
			return api.Errorf(api.Conflict, "its address is outside the LAN's subnet; "+
				"if the router leads it to any member that is up, create the forward again with %s=true and without --target",
				api.ForwardRedundantRouteKey)
		case a.Value.NoFirewall: // that member might announce the address, and drop its traffic
			return api.Errorf(api.DriverUnavailable, "nft is not installed%s", on(view, a.Member))
		}
	}
	return s.cfg.Propose(ctx, state.KindForwardFloat, state.ForwardFloat{Forward: f.ForwardKey}, by)
}
