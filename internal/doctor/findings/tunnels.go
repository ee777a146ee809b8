package findings

import (
	"fmt"
	"maps"
	"slices"

	"incusd/api"
	"incusd/internal/shared/textfmt"
)

// A tunnelPath is a probed tunnel between two members that both respond.
type tunnelPath struct {
	from string
	api.TunnelReach
}

// tunnels reports, for each overlay, the tunnels that are blocked, too narrow or unverified. It ignores pairs of members
// that cannot connect at all, or whose link in the mesh is broken, which other findings cover.
func (d *diagnosis) tunnels() {
	byNetwork := map[string][]tunnelPath{}
	for _, m := range d.reported() {
		for _, t := range m.Report.Tunnels {
			connected := slices.ContainsFunc(m.Report.Peers, func(p api.PeerReach) bool { return p.Name == t.Member && p.Reached })
			other, _ := d.member(t.Member)
			if other.Report != nil && connected && !(d.Overlays[t.Network].Mesh && isMeshBroken(m, other)) {
				byNetwork[t.Network] = append(byNetwork[t.Network], tunnelPath{m.Name, t})
			}
		}
	}
	for _, name := range slices.Sorted(maps.Keys(byNetwork)) {
		var blocked, narrow, unverified []tunnelPath
		for _, p := range byNetwork[name] {
			switch {
			case p.Detail != "" || p.Reached && p.PathMTU == 0:
				unverified = append(unverified, p)
			case !p.Reached:
				blocked = append(blocked, p)
			case p.PathMTU < p.MTU:
				narrow = append(narrow, p)
			}
		}
		if len(blocked) > 0 {
			members, pairs := describePaths(blocked)
			where := "between the members' tunnel addresses, on the hosts and in the network"
			if d.Overlays[name].Mesh {
				where = "for IPv6 on the mesh's interfaces iwg*, in the hosts' firewalls only"
			}
			d.add(api.SeverityError, TunnelBlocked, members,
				fmt.Sprintf("The tunnel of network %s carries no traffic %s: UDP port %d is blocked", name, pairs, blocked[0].Port),
				fmt.Sprintf("allow UDP port %d in both directions %s; see docs/how-to/firewall.md", blocked[0].Port, where))
		}
		if len(narrow) > 0 {
			d.narrowTunnels(name, narrow)
		}
		if len(unverified) > 0 {
			members, pairs := describePaths(unverified)
			why := "a firewall filters ping"
			if detail := unverified[0].Detail; detail != "" {
				why = detail
			}
			d.add(api.SeverityNotice, TunnelUnchecked, members,
				fmt.Sprintf("The path MTU of network %s could not be checked %s: %s", name, pairs, why),
				"let the hosts' firewalls accept ICMP echo requests on the interfaces ivh*, and run this command again")
		}
	}
}

func (d *diagnosis) narrowTunnels(network string, paths []tunnelPath) {
	const minIPv4MTU, minIPv6MTU = 576, 1280
	members, pairs := describePaths(paths)
	p, overlay := slices.MinFunc(paths, func(a, b tunnelPath) int { return a.PathMTU - b.PathMTU }), d.Overlays[network]
	settings := fmt.Sprintf("bridge.mtu=%d", p.PathMTU)
	if p.PathMTU < minIPv6MTU && overlay.IPv6 {
		settings += " ipv6.address=none"
	}
	lower := fmt.Sprintf("run `incus network set %s %s`", network, settings)
	// The network is as narrow as IPv6 allows, and the limit is an interface of a member, whose kernel therefore handles
	// larger packets.
	if p.MTU == minIPv6MTU && p.PathMTU >= overlay.Payload && overlay.Payload > 0 {
		d.add(api.SeverityNotice, TunnelMTU, members,
			fmt.Sprintf("The tunnel of network %s carries only %d bytes %s, so larger packets up to the network's MTU of %d depend on "+
				"fragmentation or path MTU discovery", network, p.PathMTU, pairs, p.MTU), "to avoid that, "+lower)
		return
	}
	next := fmt.Sprintf("raise the MTU of the path between the members by %d bytes", p.MTU-p.PathMTU)
	if p.PathMTU >= minIPv4MTU {
		next = lower + ", or " + next
	}
	d.add(api.SeverityError, TunnelMTU, members,
		fmt.Sprintf("The tunnel of network %s drops packets of more than %d bytes %s, but the network's MTU is %d", network, p.PathMTU,
			pairs, p.MTU), next)
}

// describePaths returns the members at the ends of paths, and a phrase that names the first few pairs.
func describePaths(paths []tunnelPath) (members []string, phrase string) {
	const maxPairs = 4
	var pairs []string
	for _, p := range paths {
		members = append(members, p.from, p.Member)
		pairs = append(pairs, fmt.Sprintf("between %s and %s", min(p.from, p.Member), max(p.from, p.Member)))
	}
	slices.Sort(members)
	slices.Sort(pairs)
	pairs = slices.Compact(pairs)
	if len(pairs) > maxPairs {
		pairs = append(pairs[:maxPairs], "in "+textfmt.Count(len(pairs)-maxPairs, "more pair"))
	}
	return slices.Compact(members), list(pairs)
}
