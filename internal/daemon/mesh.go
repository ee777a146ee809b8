package daemon

import (
	"context"
	"net/netip"

	"incusd/api"
	"incusd/internal/cluster/mesh"
	"incusd/internal/state"
)

// buildMesh constructs the service for the WireGuard mesh.
func (d *Daemon) buildMesh() {
	d.mesh = mesh.New(mesh.Config{
		Env: d.env, Host: d.host.Mesh, Local: d.local, Names: d.names, Lookup: d.cfg.Lookup, UnderlayMTU: d.host.Networks.UnderlayMTU,
		Listen: d.listeners.SetMesh, Peer: d.peers.To, Direct: d.peers.Direct, Excluded: d.current.Excluded,
	})
}

// startMesh runs before the database is opened, because Raft may need the mesh.
func (d *Daemon) startMesh() error { return d.mesh.Start(d.ctx) }

// meshStatus is for the doctor, which is constructed before the service.
func (d *Daemon) meshStatus() *api.MeshMember { return d.mesh.Status() }

func (d *Daemon) isMeshEndpoint(address netip.Addr) bool { return d.mesh.IsEndpoint(address) }

func (d *Daemon) syncMesh(ctx context.Context) { d.mesh.Sync(ctx) }

func (d *Daemon) requireMesh(ctx context.Context, view *state.View) (undo func(), err error) {
	return d.mesh.Require(ctx, view)
}
