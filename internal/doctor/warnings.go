package doctor

import (
	"cmp"
	"context"
	"slices"
	"sync"
	"time"

	"incusd/api"
	"incusd/internal/base/collect"
	"incusd/internal/doctor/findings"
	"incusd/internal/raftstore"
	"incusd/internal/state"
)

// MemberWarnings returns the warnings about slow members, full disks, blocked bridges, listeners and pools. It is for
// the leader, and costs one small call to each online member, on a connection that is open anyway.
// It blocks for as long as such a call may take.
func MemberWarnings(ctx context.Context, store *raftstore.Store) (seen []state.Problem) {
	view := store.Local()
	members := view.Members()
	evidence := findings.Evidence{Members: make([]findings.Member, len(members))}
	var wg sync.WaitGroup
	for i, m := range members {
		evidence.Members[i] = findings.Member{Name: m.Name, ID: m.ID, Offline: m.Offline}
		if m.Name == state.Standalone {
			evidence.Members[i].Name = thisServer
		}
		if !m.Offline {
			wg.Go(func() { evidence.Members[i].Report = shortReport(ctx, store, view, m) })
		}
	}
	wg.Wait()
	for _, s := range findings.Slow(evidence) {
		seen = append(seen, state.Problem{
			Type: state.WarnSlow, Member: s.Member, Entity: s.Cause, Severity: api.WarningModerate, Message: s.Text,
		})
	}
	for _, m := range evidence.Members {
		if m.Report == nil {
			seen = append(seen, unconfirmedWarnings(view, m.ID)...)
		} else {
			seen = append(seen, reportedWarnings(m.ID, m.Report)...)
		}
	}
	return seen
}

// unconfirmedWarnings returns the open warnings that stay while a member does not answer. Its slowness is measured by the leader.
func unconfirmedWarnings(view *raftstore.View, member string) (seen []state.Problem) {
	for _, kind := range findings.PolledTypes() {
		seen = append(seen, view.OpenWarnings(kind)...)
	}
	return slices.DeleteFunc(seen, func(p state.Problem) bool { return p.Member != member || p.Type == state.WarnSlow })
}

// reportedWarnings returns the warnings about a member's full disk and its host problems, one for each type and entity.
func reportedWarnings(member string, report *api.MemberReport) (seen []state.Problem) {
	if report.Disk.Full {
		seen = append(seen, state.Problem{
			Type: state.WarnDiskFull, Member: member, Severity: api.WarningHigh,
			Message: "No space left on the disk of the state directory; enlarge it, or delete unused images or files",
		})
	}
	if report.Host == nil {
		return seen
	}
	for _, p := range report.Host.Problems {
		kind, _ := collect.Find(findings.Catalog, func(k findings.WarningKind) bool { return string(k.Code) == p.Code })
		w := state.Problem{
			Type: kind.Type, Member: member, Entity: cmp.Or(p.NetworkID, p.PoolID), Severity: kind.HostSeverity,
			Message: p.Cause + "; " + p.Remedy,
		}
		if p.NetworkID != "" {
			w.Project = api.DefaultProject
		}
		if kind.Code == findings.PoolDegraded && p.Severity == api.SeverityError {
			w.Severity = api.WarningHigh
		}
		switch n := slices.IndexFunc(seen, func(s state.Problem) bool { return s.Type == w.Type && s.Entity == w.Entity }); {
		case kind.HostSeverity == "":
		case n < 0:
			seen = append(seen, w)
		case w.Severity == api.WarningHigh:
			seen[n].Severity = w.Severity
		}
	}
	return seen
}

// shortReport returns as much of a member's report as MemberWarnings needs; nil if the member does not answer.
func shortReport(ctx context.Context, store *raftstore.Store, view *raftstore.View, m *state.Member) *api.MemberReport {
	h, err := store.HealthOf(ctx, m.ID)
	if err != nil {
		return nil
	}
	report := &api.MemberReport{Host: h.Host}
	for id := range h.Answers {
		if other, ok := view.Member(id); ok && !other.Offline {
			report.Peers = append(report.Peers, api.PeerReach{Name: other.Name, ID: id})
		}
	}
	describe(report, view, h)
	return report
}

// warningsOf returns findings.Evidence.Warnings.
func warningsOf(view *state.View, now time.Time) []findings.Warning {
	problems := append(view.ReplicaProblems(now), view.FailoverProblems(now)...)
	replicaTypes := []string{state.WarnReplica, state.WarnReplicaDiffers, state.WarnDiverged, state.WarnFailover}
	for _, w := range view.Warnings() {
		if w.Status != api.WarningResolved && !slices.Contains(replicaTypes, w.Type) {
			problems = append(problems, w.Problem)
		}
	}
	return collect.Map(problems, func(p state.Problem) findings.Warning {
		if i, ok := view.Instance(p.Entity); ok {
			return findings.Warning{Problem: p, Instance: i.Name}
		}
		return findings.Warning{Problem: p}
	})
}

// warnedSlow returns what the warnings say about slow members with which the leader still has contact, by member ID.
func warnedSlow(view *raftstore.View) map[string][]findings.Slowness {
	slow := make(map[string][]findings.Slowness)
	for _, w := range view.OpenWarnings(state.WarnSlow) {
		if _, silent := view.Silent[w.Member]; view.HasQuorum() && !silent {
			slow[w.Member] = append(slow[w.Member], findings.Slowness{Member: w.Member, Cause: w.Entity, Text: w.Message})
		}
	}
	return slow
}
