package findings

import (
	"slices"

	"incusd/api"
)

// withMesh connects all members by a working mesh, which carries the overlay net0.
func (e *Evidence) withMesh() *Evidence {
	e.Overlays = map[string]Overlay{"net0": {Mesh: true}}
	for _, m := range e.Members {
		m.Report.Mesh = &api.MeshMember{Name: m.Name, Interface: "iwg-" + m.Name, Implementation: api.MeshKernel, MTU: 1420}
		for _, p := range m.Report.Peers {
			m.Report.Mesh.Links = append(m.Report.Mesh.Links, api.MeshLink{To: p.Name, Up: true})
		}
	}
	return e
}

// meshDown makes a member's probes of other members fail.
func (e *Evidence) meshDown(from string, to ...string) *Evidence {
	links := e.member(from).Report.Mesh.Links
	for i, l := range links {
		links[i].Up = l.Up && !slices.Contains(to, l.To)
	}
	return e
}

// blockTunnel makes a member's probe of the tunnel of net0 fail.
func (e *Evidence) blockTunnel(from, to string) {
	report := e.member(from).Report
	report.Tunnels = append(report.Tunnels, api.TunnelReach{Network: "net0", Member: to, Port: 4789, MTU: 1350})
}
