package doctor

import (
	"context"
	"sync"
	"syscall"
	"time"

	"incusd/api"
	"incusd/buildinfo"
	"incusd/internal/doctor/findings"
	"incusd/internal/raftstore"
	"incusd/internal/state"
)

const (
	// probeTimeout limits the attempts to reach the other members, which run concurrently.
	probeTimeout = 700 * time.Millisecond
	// probedMembers is the largest cluster in which every member tries all others. Each attempt is a TLS handshake,
	// and their number grows with the square of the number of members.
	probedMembers = 16
)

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
	Now          func() time.Time
}

// Report reports about this member. It works without a quorum, and before the store is open. It tries to reach the
// other members, among them requester (an ID, which may be empty), and blocks for less than a second.
func (r *Reporter) Report(ctx context.Context, requester string) api.MemberReport {
	began, host := time.Now(), make(chan *api.MemberHost, 1)
	go func() { host <- r.Host.refresh(ctx) }()
	report := r.report(func(report *api.MemberReport, store *raftstore.Store) {
		if report.ID != "" {
			report.AddressProblem = r.Addresses.Problem(ctx, report.Address)
			report.ListensOnAll = r.Addresses.ListensOnAll(report.Address)
		}
		view := store.Local()
		members := probed(view, store.ID(), requester)
		var probes sync.WaitGroup
		defer probes.Wait()
		if r.Host != nil {
			probes.Go(func() { report.Tunnels = probeTunnels(ctx, view.View, store.ID(), members) })
		}
		probes.Go(func() { report.TemporaryAddress = r.Addresses.Temporary(ctx, report.Address) })
		probes.Go(func() { report.DeadTargets = r.deadTargets(ctx, view.View, store.ID()) })
		report.Peers = r.probe(ctx, store, members)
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
	if store := r.Store(); store != nil {
		view := store.Local()
		if m, ok := view.Member(store.ID()); ok && view.Cluster().Enabled {
			report.Name, report.ID, report.Address = m.Name, m.ID, m.Address
		}
		report.UnknownCaller = store.UnknownCaller()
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
		SnapshotIndex: h.SnapshotIndex, NoLeaderMS: h.NoLeader.Milliseconds(),
	}
	if h.Leader != "" {
		report.Raft.Leader = h.Leader // a member that joined while this one was offline has no name here
		if m, ok := view.Member(h.Leader); ok {
			report.Raft.Leader = m.Name
		}
	}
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

// probe opens a new connection to each of the members, concurrently.
func (r *Reporter) probe(ctx context.Context, store *raftstore.Store, members []*state.Member) []api.PeerReach {
	ctx, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()
	out := make([]api.PeerReach, len(members))
	var wg sync.WaitGroup
	for i, m := range members {
		wg.Go(func() {
			took, err := store.Probe(ctx, m.ID)
			out[i] = api.PeerReach{Name: m.Name, ID: m.ID, Address: m.Address, Reached: err == nil, TookMS: milliseconds(took)}
			if err == nil {
				return
			}
			out[i].Problem = findings.Problem(err)
			out[i].Detail = err.Error()
			if cause := r.Addresses.Lookup.Explain(ctx, m.Address, err); cause != "" {
				out[i].Problem, out[i].Detail = api.ReachFailed, cause
			}
		})
	}
	wg.Wait()
	return out
}

// space returns the free and total bytes of the file system that has dir; zeros if they cannot be read.
func space(dir string) (free, total uint64) {
	var s syscall.Statfs_t
	if err := syscall.Statfs(dir, &s); err != nil {
		return 0, 0
	}
	return s.Bavail * uint64(s.Bsize), s.Blocks * uint64(s.Bsize)
}
