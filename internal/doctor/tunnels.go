package doctor

import (
	"cmp"
	"context"
	"errors"
	"net/netip"
	"slices"
	"sync"
	"time"

	"incusd/api"
	"incusd/internal/base/collect"
	"incusd/internal/host/network"
	"incusd/internal/state"
)

// probeTunnels probes the tunnels of all overlays to m, concurrently. It skips a tunnel that either member has not finished
// configuring, or whose address is unusable, which the network's status reports.
func probeTunnels(ctx context.Context, view *state.View, own string, m *state.Member, roundTrip time.Duration) []api.TunnelReach {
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
			isConfigured := e.Members[id].Revision == e.Revision && e.Members[id].Status != state.EntityUnavailable
			return isConfigured && usable && (id == own || at != from)
		}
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
			probe, err := network.ProbeTunnel(ctx, e.Name, to, reach.MTU, roundTrip)
			reach.Reached, reach.PathMTU = probe.Reached, probe.MTU
			if errors.Is(err, network.ErrNoTunnel) {
				reach.Network = ""
			} else if err != nil {
				reach.Detail = err.Error()
			}
		})
	}
	probes.Wait()
	all = slices.DeleteFunc(all, func(r *api.TunnelReach) bool { return r.Network == "" })
	return collect.Map(all, func(r *api.TunnelReach) api.TunnelReach { return *r })
}
