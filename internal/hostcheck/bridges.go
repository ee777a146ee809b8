package hostcheck

import (
	"context"
	"net/netip"

	"incusd/api"
	"incusd/internal/firewall"
	"incusd/internal/health"
	"incusd/internal/network"
	"incusd/internal/state"
)

// checkBridges checks the firewall for the managed bridges that the member has finished configuring.
func (c *Checker) checkBridges(ctx context.Context, view *state.View, member string) (problems []api.HostProblem) {
	var bridges []firewall.Bridge
	ids := map[string]string{}
	for _, e := range view.Entities(state.EntityNetwork) {
		if part := e.Members[member]; network.TraitsOf(e.Type).OwnsBridge && !e.Deleting && part.Status == state.EntityCreated && part.Revision == e.Revision {
			bridges, ids[e.Name] = append(bridges, bridgeOf(e)), e.ID
		}
	}
	blocks, err := c.firewall.Check(ctx, bridges)
	if err != nil {
		return problem(api.SeverityNotice, health.HostUnchecked, "the firewall could not be checked: "+err.Error(),
			"check that `nft --json list ruleset` and `iptables-legacy-save` work")
	}
	for _, b := range blocks {
		p := api.HostProblem{Severity: api.SeverityWarning, Code: string(health.FirewallBlocks), NetworkID: ids[b.Bridge], Cause: b.Cause, Remedy: b.Remedy}
		if b.InUse {
			p.Severity = api.SeverityError
		}
		problems = append(problems, p)
	}
	return problems
}

func bridgeOf(e *state.Entity) firewall.Bridge {
	bridge, config := firewall.Bridge{Name: e.Name}, network.Normalize(e.Type, e.Config)
	for _, family := range []string{"ipv4", "ipv6"} {
		if gateway, err := netip.ParsePrefix(config[family+".address"]); err == nil {
			bridge.Subnets = append(bridge.Subnets, firewall.Subnet{
				Gateway: gateway, DHCP: config[family+".dhcp"] != "false", Routed: config[family+".routing"] != "false", NAT: config[family+".nat"] == "true",
			})
		}
	}
	return bridge
}
