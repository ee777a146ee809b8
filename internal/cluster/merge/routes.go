package merge

import (
	"fmt"

	"incusd/api"
	"incusd/internal/base/collect"
	"incusd/internal/host/network"
	"incusd/internal/state"
)

// A bridge that is created on a host takes over that host's traffic to its subnets. Each side's route table shows some of the
// routes that would be lost. The others lead through the LAN's router, and only the bridge's own keys suggest them.

func networkFrom(e *state.Entity) network.Network {
	return network.Network{Name: e.Name, Type: e.Type, Config: e.Config}
}

// checkExported reports a bridge of the server whose containers the members may reach through the LAN.
func (p *planner) checkExported(r ref, own *state.Entity) {
	subnet, family := network.ExposedSubnet(network.Network{}, networkFrom(own))
	if subnet.IsValid() && len(p.usersOf(r)) > 0 {
		p.conflict(r, api.Errorf(api.Conflict,
			"the LAN may route %s to this server, and each member's own bridge would capture that traffic", subnet).
			WithHint("on this server, %s", exposedHint(r.name, family)))
	}
}

func exposedHint(bridge, family string) string {
	return fmt.Sprintf("keep its containers reachable from all members: incus network set %s bridge.mode=overlay; "+
		"or, if no other host uses their addresses, set %[2]s.nat=true or %[2]s.routing=false, and unset %[2]s.routes", bridge, family)
}

// checkClusterBridges reports the cluster's bridges that would capture a subnet which this server reaches otherwise.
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
		subnet, family := network.ExposedSubnet(before, networkFrom(theirs))
		var conflict *api.Error
		if route, isCaptured := network.CapturedRoute(before, networkFrom(theirs), routes); isCaptured {
			conflict = api.Errorf(api.Conflict, "The cluster's network %q would take over this server's route to %s",
				theirs.Name, route).
				WithHint("delete that route if it is obsolete or leads to the cluster, or give the network another subnet")
		} else if subnet.IsValid() && len(p.own.Instances) > 0 && p.isUsedInCluster(theirs) {
			conflict = api.Errorf(api.Conflict,
				"The LAN may route %s to a member, and the cluster's network %q would capture that traffic here", subnet, theirs.Name).
				WithHint("in the cluster, %s", exposedHint(theirs.Name, family))
		}
		if conflict != nil {
			p.plan.Conflicts = append(p.plan.Conflicts, *conflict)
		}
	}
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
