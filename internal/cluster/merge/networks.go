package merge

import (
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strings"

	"incusd/api"
	"incusd/internal/base/collect"
	"incusd/internal/config/proxyaddr"
	"incusd/internal/host/network"
	"incusd/internal/state"
	"incusd/internal/workload/entities"
)

// networksKey lists the networks that a restricted project may use.
const networksKey = "restricted.networks.access"

// addressKeys hold the gateway and the subnet of a bridge.
var addressKeys = []string{"ipv4.address", "ipv6.address"}

// nameNetworks gives a bridge a free name if its running containers would otherwise restart for the subnets of the cluster's
// namesake. A request that allows restarts, or names the bridge, gets what it has asked for.
func (p *planner) nameNetworks() {
	for _, own := range p.own.Networks {
		r := refOf(&own)
		theirs, exists := p.cluster.Network(own.Project, own.Name)
		if !exists || p.requested[r] || p.req.AllowRestart && !p.req.Suggest || !network.TraitsOf(own.Type).OwnsBridge {
			continue
		}
		_, overlaps := overlap(&own, theirs)
		isRunning := slices.ContainsFunc(p.usersOf(r), func(i *state.Instance) bool { return i.Running })
		isParent := slices.ContainsFunc(p.own.Networks, func(other state.Entity) bool { // that key would not follow the rename
			return other.Members[p.own.MemberID].Config["parent"] == own.Name
		})
		if isRunning && !overlaps && !isParent && len(changedSubnets(&own, theirs)) > 0 {
			p.renameAndList(r, p.freeBridgeName(r))
		}
	}
}

// freeBridgeName numbers the name of a bridge, so that incusbr0 becomes incusbr1. The member's name would not fit as a suffix.
func (p *planner) freeBridgeName(r ref) string {
	const maxName = 15
	projects := append(values(p.cluster.Projects()), p.own.Projects...) // one that lists the name would gain access
	stem := strings.TrimRight(r.name, "0123456789")
	for n := 1; ; n++ {
		number := fmt.Sprintf("%0*d", max(1, 2-len(stem)), n) // a name has at least two characters
		name := strings.ToValidUTF8(stem[:min(len(stem), maxName-len(number))], "") + number
		next := ref{r.kind, r.project, name}
		_, isTheirs := p.cluster.Network(r.project, name)
		_, isClaimed := p.claimed[next]
		isListed := slices.ContainsFunc(projects, func(project state.Project) bool { return listsNetwork(&project, name) })
		if !isTheirs && !isClaimed && !p.exists[next] && !isListed && !slices.Contains(p.own.Interfaces, name) {
			return name
		}
	}
}

func (p *planner) planNetworks() {
	for _, own := range p.own.Networks {
		r, w := refOf(&own), p.rewriterIn(own.Project)
		next := own
		next.Name = p.nameOf(r)
		next.Config = rewriteKey(own.Config, state.ACLsKey, w.acl)
		if theirs, exists := p.cluster.Network(own.Project, next.Name); exists {
			p.mergeNetwork(r, &next, theirs)
		} else {
			p.importNetwork(r, &next, w.needs)
		}
	}
}

