package findings

import (
	"fmt"
	"maps"
	"slices"

	"incusd/api"
	"incusd/internal/base/collect"
)

// meshOverhead is the size of the IPv6, UDP and WireGuard headers around a packet of the mesh.
const meshOverhead = 80

// mesh returns the member's end of the mesh; the zero value if it has not reported one.
func (m Member) mesh() api.MeshMember {
	if m.Report == nil || m.Report.Mesh == nil {
		return api.MeshMember{}
	}
	return *m.Report.Mesh
}

// meshLink returns the result of the member's probes of another member; false if it has reported none.
func (m Member) meshLink(to Member) (api.MeshLink, bool) {
	return collect.Find(m.mesh().Links, func(l api.MeshLink) bool { return l.To == to.Name })
}

// missesInMesh reports whether the member's probes of another member fail.
func (m Member) missesInMesh(to Member) bool {
	l, probed := m.meshLink(to)
	return probed && !l.Up
}

// isMeshBroken reports whether a finding about the mesh explains why nothing passes it between two members.
func isMeshBroken(a, b Member) bool {
	return a.mesh().Problem != "" || b.mesh().Problem != "" || a.missesInMesh(b) && b.missesInMesh(a)
}

// meshMembers reports the problems of the members' own ends of the mesh.
func (d *diagnosis) meshMembers() {
	carriesOverlay := slices.ContainsFunc(slices.Collect(maps.Values(d.Overlays)), func(o Overlay) bool { return o.Mesh })
	var userspace []string
	for _, m := range d.reported() {
		end := m.mesh()
		if end.Problem != "" {
			next := fmt.Sprintf("fix the cause on %s; its log has the details (journalctl -u incus)", m.Name)
			if !carriesOverlay {
				next += ". No overlay needs the mesh: `incus config unset cluster.mesh` turns it off"
			}
			d.add(api.SeverityError, MeshProblem, []string{m.Name}, fmt.Sprintf("The mesh is not as configured on %s: %s", m.Name, end.Problem), next)
		}
		if end.Rotation != "" {
			d.add(api.SeverityNotice, MeshRotation, []string{m.Name},
				fmt.Sprintf("%s has not replaced its WireGuard key yet: %s", m.Name, end.Rotation),
				"the rotation continues by itself; if it waits for an offline member, start or remove that member")
		}
		if end.Implementation == api.MeshUserspace && carriesOverlay && !m.Witness {
			userspace = append(userspace, m.Name)
		}
	}
	if len(userspace) > 0 {
		d.add(api.SeverityNotice, MeshUserspace, userspace,
			fmt.Sprintf("%s %s the overlays with wireguard-go, which is slower than the kernel's WireGuard",
				list(userspace), verb(userspace, "encrypts", "encrypt")),
			"if the overlays are too slow, boot a kernel that has the module wireguard, such as Debian's")
	}
}

// meshLinks reports the links that are down between members that have both answered. It begins with the member that has the
// most, whose own firewall or router is probably the cause.
func (d *diagnosis) meshLinks() {
	members := slices.DeleteFunc(d.reported(), func(m Member) bool { return m.Fenced || m.selfFenced() || m.mesh().Problem != "" })
	down := map[string][]Member{}
	for _, m := range members {
		down[m.Name] = collect.Filter(members, func(other Member) bool { return m.missesInMesh(other) && other.missesInMesh(m) })
	}
	slices.SortStableFunc(members, func(a, b Member) int { return len(down[b.Name]) - len(down[a.Name]) })
	done := map[string]bool{}
	for _, m := range members {
		done[m.Name] = true
		if peers := collect.Filter(down[m.Name], func(other Member) bool { return !done[other.Name] }); len(peers) > 0 {
			d.add(api.SeverityError, MeshLinkDown, append([]string{m.Name}, names(peers)...),
				fmt.Sprintf("The mesh is down between %s and %s, although they are running", m.Name, list(names(peers))),
				d.meshPathStep(m, peers)+". The hosts must also accept ping on the interfaces iwg*")
		}
		// A probe needs both directions, so the path works if m's own probes are answered.
		unanswered := names(collect.Filter(members, func(other Member) bool {
			back, _ := m.meshLink(other)
			return back.Up && other.missesInMesh(m)
		}))
		if len(unanswered) > 0 {
			d.add(api.SeverityWarning, MeshLinkDown, append([]string{m.Name}, unanswered...),
				fmt.Sprintf("%s reaches %s over the mesh, but does not answer the probes from there", m.Name, list(unanswered)),
				fmt.Sprintf("if a member has just started, retry in a few seconds; otherwise let the firewall of %s accept all traffic on %s",
					m.Name, m.mesh().Interface))
		}
	}
}

