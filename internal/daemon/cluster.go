package daemon

import (
	"context"
	"crypto/x509"
	"sync"
	"time"

	"incusd/internal/cluster/identity"
	"incusd/internal/cluster/join"
	"incusd/internal/cluster/lifecycle"
	"incusd/internal/cluster/presence"
	"incusd/internal/doctor"
	"incusd/internal/doctor/findings"
	"incusd/internal/host/hardware"
	"incusd/internal/membership"
	"incusd/internal/raftstore"
	"incusd/internal/state"
	"incusd/internal/trust"
)

// buildCluster constructs the services that maintain this server's key, database and member row.
func (d *Daemon) buildCluster() {
	clock := identity.ClockCheck{
		Env: d.env, Started: d.begun,
		Offsets: func(ctx context.Context, members []*state.Member) []time.Duration {
			return d.doctor.ClockOffsets(ctx, members)
		},
	}
	d.renewer = identity.NewRenewer(d.keys, identity.RenewerConfig{
		BlockJoins:  func() (func(), error) { return d.lifecycle.BlockJoins() },
		ClockAgrees: clock.Agrees,
		OnInstall:   d.peers.Renew,
	})
	d.lifecycle = lifecycle.New(d.ctx, lifecycle.Config{
		Env:      d.env,
		Dir:      d.cfg.Paths.databases(),
		Current:  d.current,
		Local:    d.local,
		Endpoint: d.endpoint,
		Template: raftstore.Config{
			Host: d.monitor.Latest, OnWrite: d.metrics.Wrote, OnCommit: d.metrics.Committed,
			Timing: d.cfg.Timing, SnapshotEvery: d.cfg.SnapshotEvery, WrapLog: d.cfg.WrapLog, ApplyLag: d.cfg.ApplyLag,
			Reserve: d.cfg.Reserve, Ballast: d.ballast(), Lookup: d.cfg.Lookup, Names: d.names,
		},
		Membership:     d.cfg.Membership,
		Architecture:   hardware.Architecture(),
		CheckBootstrap: d.mesh.CheckBootstrap,
		Keys:           d.keys,
		RegenerateKey:  d.renewer.Regenerate,
		SettleKey:      d.renewer.SettleRejoin,
		Listeners:      d.listeners,
		Builder:        d.builder,
		JoinBuilder:    joinBuilder{d.builder, d},
		Importer:       d.newImporter(),
		Survey:         func(ctx context.Context) error { return d.refills.Survey(ctx) },
		ConfigLock:     d.settings,
		SetLocalConfig: d.settings.SetLocal,
		Dial:           d.dialServer,
		Mesh:           d.mesh,
		VerifyNames:    d.cfg.Interfaces != nil,
		Connect: func(address string, cert *x509.Certificate) join.Cluster {
			return join.NewRemote(address, d.peers.Pinned("", trust.Fingerprint(cert)))
		},
		OnLeader: func(ctx context.Context, store *raftstore.Store) {
			set := d.cfg.Membership
			set.ClockAgrees = clock.Agrees
			set.MemberWarnings = func(ctx context.Context) []state.Problem { return doctor.MemberWarnings(ctx, store) }
			set.PolledTypes = findings.PolledTypes()
			env := d.env
			env.Store = store // a term belongs to one database, even if that is replaced meanwhile
			var loops sync.WaitGroup
			defer loops.Wait()
			loops.Go(func() { membership.NewLeader(env, store, set).Run(ctx) })
			if env.AwaitFormat(ctx) {
				loops.Go(func() { d.rollouts.Lead(ctx) })
				loops.Go(func() { d.mesh.Lead(ctx) })
			}
		},
		OnEvent:   d.eventApplied,
		OnSwap:    d.databaseSwapped,
		OnFailure: d.storeFailed,
		Stopping:  d.stopping.Load,
	})
	d.clones = presence.CloneDetector{
		Database: d.current.Store, Peers: d.peers, KeyPair: d.keys.Server, Process: d.process, Dir: d.cfg.Paths.Dir, Checked: d.mesh.Confirm,
	}
	d.announcer = presence.NewAnnouncer(presence.Config{
		Env: d.env, Database: d.current.Store, Local: d.local, ConfigLock: d.settings, Listeners: d.listeners, Clones: d.clones,
		Addresses: d.addressCheck(), CheckTunnels: d.tunnels.CheckAddress,
	})
}
