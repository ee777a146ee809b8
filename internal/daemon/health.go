package daemon

import (
	"context"
	"crypto/x509"

	"incusd/api"
	"incusd/internal/doctor"
	"incusd/internal/hostcheck"
	"incusd/internal/metrics"
	"incusd/internal/raftstore"
	"incusd/internal/trust"
)

// buildObservers makes the services that report how this member and the others are.
func (d *Daemon) buildObservers() {
	if d.cfg.Runtime == nil {
		checker := hostcheck.New(func() error { return d.cfg.Runtime.Check() }) // openMachine creates the runtime
		d.host = doctor.NewHostMonitor(func(ctx context.Context) []api.HostProblem {
			return checker.Check(ctx, d.current.Local().View, d.current.ID())
		})
	}
	own := &doctor.Reporter{
		Process: d.process, Begun: d.begun, Dir: d.cfg.Paths.Dir, Store: d.current.store.Load, Certificates: d.certificates,
		Addresses: d.ownAddresses(), Host: d.host, Now: d.cfg.Now,
	}
	d.doctor = doctor.New(doctor.Config{ID: d.current.ID, Report: own.Report, Contacts: d.contacts, Peer: d.peers.To, Now: d.cfg.Now})
	d.metrics = metrics.New(metrics.Config{ID: d.current.ID, Report: own.Local, Health: d.doctor.Health, Operations: d.operations.Len})
}

// certificates returns this server's own certificate and, in a cluster, the one that all members show.
func (d *Daemon) certificates() []api.MemberCertificate {
	out := []api.MemberCertificate{certificate(api.ServerCertificate, d.own.pair().Cert)}
	if pair := d.network.cluster(); pair != nil {
		out = append(out, certificate(api.ClusterCertificate, pair.Cert))
	}
	return out
}

func certificate(kind string, cert *x509.Certificate) api.MemberCertificate {
	return api.MemberCertificate{Kind: kind, Fingerprint: trust.Fingerprint(cert), NotBefore: cert.NotBefore, NotAfter: cert.NotAfter}
}

// contacts returns what the leader knows about its connections to the members.
func (d *Daemon) contacts(ctx context.Context) (raftstore.Contacts, error) {
	store, err := d.current.get()
	if err != nil {
		return raftstore.Contacts{}, err
	}
	return store.Contacts(ctx), nil
}

// ownAddresses returns the check for which addresses this machine has.
func (d *Daemon) ownAddresses() doctor.AddressCheck {
	return doctor.AddressCheck{Lookup: d.cfg.Lookup, Interfaces: d.cfg.Interfaces}
}

// Pulse returns at once, unless one of the locks is stuck that requests need. It does not depend on other members: a
// restart mends no lost quorum.
func (d *Daemon) Pulse() {
	d.current.store.Load().Health()
	d.operations.Len()
	d.local.Config()
}