// meshPathStep returns the next step if the mesh has no path between m and peers. One reachable end of each link is enough.
func (d *diagnosis) meshPathStep(m Member, peers []Member) string {
	if moved, ok := collect.Find(append([]Member{m}, peers...), d.addressWrong); ok {
		return fmt.Sprintf("%s no longer has its address, so first run there: `incus admin cluster set-address ADDRESS`", moved.Name)
	}
	behindNAT := fmt.Sprintf("forward the port to it, and run `incus cluster set %s cluster.mesh_endpoint=HOST[:PORT]`", m.Name)
	if m.MeshEndpoint != "" {
		behindNAT = fmt.Sprintf("check that its cluster.mesh_endpoint, %s, is forwarded to that port", m.MeshEndpoint)
	}
	others := collect.Map(peers, func(p Member) string { return fmt.Sprintf("%s (UDP port %d)", p.Name, p.MeshPort) })
	return fmt.Sprintf("open UDP port %d of %s in its firewalls; if it is behind NAT, %s. Or do the same for %s",
		m.MeshPort, m.Name, behindNAT, list(others))
}

// meshConnectStep returns the next step if a member cannot connect to another one that runs; "" without a mesh. The cluster address
// of a member at another site is unreachable by design, so the step concerns the mesh.
func (d *diagnosis) meshConnectStep(from, to Member) string {
	l, probed := from.meshLink(to)
	_, port := splitAddress(to.Address)
	switch {
	case from.mesh().Problem != "" || to.mesh().Problem != "":
		return "fix the finding " + string(MeshProblem) + " first"
	case !probed:
		return ""
	case l.DropsLarge:
		return fmt.Sprintf("their link in the mesh drops large packets, so let the network carry UDP packets of %d bytes, or lower the MTU "+
			"of the interface with the cluster address at the narrow end", from.mesh().MTU+meshOverhead)
	case l.Up:
		return fmt.Sprintf("their link in the mesh is up, so let the firewalls of %s and %s accept TCP port %s on the interfaces iwg*",
			from.Name, to.Name, port)
	}
	return "their link in the mesh is down too: " + d.meshPathStep(to, []Member{from})
}

// meshCaveat returns an addition to the next step for a member that nobody reaches; "" unless its link in the mesh is down.
func (d *diagnosis) meshCaveat(m Member) string {
	by, _ := d.member(d.By)
	if !by.missesInMesh(m) {
		return ""
	}
	return fmt.Sprintf(". If %s runs at another site, only the mesh may reach it, and that link is down: %s",
		m.Name, d.meshPathStep(m, []Member{by}))
}

// unencrypted reports the overlays that send clear text although nobody has asked for that, or between public addresses.
func (d *diagnosis) unencrypted() {
	const enable = "`incus config set cluster.mesh=true`"
	for _, name := range slices.Sorted(maps.Keys(d.Overlays)) {
		o := d.Overlays[name]
		cause := fmt.Sprintf("Network %s is neither encrypted nor authenticated", name)
		switch {
		case o.Exposed && len(o.Obstacles) > 0:
			first := o.Obstacles[0]
			d.add(api.SeverityError, OverlayUnencrypted, nil, fmt.Sprintf("%s. %s", cause, first.Message),
				first.Hint+"; or keep the clear text with `incus config set cluster.mesh=false`")
		case o.Exposed:
			d.add(api.SeverityError, OverlayUnencrypted, nil, cause,
				"it moves to the mesh by itself once the store format is raised, all servers have the kernel's WireGuard, and UDP at their "+
					"cluster ports is open. "+enable+" does that now, or lists the obstacles; `cluster.mesh=false` keeps the clear text")
		case !o.Mesh && len(o.Public) > 0:
			d.add(api.SeverityNotice, OverlayUnencrypted, o.Public, cause+", and its tunnel has a public address on "+list(o.Public),
				"to encrypt it, run "+enable)
		}
	}
}
