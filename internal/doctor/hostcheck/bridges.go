package hostcheck

import (
	"cmp"
	"context"
	"maps"
	"net/netip"
	"os"
	"slices"

	"incusd/api"
	"incusd/internal/doctor/findings"
	"incusd/internal/host/firewall"
	"incusd/internal/host/network"
	"incusd/internal/state"
	"incusd/internal/workload/forwards"
)

// checkBridges checks the firewall for the managed bridges that the member has finished configuring.
func (c *Checker) checkBridges(ctx context.Context, view *state.View, member string) (problems []api.HostProblem) {
	var bridges []firewall.Bridge
	ids, filtered := map[string]string{}, c.acls.FilteredBridges()
	for _, e := range view.Entities(state.EntityNetwork) {
		part := e.Members[member]
		if network.TraitsOf(e.Type).OwnsBridge && !e.Deleting && part.Status == state.EntityCreated && part.Revision == e.Revision {
			bridge := bridgeOf(e)
			bridge.Filtered = slices.Contains(filtered, e.Name)
			bridge.Tunnel = tunnelOf(view, e, member)
			bridge.Published = publications(view, e, member)
			bridges = append(bridges, bridge)
			ids[e.Name] = e.ID
		}
	}
	blocks, err := c.firewall.Check(ctx, bridges)
	if err != nil {
		return problem(api.SeverityNotice, findings.HostUnchecked, "the firewall could not be checked: "+err.Error(),
			"check that `nft --json list ruleset` and `iptables-legacy-save` work")
	}
	for _, b := range blocks {
		p := api.HostProblem{
			Severity: api.SeverityWarning, Code: string(findings.FirewallBlocks), NetworkID: ids[b.Bridge], Cause: b.Cause,
			Remedy: b.Remedy,
		}
		if b.InUse {
			p.Severity = api.SeverityError
		}
		problems = append(problems, p)
	}
	return problems
}

// BlockedOverlays returns what the firewall of this host, which is that of member, drops of the traffic within the overlays and, with
// outbound, of their traffic to other networks. It returns nothing if the firewall cannot be read, which the doctor reports.
func BlockedOverlays(ctx context.Context, view *state.View, member string, outbound bool) []firewall.Block {
	// Docker sets this, and the forward chains then see the traffic within every bridge. It is missing without br_netfilter.
	filtersBridges, _ := os.ReadFile("/proc/sys/net/bridge/bridge-nf-call-iptables")
	var bridges []firewall.Bridge
	for _, e := range view.Entities(state.EntityNetwork) {
		if !e.IsOverlay() || e.Members[member].Status != state.EntityCreated {
			continue
		}
		bridge := bridgeOf(e)
		bridge.Filtered = string(filtersBridges) == "1\n"
		for i, subnet := range bridge.Subnets {
			bridge.Subnets[i].Routed = subnet.Routed && outbound
		}
		bridges = append(bridges, bridge)
	}
	blocks, _ := new(firewall.Checker).Check(ctx, bridges)
	return blocks
}

func bridgeOf(e *state.Entity) firewall.Bridge {
	bridge, config := firewall.Bridge{Name: e.Name}, network.Normalize(e.Type, e.Config)
	for _, family := range []string{"ipv4", "ipv6"} {
		if gateway, err := netip.ParsePrefix(config[family+".address"]); err == nil {
			bridge.Subnets = append(bridge.Subnets, firewall.Subnet{
				Gateway: gateway, DHCP: config[family+".dhcp"] != "false", Routed: config[family+".routing"] != "false",
				NAT: config[family+".nat"] == "true",
			})
		}
	}
	return bridge
}

// tunnelOf returns the member's end of an overlay; the zero value if it has none.
func tunnelOf(view *state.View, e *state.Entity, member string) firewall.Tunnel {
	o, ok := view.Overlay(e.ID)
	if !ok || !e.IsOverlay() {
		return firewall.Tunnel{}
	}
	local, err := netip.ParseAddr(o.Tunnels[member].Address)
	if err != nil {
		return firewall.Tunnel{}
	}
	tunnel := firewall.Tunnel{Local: local, Port: e.OverlayPort()}
	for _, id := range slices.Sorted(maps.Keys(o.Tunnels)) {
		if peer, err := netip.ParseAddr(o.Tunnels[id].Address); err == nil && peer != local && !peer.IsLoopback() && peer.Is4() == local.Is4() {
			tunnel.Peers = append(tunnel.Peers, peer)
		}
	}
	return tunnel
}

// publications returns the first port of each port specification of the forwards whose traffic arrives at the member.
// Default targets are omitted: a firewall may well admit only some of their ports.
func publications(view *state.View, e *state.Entity, member string) (all []firewall.Publication) {
	for _, f := range view.Forwards(e.ID) {
		if cmp.Or(f.MemberID, forwards.Holder(view, f)) != member {
			continue
		}
		for _, p := range f.Ports {
			target, _ := netip.ParseAddr(p.TargetAddress) // validated
			ports, err := api.ParsePorts(cmp.Or(p.TargetPort, p.ListenPort))
			if err != nil {
				continue
			}
			published := firewall.Publication{Protocol: p.Protocol, Target: netip.AddrPortFrom(target, ports[0].First)}
			if endpoint, ok := view.EndpointAt(e.ID, target); ok && endpoint.MemberID != member {
				published.Link = network.HostLink(e.Name)
			}
			all = append(all, published)
		}
	}
	return all
}
