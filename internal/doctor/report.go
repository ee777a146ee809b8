package doctor

import (
	"context"
	"errors"
	"net/netip"
	"slices"
	"sync"
	"syscall"
	"time"

	"incusd/api"
	"incusd/internal/base/collect"
	"incusd/internal/doctor/findings"
	"incusd/internal/raftstore"
	"incusd/internal/shared/buildinfo"
	"incusd/internal/shared/pathmtu"
	"incusd/internal/state"
)

// probedMembers is the largest cluster in which every member tries all others. Each attempt is a TLS handshake,
// and their number grows with the square of the number of members.
const probedMembers = 16

// A Reporter reports about this member.
type Reporter struct {
	// Process identifies this run of the daemon, which began at Begun.
	Process string
	Begun   time.Time
	// Dir is the state directory of the daemon.
	Dir string
	// Store returns nil until the replicated store is open.
	Store        func() *raftstore.Store
	Certificates func() []api.MemberCertificate
	Addresses    AddressCheck
	Host         *HostMonitor
	// PendingReboot, if set, returns the fields PendingReboot and CanReboot of a report.
	PendingReboot func() (string, bool)
	// Mesh, if set, returns the field Mesh of a report.
	Mesh func() *api.MeshMember
	// Withheld, if set, returns the field WithheldAddresses.
	Withheld func() []netip.Addr
	// Outages, if set, returns the field Outages.
	Outages func() []api.InstanceOutage
	Now     func() time.Time
}

// Report reports about this member. It works without a quorum, and before the store is open. It tries to reach the
// other members, among them requester (an ID, which may be empty), and blocks for less than a second on a fast network.
func (r *Reporter) Report(ctx context.Context, requester string) api.MemberReport {
	began, host := time.Now(), make(chan *api.MemberHost, 1)
	go func() { host <- r.Host.refresh(ctx) }()
	report := r.report(func(report *api.MemberReport, store *raftstore.Store) {
		if report.ID != "" {
			report.AddressProblem = r.Addresses.Problem(ctx, report.Address)
			report.ListensOnAll = r.Addresses.ListensOnAll(report.Address)
		}
		if r.Outages != nil {
			report.Outages = r.Outages()
		}
		view := store.Local()
		var probes sync.WaitGroup
		defer probes.Wait()
		probes.Go(func() { report.TemporaryAddress = r.Addresses.Temporary(ctx, report.Address) })
		probes.Go(func() { report.DeadTargets = r.deadTargets(ctx, view.View, store.ID()) })
		report.Peers, report.Tunnels = r.probeAll(ctx, store, probed(view, store.ID(), requester))
		report.RoundTripMS = new(milliseconds(store.RoundTrip()))
	})
	report.Host = <-host
	report.Time = r.Now()
	report.TookMS = milliseconds(time.Since(began))
	return report
}

// Local is Report without the network probes.
func (r *Reporter) Local() api.MemberReport {
	return r.report(func(*api.MemberReport, *raftstore.Store) {})
}

// report calls reach, which adds the results of the probes, if the store is open.
func (r *Reporter) report(reach func(*api.MemberReport, *raftstore.Store)) api.MemberReport {
	report := api.MemberReport{
		Version: api.Version, Build: buildinfo.Version(), CommandVersion: state.CommandVersion,
		UptimeSeconds: int64(time.Since(r.Begun).Seconds()), Process: r.Process,
		Certificates: r.Certificates(), Peers: []api.PeerReach{},
	}
	report.Disk.FreeBytes, report.Disk.TotalBytes = space(r.Dir)
	if r.PendingReboot != nil {
		report.PendingReboot, report.CanReboot = r.PendingReboot()
	}
	if store := r.Store(); store != nil {
		view := store.Local()
		if m, ok := view.Member(store.ID()); ok && view.Cluster().Enabled {
			report.Name, report.ID, report.Address = m.Name, m.ID, m.Address
		}
		report.UnknownCaller = store.UnknownCaller()
		if r.Mesh != nil {
			report.Mesh = r.Mesh()
		}
		if r.Withheld != nil {
			report.WithheldAddresses = collect.Map(r.Withheld(), netip.Addr.String)
		}
		report.NeverSynced = !store.Synced()
		if fenced := store.FenceReason(); fenced != nil {
			report.ShutOut, report.ShutOutReason = fenced.Message, fenced.Reason
		}
		reach(&report, store)
		describe(&report, view, store.Health())
	}
	return report
}

