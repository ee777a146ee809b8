package doctor

import (
	"context"
	"slices"
	"sync"

	"incusd/api"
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
		seen = append(seen, firewallWarnings(view, m)...)
		seen = append(seen, hostWarnings(view, m, findings.ACLUnenforced, state.WarnACL, api.WarningHigh)...)
		seen = append(seen, diskWarnings(view, m)...)
		seen = append(seen, hostWarnings(view, m, findings.PoolCleanup, state.WarnPoolCleanup, api.WarningLow)...)
		seen = append(seen, hostWarnings(view, m, findings.PoolDegraded, state.WarnPoolDegraded, api.WarningModerate)...)
		seen = append(seen, hostWarnings(view, m, findings.ZFSEncryption, state.WarnZFSEncryption, api.WarningHigh)...)
		seen = append(seen, hostWarnings(view, m, findings.NotListening, state.WarnListener, api.WarningModerate)...)
	}
	return seen
}

// firewallWarnings returns one warning for each blocked bridge of a member. Without an answer, the open ones stay.
func firewallWarnings(view *raftstore.View, m findings.Member) (seen []state.Problem) {
	if m.Report == nil {
		return slices.DeleteFunc(view.OpenWarnings(state.WarnFirewall), func(s state.Problem) bool { return s.Member != m.ID })
	}
	if m.Report.Host == nil {
		return nil
	}
	for _, p := range m.Report.Host.Problems {
		if p.NetworkID != "" && !slices.ContainsFunc(seen, func(s state.Problem) bool { return s.Entity == p.NetworkID }) {
			seen = append(seen, state.Problem{
				Type: state.WarnFirewall, Member: m.ID, Project: api.DefaultProject, Entity: p.NetworkID, Severity: api.WarningHigh,
				Message: p.Cause + "; " + p.Remedy,
			})
		}
	}
	return seen
}

// hostWarnings returns a warning for each of a member's host problems with a code. Without an answer, the open ones stay.
func hostWarnings(view *raftstore.View, m findings.Member, code findings.Code, kind, severity string) (seen []state.Problem) {
	if m.Report == nil {
		return slices.DeleteFunc(view.OpenWarnings(kind), func(s state.Problem) bool { return s.Member != m.ID })
	}
	if m.Report.Host == nil {
		return nil
	}
	for _, p := range m.Report.Host.Problems {
		if findings.Code(p.Code) == code {
			seen = append(seen, state.Problem{Type: kind, Member: m.ID, Entity: p.PoolID, Severity: severity, Message: p.Cause + "; " + p.Remedy})
		}
	}
	return seen
}

// diskWarnings returns a warning if a member's disk is full. Without an answer, an open one stays.
func diskWarnings(view *raftstore.View, m findings.Member) []state.Problem {
	switch {
	case m.Report == nil:
		return slices.DeleteFunc(view.OpenWarnings(state.WarnDiskFull), func(s state.Problem) bool { return s.Member != m.ID })
	case !m.Report.Disk.Full:
		return nil
	}
	return []state.Problem{{
		Type: state.WarnDiskFull, Member: m.ID, Severity: api.WarningHigh,
		Message: "No space left on the disk of the state directory; enlarge it, or delete unused images or files",
	}}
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
