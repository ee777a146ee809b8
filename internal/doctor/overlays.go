package doctor

import (
	"incusd/internal/doctor/findings"
	"incusd/internal/state"
	"incusd/internal/workload/egress"
)

// overlayOf returns the evidence about an overlay network.
func overlayOf(view *state.View, n *state.Entity) findings.Overlay {
	ipv6 := n.Config["ipv6.address"]
	out := findings.Overlay{IPv6: ipv6 != "" && ipv6 != "none", Payload: view.OverlayPayload(n), Mesh: view.UsesMesh(n)}
	if o, ok := view.Overlay(n.ID); ok && len(o.Tunnels) > 1 {
		out.Exposed = !out.Mesh && !view.AllowsClearText()
		if out.Exposed {
			out.Obstacles = view.MeshObstacles(n)
		}
		for _, m := range view.Members() {
			if egress.IsPublic(o.Tunnels[m.ID].Addr()) {
				out.Public = append(out.Public, m.Name)
			}
		}
	}
	return out
}
