package daemon

import (
	"context"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"sync"

	"incusd/api"
	"incusd/internal/base/collect"
	"incusd/internal/config"
	"incusd/internal/doctor"
	"incusd/internal/doctor/findings"
	"incusd/internal/doctor/metrics"
	"incusd/internal/host/storage"
	"incusd/internal/state"
)

// buildObservers constructs the doctor and the metrics.
func (d *Daemon) buildObservers() {
	spaces := sync.OnceValue(func() *doctor.PoolSpaces { // buildServices constructs its dependencies
		return &doctor.PoolSpaces{Meter: d.host.Pools, Pools: d.pools, LocalVolume: d.entities.LocalVolume}
	})
	d.monitor = doctor.NewHostMonitor(func(ctx context.Context) []api.HostProblem {
		id := d.current.ID()
		hostProblems := d.host.Check(ctx, d.current.Local().View, id)
		// At the end of a join, the host already follows the cluster's database.
		if join, isJoining := d.local.Join(); isJoining && join.Committing || id != d.current.ID() {
			hostProblems = nil
		}
		nearlyFull := spaces().Problems(ctx, d.current.Local().View, id)
		// The first problem of a pool becomes its warning, and a failing write matters more than the lack of space.
		return slices.Concat(hostProblems, d.poolProblems(), nearlyFull, d.listenerProblems(), d.subnetProblems(ctx))
	})
	own := &doctor.Reporter{
		Process: d.process, Begun: d.begun, Dir: d.cfg.Paths.Dir, Store: d.current.Store,
		Certificates: func() []api.MemberCertificate { return d.keys.Certificates() }, // openLocal loads the keys
		Addresses:    d.addressCheck(), PendingReboot: d.pendingReboot, Mesh: d.meshStatus, Now: d.cfg.Now,
		Outages:  func() []api.InstanceOutage { return d.instances.Status.Outages() },
		Withheld: func() []netip.Addr { return d.forwarder.Withheld() },
	}
	if d.cfg.Host == nil { // with a monitor, the Reporter also sends probes through the kernel's interfaces
		own.Host = d.monitor
	}
	d.doctor = doctor.New(doctor.Config{
		ID: d.current.ID, Report: own.Report, Contacts: d.current.Contacts, ProbeWrite: d.current.ProbeWrite,
		RoundTrip: d.current.RoundTrip, Peer: d.peers.To, Now: d.cfg.Now,
		Mark: func(ctx context.Context) (uint64, error) { return d.current.Store().Mark(ctx) },
		Digest: func(ctx context.Context, index uint64) (state.Digest, error) {
			return d.current.Store().Digest(ctx, index)
		},
		PlanEvacuation: func(ctx context.Context, view *state.View, m *state.Member, mode string) ([]api.ClusterEvacuationStep, error) {
			return d.evacuation.PlanOn(ctx, view, m, mode) // buildServices constructs it
		},
	})
	d.metrics = metrics.New(metrics.Config{
		ID: d.current.ID, Report: own.Local, Health: d.doctor.Health, Operations: d.operations.Len, Webhooks: d.publisher.Webhooks.Counts,
		Pools: func(ctx context.Context) map[string]storage.Space { return spaces().Measure(ctx) },
	})
}

// poolProblems returns what the probes and Pools.Maintain have found in pools that have not failed.
func (d *Daemon) poolProblems() (problems []api.HostProblem) {
	for _, p := range d.entities.DegradedPools() {
		problems = append(problems, api.HostProblem{
			Severity: api.SeverityWarning, Code: string(findings.PoolDegraded), PoolID: p.ID,
			Cause: fmt.Sprintf("the storage pool %q %s", p.Name, p.Cause), Remedy: p.Remedy,
		})
	}
	codes := map[storage.ProblemKind]findings.Code{storage.CleanupFailed: findings.PoolCleanup, storage.UnsafeEncryption: findings.ZFSEncryption}
	for _, p := range d.host.Pools.Problems() {
		problems = append(problems, api.HostProblem{
			Severity: api.SeverityWarning, Code: string(codes[p.Kind]), Cause: p.Cause, Remedy: p.Remedy, PoolID: p.PoolID,
		})
	}
	return problems
}

// listenerProblems returns one problem for all configured addresses that are not bound.
func (d *Daemon) listenerProblems() []api.HostProblem {
	causes := collect.Map(d.listeners.Unavailable(), error.Error)
	if len(causes) == 0 {
		return nil
	}
	return []api.HostProblem{{
		Severity: api.SeverityWarning, Code: string(findings.NotListening),
		Cause: "a configured address is unavailable: " + strings.Join(causes, "; "),
		Remedy: "add the address to the host or free its port, and the daemon binds it within a second; or configure another address, " +
			"the cluster's with incus admin cluster set-address ADDRESS",
	}}
}

func (d *Daemon) addressCheck() doctor.AddressCheck {
	return doctor.AddressCheck{Lookup: d.cfg.Lookup, Interfaces: d.cfg.Interfaces, ListensOnAll: d.listensOnAll}
}

func (d *Daemon) listensOnAll(address string) bool {
	return config.ListensOnAll(d.local.Config(), address)
}

// eventApplied publishes and counts an event of an applied log entry.
func (d *Daemon) eventApplied(e state.Event) {
	d.publisher.Applied(e)
	if e.Action == "cluster-member-added" {
		d.metrics.Joined()
	}
}

// publishEverywhere publishes a lifecycle event that is not in the replicated log on all members that can be reached.
func (d *Daemon) publishEverywhere(e state.Event) { d.rest.Relay(d.publisher.Lifecycle(e)) }

// operationChanged counts an update of a local operation, and publishes it on all members.
func (d *Daemon) operationChanged(project string, op api.Operation) {
	if op.StatusCode.IsFinal() {
		d.metrics.OperationEnded(op.StatusCode)
	}
	d.rest.Relay(d.publisher.Operation(project, op))
}

// Pulse is the watchdog's liveness check. It returns at once unless a lock that requests need is stuck. It does not
// depend on other members, since a restart cannot restore a lost quorum.
func (d *Daemon) Pulse() {
	d.current.Store().Health()
	d.operations.Len()
	d.local.Config()
}
