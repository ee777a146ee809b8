package merge

import (
	"fmt"
	"net/netip"
	"slices"

	"incusd/api"
	"incusd/internal/base/collect"
	"incusd/internal/host/network"
	"incusd/internal/state"
)

// A bridge that is created on a host takes over that host's traffic to its subnets. Each side's route table shows some of the
// routes that would be lost. The others lead through the LAN's router, and only a probe of the bridge's gateway shows them.

// Exposures are subnets of bridges in use that the other side of a join may reach through the LAN.
type Exposures []network.Exposure

// Gateways returns the addresses that the other side must probe.
func (all Exposures) Gateways() []netip.Addr {
	return collect.Filter(collect.Map(all, func(e network.Exposure) netip.Addr { return e.Gateway }), netip.Addr.IsValid)
}

// Judge adds a conflict to plan for each subnet whose gateway a host has reached. It adds a warning for each other one, unless that
// has NAT and all hosts have proved that no route leads to it. probes has the results by the host's name. owner is the side that has
// the bridges, such as "the cluster".
func (all Exposures) Judge(plan *api.JoinPlan, owner string, probes map[string]network.ProbeResults) {
	for _, e := range all {
		var hosts []string
		mayBeRouted := false
		for host, results := range probes {
			isReached, isKnown := results[e.Gateway]
			mayBeRouted = mayBeRouted || !isKnown
			if isReached {
				hosts = append(hosts, host)
			}
		}
		slices.Sort(hosts)
		subject := fmt.Sprintf("The subnet %s of %s's network %q", e.Subnet, owner, e.Network)
		remedy := fmt.Sprintf("first run on %s: incus network set %s bridge.mode=overlay", owner, e.Network)
		if len(hosts) > 0 {
			conflict := api.Errorf(api.Conflict, "%s is reachable from %s, where a new bridge would capture that traffic",
				subject, enumerate(hosts)).
				WithHint("to keep its containers reachable, %s; if %s belongs to another host, give the network another subnet",
					remedy, e.Gateway)
			plan.Conflicts = append(plan.Conflicts, *conflict)
		} else if !e.HasNAT {
			plan.Warnings = append(plan.Warnings, fmt.Sprintf("%s has no NAT, and each member gets its own bridge for it. "+
				"If other members must reach its containers, %s", subject, remedy))
		} else if mayBeRouted {
			plan.Warnings = append(plan.Warnings, fmt.Sprintf("%s did not answer a probe, which is normal unless the router leads it "+
				"to one host. If the other side reaches its containers that way, %s", subject, remedy))
		}
	}
}

func networkFrom(e *state.Entity) network.Network {
	return network.Network{Name: e.Name, Type: e.Type, Config: e.Config}
}

// listExported records the subnets of the server's bridge r, which the members get, if it is in use.
func (p *planner) listExported(r ref) {
	if !p.failed[r.String()] && len(p.usersOf(r)) > 0 {
		p.plan.Exported = append(p.plan.Exported, network.Exposures(network.Network{}, networkFrom(p.networks[r]))...)
	}
}

// checkClusterBridges reports the cluster's bridges that would capture a route of this server, and records the other ones in use.
func (p *planner) checkClusterBridges() {
	routes := collect.Filter(p.own.Routes, func(route network.Route) bool { // importNetwork compares the bridges with each other
		own := p.networks[ref{kindNetwork, api.DefaultProject, route.Link}]
		return own == nil || !isInSubnets(route.To.Addr(), own)
	})
	for _, theirs := range p.cluster.Entities(state.EntityNetwork) {
		if !theirs.Created || theirs.Deleting {
			continue
		}
		var before network.Network
		if own := p.networks[p.claimed[refOf(theirs)]]; own != nil && p.nameOf(refOf(own)) == theirs.Name {
			before = networkFrom(own)
		}
		if route, isCaptured := network.CapturedRoute(before, networkFrom(theirs), routes); isCaptured {
			conflict := api.Errorf(api.Conflict, "The cluster's network %q would take over this server's route to %s",
				theirs.Name, route).
				WithHint("delete that route if it is obsolete or leads to the cluster, or give the network another subnet")
			p.plan.Conflicts = append(p.plan.Conflicts, *conflict)
		} else if len(p.own.Instances) > 0 && p.isUsedInCluster(theirs) {
			p.plan.Received = append(p.plan.Received, collect.Filter(network.Exposures(before, networkFrom(theirs)), p.isRemote)...)
		}
	}
}

// isRemote reports whether a gateway is outside the server's own bridges, where one of its containers could answer a probe.
func (p *planner) isRemote(e network.Exposure) bool {
	return !slices.ContainsFunc(p.own.Networks, func(own state.Entity) bool { return isInSubnets(e.Gateway, &own) })
}

func (p *planner) isUsedInCluster(bridge *state.Entity) bool {
	for _, i := range p.cluster.Instances("") {
		_, devices := p.cluster.Expand(i)
		for _, device := range devices {
			if on := p.cluster.BridgeOf(i.Project, device); on != nil && on.ID == bridge.ID {
				return true
			}
		}
	}
	return false
}
