package daemon

import (
	"context"
	"crypto/tls"
	"slices"

	"incusd/api"
	"incusd/internal/state"
	"incusd/internal/workload/failover"
	"incusd/internal/workload/forwards"
	"incusd/internal/workload/guard"
)

// openFailover constructs the service that maintains the leases.
func (d *Daemon) openFailover() {
	d.failover = failover.New(failover.Config{
		Env: d.env, Dir: d.cfg.Paths.Failover(), Ballast: d.ballast(), Guard: d.host.Guard,
		Links: d.hostLinks, Floating: forwards.FloatingAddresses,
		Stopped: func(id string) bool {
			now, err := d.host.Runtime.State(id)
			return err == nil && now.Status == api.Stopped
		},
		Obstacle: func(ctx context.Context, view *state.View, r *state.Replication) string {
			return d.replication.Obstacle(ctx, view, r)
		},
		OnRenewal: func() {
			d.instances.TriggerReconcile()
			d.forwarder.Refresh()
		},
		Own:  func() *tls.Certificate { return d.keys.ServerTLS() },
		Peer: d.peers.To, Names: d.names,
	})
}

// withdrawReleasedAddresses removes the floating addresses of the instances that a shutdown has released. The host may stay up.
func (d *Daemon) withdrawReleasedAddresses(ctx context.Context) {
	isReleased := func(r *state.Replication) bool { return r.Phase() == state.PhaseReleased }
	if !slices.ContainsFunc(d.current.Local().ReplicationsOn(d.current.ID()), isReleased) {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, handoverTimeout)
	defer cancel()
	if err := d.forwarder.Apply(ctx); err != nil {
		d.log.Warn("cannot withdraw the floating addresses of the protected instances", "err", err)
	}
}

func (d *Daemon) hostLinks(container string) (links []guard.Link, err error) {
	indexes, err := d.host.NICs.HostLinks(container)
	for name, index := range indexes {
		links = append(links, guard.Link{Name: name, Index: index})
	}
	return links, err
}