// importNetwork creates a bridge of the server for all members. own has the names of the cluster.
func (p *planner) importNetwork(r ref, own *state.Entity, needs []string) {
	if !network.TraitsOf(own.Type).OwnsBridge {
		p.conflict(r, api.Errorf(api.Conflict, "the cluster has no network %q, and each member needs its own parent for one", own.Name).
			WithHint("create it in the cluster first: incus network create %s --type %s parent=INTERFACE --target MEMBER for each member, "+
				"and then without parent and --target", own.Name, own.Type))
		return
	}
	p.checkUsable(own)
	if slices.Contains(p.own.Interfaces, own.Name) {
		p.conflict(r, api.Errorf(api.Conflict, "this server has an interface %q", own.Name).WithHint("%s", r.renameHint("NAME")))
	}
	listing, isListed := collect.Find(p.cluster.Projects(), func(project *state.Project) bool { return listsNetwork(project, own.Name) })
	if isListed && own.IsIsolated() {
		p.conflict(r, api.Errorf(api.Conflict, "it is isolated, and the cluster's project %q would gain access to it", listing.Name).
			WithHint("remove %s from that project's %s; or %s", own.Name, networksKey, r.renameHint("NAME")))
	}
	for _, theirs := range p.cluster.Entities(state.EntityNetwork) {
		if subnet, overlaps := overlap(own, theirs); overlaps && !theirs.Deleting {
			p.conflict(r, api.Errorf(api.Conflict, "its subnet %s overlaps with the cluster's network %q", subnet, theirs.Name).
				WithHint("give one of them another subnet; or, to merge them, %s", r.renameHint(theirs.Name)))
		}
	}
	p.add(r, needs, state.JoinImport{Entity: &state.EntityRecover{
		ID: own.ID, Kind: own.Kind, Project: own.Project, Name: own.Name, Type: own.Type, Description: own.Description,
		Config: own.Config, CreatedAt: own.CreatedAt, MemberConfig: own.Members[p.own.MemberID].Config,
	}})
	p.plan.Conversions = append(p.plan.Conversions, entities.Conversion{From: own.ID, To: own.ID})
	p.listExported(r)
	if own.Name == r.name {
		p.describe(r, "is created on all members")
		return
	}
	p.describe(r, "keeps its subnet, and is created on all members as %q%s", own.Name, p.restartUsers(r, needsReplugging, ""))
}

// overlap returns a subnet of the bridge a that has addresses in common with the bridge b.
func overlap(a, b *state.Entity) (netip.Prefix, bool) {
	for _, key := range addressKeys {
		if subnet := gatewayOf(a, key).Masked(); subnet.Overlaps(gatewayOf(b, key)) {
			return subnet, true
		}
	}
	return netip.Prefix{}, false
}

// gatewayOf returns the address of a bridge with its prefix length; the zero value if it has none.
func gatewayOf(e *state.Entity, key string) netip.Prefix {
	gateway, _ := netip.ParsePrefix(e.Config[key])
	return gateway
}

// mergeNetwork makes a network of the server its part of the cluster's. own has the names of the cluster.
func (p *planner) mergeNetwork(r ref, own, theirs *state.Entity) {
	keys := differingKeys(own.Config, theirs.Config)
	// These keys protect the containers, or decide whom they reach.
	essential := collect.Filter(keys, func(key string) bool { return key == "vlan" || strings.HasPrefix(key, "security.") })
	switch {
	case !theirs.Created || theirs.Deleting:
		p.conflict(r, api.Errorf(api.Conflict, "the cluster's network %q is not complete", theirs.Name).
			WithHint("finish its creation or its deletion first"))
		return
	case own.Type != theirs.Type:
		p.conflict(r, api.Errorf(api.Conflict, "it has the type %s, and the cluster's network %q has the type %s", own.Type, theirs.Name, theirs.Type).
			WithHint("%s", r.renameHint("NAME")))
		return
	case len(essential) > 0:
		p.conflict(r, api.Errorf(api.Conflict, "it differs from the cluster's network %q in %s", theirs.Name, enumerate(essential)).
			WithHint("set the same values on both; or, to keep them apart, %s", r.renameHint("NAME")))
		return
	case theirs.IsIsolated() && p.addsTenants(r, theirs):
		p.conflict(r, api.Errorf(api.Conflict, "it would share the cluster's isolated network %q with other projects", theirs.Name).
			WithHint("to keep them apart, %s", r.renameHint("NAME")))
		return
	}
	p.keep(own, theirs)
	effect := "becomes this member's part of the cluster's network " + `"` + theirs.Name + `"`
	subnets := changedSubnets(own, theirs)
	if len(subnets) > 0 {
		effect = "takes the cluster's subnet " + enumerate(subnets)
		p.checkStaticAddresses(r, theirs)
		p.checkProxies(r, own, theirs)
		p.warnOfFormerAddresses(own, theirs)
	}
	p.warnOfFilters(r, theirs)
	if others := collect.Filter(keys, func(key string) bool { return !slices.Contains(addressKeys, key) }); len(others) > 0 {
		effect += ", with the cluster's values of " + enumerate(others)
	}
	if len(subnets) > 0 {
		effect += p.restartUsers(r, func(map[string]string) bool { return true }, ", with new addresses")
	} else if theirs.Name != r.name && network.TraitsOf(own.Type).OwnsBridge {
		effect += p.restartUsers(r, needsReplugging, "")
	}
	p.describe(r, "%s", effect)
}

