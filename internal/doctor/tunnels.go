package doctor

import (
	"cmp"
	"context"
	"errors"
	"net/netip"
	"slices"
	"sync"

	"incusd/api"
	"incusd/internal/host/network"
	"incusd/internal/state"
)

// probeTunnels probes the tunnels of all overlays to the given members, concurrently. It skips the members that have not
// finished configuring a tunnel, and those with an unusable address, which the network's status reports.
func probeTunnels(ctx context.Context, view *state.View, own string, members []*state.Member) []api.TunnelReach {
	var all []*api.TunnelReach
	var probes sync.WaitGroup
	for _, o := range view.Overlays() {
		e, ok := view.Entity(o.NetworkID)
		if !ok || !e.IsOverlay() {
			continue
		}
		from := o.Tunnels[own].Addr()
		ready := func(id string) bool {
			at := o.Tunnels[id].Addr()
			usable := at.IsValid() && !at.IsLoopback() && at.Is4() == from.Is4()
			return e.Members[id].Revision == e.Revision && usable && (id == own || at != from)
		}
		for _, m := range members {
			host, ok := view.HostEndpoint(e.ID, m.ID)
			if !ok || !ready(own) || !ready(m.ID) {
				continue
			}
			to, err := netip.ParseAddr(cmp.Or(host.IPv4, host.IPv6))
			if err != nil {
				continue // the overlay has no subnet
			}
			reach := &api.TunnelReach{
				Network: e.Name, Member: m.Name, Address: o.Tunnels[m.ID].Address, Port: e.OverlayPort(), MTU: view.OverlayMTU(e),
			}
			all = append(all, reach)
			probes.Go(func() {
				probe, err := network.ProbeTunnel(ctx, e.Name, to, reach.MTU)
				reach.Reached, reach.PathMTU = probe.Reached, probe.MTU
				if errors.Is(err, network.ErrNoTunnel) {
					reach.Network = ""
				} else if err != nil {
					reach.Detail = err.Error()
				}
			})
		}
	}
	probes.Wait()
	var out []api.TunnelReach
	for _, reach := range slices.DeleteFunc(all, func(r *api.TunnelReach) bool { return r.Network == "" }) {
		out = append(out, *reach)
	}
	return out
}
