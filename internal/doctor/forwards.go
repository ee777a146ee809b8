package doctor

import (
	"context"
	"net/netip"
	"slices"
	"sync"

	"incusd/api"
	"incusd/internal/host/network"
	"incusd/internal/state"
)

// unansweredFunc returns the addresses that nothing answers for on a bridge; see network.Unanswered.
type unansweredFunc func(ctx context.Context, bridge string, addresses []netip.Addr) []netip.Addr

// deadTargets returns the targets of a member's forwards that lead nowhere from that member, and the forwards without a target.
// A target need not be an instance: it may be the host, a nested guest or a virtual address. So an address that no instance has
// is probed, on all bridges concurrently.
func (r *Reporter) deadTargets(ctx context.Context, view *state.View, own string) []api.DeadTarget {
	unanswered := network.Unanswered
	if r.Host == nil { // the daemon manages no bridge, on which anything could answer
		unanswered = func(_ context.Context, _ string, all []netip.Addr) []netip.Addr { return all }
	}
	networks := view.Entities(state.EntityNetwork)
	found := make([][]api.DeadTarget, len(networks))
	var probes sync.WaitGroup
	for n, e := range networks {
		if _, ok := e.Members[own]; ok {
			probes.Go(func() { found[n] = deadTargetsOn(ctx, view, e, own, unanswered) })
		}
	}
	probes.Wait()
	return slices.Concat(found...)
}

func deadTargetsOn(ctx context.Context, view *state.View, e *state.Entity, own string, unanswered unansweredFunc) (dead []api.DeadTarget) {
	forwards := slices.DeleteFunc(view.Forwards(e.ID), func(f *state.Forward) bool { return !f.AppliesTo(own) })
	if len(forwards) == 0 {
		return nil
	}
	assigned := assignedAddresses(view, e, own)
	var unknown []netip.Addr
	for _, f := range forwards {
		unknown = append(unknown, slices.DeleteFunc(f.Targets(), func(a netip.Addr) bool { return assigned[a.String()] })...)
	}
	silent := unanswered(ctx, e.Name, distinct(unknown))
	for _, f := range forwards {
		entry := api.DeadTarget{Project: e.Project, Network: e.Name, Listen: f.Listen, ClusterWide: f.MemberID == ""}
		targets := distinct(f.Targets())
		if len(targets) == 0 {
			dead = append(dead, entry)
		}
		for _, target := range targets {
			if slices.Contains(silent, target) {
				entry.Target = target.String()
				dead = append(dead, entry)
			}
		}
	}
	return dead
}

// assignedAddresses returns the addresses that belong to an instance or a member, among those that a member reaches on a bridge.
func assignedAddresses(view *state.View, e *state.Entity, own string) map[string]bool {
	assigned := map[string]bool{}
	if e.IsOverlay() {
		for _, endpoint := range view.Endpoints(e.ID) {
			assigned[endpoint.IPv4], assigned[endpoint.IPv6] = true, true
		}
		return assigned
	}
	for _, i := range view.InstancesOn(own) {
		for _, nic := range append(view.BridgedNICs(i, e, netip.IPv4Unspecified()), view.BridgedNICs(i, e, netip.IPv6Unspecified())...) {
			if i.Phase != state.InstanceDeleting {
				assigned[nic.Address.String()] = true
			}
		}
	}
	return assigned
}

// distinct sorts addresses in place, and removes the duplicates.
func distinct(addresses []netip.Addr) []netip.Addr {
	slices.SortFunc(addresses, netip.Addr.Compare)
	return slices.Compact(addresses)
}