func listsNetwork(project *state.Project, network string) bool {
	return slices.Contains(api.ParseList(project.Config[networksKey]), network)
}

// addsTenants reports whether a project of the server has the network r, and the cluster has not given it the network theirs. A
// project has r if it lists it or, where theirs is a tenant's, if it has a NIC there.
func (p *planner) addsTenants(r ref, theirs *state.Entity) (adds bool) {
	isStranger := func(project string) bool {
		merged, exists := p.cluster.Project(p.projectName(project))
		return !exists || !listsNetwork(merged, theirs.Name)
	}
	if slices.ContainsFunc(p.cluster.Projects(), func(project *state.Project) bool { return listsNetwork(project, theirs.Name) }) {
		p.eachDevice(func(i *state.Instance, _ string, device map[string]string) {
			on, _ := p.networkOf(i.Project, device)
			adds = adds || on == r && isStranger(i.Project)
		})
	}
	return adds || slices.ContainsFunc(p.own.Projects, func(own state.Project) bool { return listsNetwork(&own, r.name) && isStranger(own.Name) })
}

// changedSubnets describes the subnets of the bridge theirs that differ from those of own. Another gateway counts as a difference.
func changedSubnets(own, theirs *state.Entity) (subnets []string) {
	for _, key := range addressKeys {
		switch next := gatewayOf(theirs, key); {
		case next == gatewayOf(own, key):
		case next.IsValid():
			subnets = append(subnets, next.Masked().String())
		default:
			subnets = append(subnets, "without "+key)
		}
	}
	return subnets
}

// checkStaticAddresses reports the NICs on the network r whose addresses are outside the subnets of the cluster's bridge.
func (p *planner) checkStaticAddresses(r ref, theirs *state.Entity) {
	p.eachDevice(func(i *state.Instance, name string, device map[string]string) {
		if on, _ := p.networkOf(i.Project, device); on != r {
			return
		}
		for _, key := range addressKeys {
			static, err := netip.ParseAddr(state.WithoutPrefixLength(device[key]))
			if err == nil && !gatewayOf(theirs, key).Contains(static) {
				p.conflict(ref{kindInstance, i.Project, i.Name},
					api.Errorf(api.Conflict, "the address %s of its device %q is outside the cluster's network %q", static, name, theirs.Name).
						WithHint("unset the device's %s; or, to keep the subnet, %s", key, r.renameHint("NAME")))
			}
		}
	})
}

// checkProxies reports the proxy devices with an address in a subnet that the bridge own gives up.
func (p *planner) checkProxies(r ref, own, theirs *state.Entity) {
	p.eachDevice(func(i *state.Instance, name string, device map[string]string) {
		for _, key := range []string{"listen", "connect"} {
			if address, err := proxyaddr.Parse(device[key]); err == nil && isGivenUp(address.IP, own, theirs) {
				p.conflict(ref{kindInstance, i.Project, i.Name},
					api.Errorf(api.Conflict, "its device %q has the address %s, whose subnet is given up", name, address.IP).
						WithHint("remove the device, and add it again after the join; or, to keep the subnet, %s", r.renameHint("NAME")))
				return
			}
		}
	})
}