func describe(report *api.MemberReport, view *raftstore.View, h raftstore.Health) {
	report.Raft = &api.MemberRaft{
		State: h.State, Term: h.Term, LastIndex: h.LastIndex, CommitIndex: h.CommitIndex, AppliedIndex: h.AppliedIndex,
		SnapshotIndex: h.SnapshotIndex, NoLeaderMS: h.NoLeader.Milliseconds(), ElectionTimeoutMS: h.Election.Milliseconds(),
	}
	nameOf := func(id string) string {
		if m, ok := view.Member(id); ok {
			return m.Name
		}
		return id // a member that joined while this one was offline has no name here
	}
	report.Raft.Leader = nameOf(h.Leader)
	report.Voters = collect.Map(h.Voters, nameOf)
	for i, p := range report.Peers {
		answers := h.Answers[p.ID]
		report.Peers[i].Heartbeats = answers.Count
		report.Peers[i].HeartbeatP90MS = milliseconds(answers.P90)
	}
	report.Pauses = api.MemberPauses{Count: h.Pauses.Count, P90MS: milliseconds(h.Pauses.P90), P99MS: milliseconds(h.Pauses.P99)}
	w, disk := h.Writes, &report.Disk
	disk.Full = h.DiskFull
	disk.Writes = w.Count
	disk.P50MS = milliseconds(w.P50)
	disk.P99MS = milliseconds(w.P99)
	disk.MaxMS = milliseconds(w.Max)
	disk.StalledMS = milliseconds(w.Stalled)
}

// probed returns the members to try. In a small cluster these are all others. In a large one they are the voters, the
// stand-bys, and the requester.
func probed(view *raftstore.View, own, requester string) []*state.Member {
	all := view.Members()
	var out []*state.Member
	for _, m := range all {
		switch {
		case m.ID == own:
		case len(all) <= probedMembers, m.ID == requester, view.IsVoter(m.ID), m.Role != state.RoleSpare:
			out = append(out, m)
		}
	}
	return out
}

// probeAll probes the members concurrently: first a new connection to each, and then its tunnels.
func (r *Reporter) probeAll(ctx context.Context, store *raftstore.Store, members []*state.Member) ([]api.PeerReach, []api.TunnelReach) {
	peers, tunnels := make([]api.PeerReach, len(members)), make([][]api.TunnelReach, len(members))
	var wg sync.WaitGroup
	for i, m := range members {
		wg.Go(func() {
			peers[i] = r.probe(ctx, store, m)
			if r.Host != nil && peers[i].Reached {
				tunnels[i] = probeTunnels(ctx, store.Local().View, store.ID(), m, store.RoundTrip())
			}
		})
	}
	wg.Wait()
	return peers, slices.Concat(tunnels...)
}

func (r *Reporter) probe(ctx context.Context, store *raftstore.Store, m *state.Member) api.PeerReach {
	ctx, cancel := probeTimeout().Start(ctx, store.RoundTrip)
	defer cancel()
	took, err := store.Probe(ctx, m.ID)
	reach := api.PeerReach{Name: m.Name, ID: m.ID, Address: m.Address, Reached: err == nil, TookMS: milliseconds(took)}
	if err == nil {
		return reach
	}
	reach.Problem, reach.Detail = findings.Problem(err), err.Error()
	if stall, ok := errors.AsType[*pathmtu.StallError](err); ok && stall.DropsLarge {
		reach.DroppedMTU = stall.MTU
	} else if cause := r.Addresses.Lookup.Explain(ctx, m.Address, err); cause != nil {
		reach.Problem, reach.Detail, reach.Hint = api.ReachFailed, cause.Message, cause.Hint
	}
	return reach
}

// space returns the free and total bytes of the file system that has dir; zeros if they cannot be read.
func space(dir string) (free, total uint64) {
	var s syscall.Statfs_t
	if err := syscall.Statfs(dir, &s); err != nil {
		return 0, 0
	}
	return s.Bavail * uint64(s.Bsize), s.Blocks * uint64(s.Bsize)
}
