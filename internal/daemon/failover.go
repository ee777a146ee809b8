package daemon

import (
	"context"
	"crypto/tls"
	"slices"

	"incusd/api"
	"incusd/internal/raftstore"
	"incusd/internal/state"
	"incusd/internal/workload/failover"
	"incusd/internal/workload/forwards"
	"incusd/internal/workload/guard"
	"incusd/internal/workload/replication"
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

// releaser returns what follows the last rounds of a shutdown that is beginning. An earlier evacuation, as in a rollout, has already
// moved the instances that are to move, so the others wait for this member.
func (d *Daemon) releaser() replication.Releaser {
	if view := d.current.Local(); view.Loaded() {
		if self, ok := view.Member(d.current.ID()); ok && !self.RunsInstances() {
			return func(_ context.Context, _ string, lastRound func() error) error { return lastRound() }
		}
	}
	return d.failover.Release
}

// announceRetirement records the shutdown of a holder at its beginning. It takes nothing over from then on, and its containers
// may need minutes to stop. It keeps its vote, which the last rounds need.
func (d *Daemon) announceRetirement(ctx context.Context) {
	store := d.current.Store()
	if store == nil {
		return
	}
	view := store.Local()
	protects := func(r *state.Replication) bool { return r.Protection.Auto && r.Holder == store.ID() }
	if !view.Has(state.FeatureIntent) || !slices.ContainsFunc(view.ReplicationsOn(store.ID()), protects) {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, handoverTimeout)
	defer cancel()
	body := state.MemberStopping{ID: store.ID(), ShutDown: true}
	if _, err := raftstore.Propose(ctx, store, state.KindMemberStopping, d.cfg.Now(), nil, body); err != nil {
		d.log.Warn("cannot announce the shutdown; the instances whose replicas are here may still show as protected", "err", err)
	}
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