// isGivenUp reports whether an address belongs to the bridge own, and changes when that becomes a part of theirs.
func isGivenUp(address netip.Addr, own, theirs *state.Entity) bool {
	return slices.ContainsFunc(addressKeys, func(key string) bool {
		former, next := gatewayOf(own, key), gatewayOf(theirs, key)
		return former.Contains(address) && (!next.Contains(address) || address == former.Addr() && address != next.Addr())
	})
}

// usersOf returns the instance of each NIC on a network.
func (p *planner) usersOf(r ref) (users []*state.Instance) {
	p.eachDevice(func(i *state.Instance, _ string, device map[string]string) {
		if on, _ := p.networkOf(i.Project, device); on == r {
			users = append(users, i)
		}
	})
	return users
}

// needsReplugging reports whether a NIC cannot follow a rename of its bridge, because it is of another type, such as macvlan.
func needsReplugging(device map[string]string) bool {
	return device["network"] == "" && device["nictype"] != "bridged"
}

// restartUsers restarts the running instances with an affected NIC on a network, and returns the end of its line in the plan.
func (p *planner) restartUsers(r ref, isAffected func(device map[string]string) bool, outcome string) string {
	var users []string
	p.eachDevice(func(i *state.Instance, _ string, device map[string]string) {
		if on, _ := p.networkOf(i.Project, device); on != r || !isAffected(device) {
			return
		}
		p.restarts[i.ID] = true
		if i.Running {
			users = append(users, api.DataItem{Project: i.Project, Name: i.Name}.String())
		}
	})
	users = slices.Compact(users)
	switch len(users) {
	case 0:
		return ""
	case 1:
		return "; " + users[0] + " restarts" + outcome
	}
	return "; " + enumerate(users) + " restart" + outcome
}

func (p *planner) importForwards() {
	taken := map[string]bool{}
	for _, theirs := range p.cluster.Entities(state.EntityNetwork) {
		for _, f := range p.cluster.Forwards(theirs.ID) {
			taken[f.Listen] = true
		}
	}
	for _, f := range p.own.Forwards {
		r := ref{kindForward, "", f.Listen}
		own, _ := collect.Find(p.own.Networks, func(e state.Entity) bool { return e.ID == f.NetworkID })
		if taken[f.Listen] {
			p.conflict(r, api.Errorf(api.Conflict, "the cluster has a forward with that listen address").
				WithHint("delete one of them: incus network forward delete %s %s", own.Name, f.Listen))
		}
		w := p.rewriterIn(own.Project)
		theirs, exists := p.rehearsal.View().Network(own.Project, w.network(own.Name))
		if !exists {
			continue // the network has a conflict
		}
		p.checkTargets(r, &f, &own, theirs)
		f.NetworkID, f.Lessees = theirs.ID, nil      // the new member reports them again, once the cluster can store them
		if f.MemberID != "" || !theirs.IsOverlay() { // a floating address stays one
			f.MemberID = p.req.MemberID
		}
		if !p.cluster.Has(state.FeatureRoutedForwards) { // it becomes like the cluster's own forwards
			f.Config = maps.Clone(f.Config)
			delete(f.Config, api.ForwardRedundantRouteKey)
		}
		p.add(r, w.needs, state.JoinImport{Forward: &f})
	}
}

// checkTargets reports a forward of the bridge own that would not lead to the same instances on the bridge theirs.
func (p *planner) checkTargets(r ref, f *state.Forward, own, theirs *state.Entity) {
	for _, target := range f.Targets() {
		if p.lostAddresses[target] || !isInSubnets(target, theirs) {
			p.conflict(r, api.Errorf(api.Conflict, "its target %s does not keep that address on the cluster's network %q", target, theirs.Name).
				WithHint("delete it, and create it again after the join: incus network forward delete %s %s; or, to keep the subnet, %s",
					own.Name, f.Listen, refOf(own).renameHint("NAME")))
			return
		}
	}
}

func isInSubnets(address netip.Addr, bridge *state.Entity) bool {
	return slices.ContainsFunc(addressKeys, func(key string) bool { return gatewayOf(bridge, key).Contains(address) })
}
