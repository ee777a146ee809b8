package doctor

import (
	"context"
	"sync"

	"incusd/api"
	"incusd/internal/health"
	"incusd/internal/raftstore"
	"incusd/internal/raftstore/state"
)

// SlowMembers returns the warnings about slow members that are due. It is for the leader, and costs one small call to each
// online member, on a connection that is open anyway. It blocks for as long as such a call may take.
func SlowMembers(ctx context.Context, store *raftstore.Store) (seen []state.Sighting) {
	view := store.Local()
	members := view.Members()
	evidence := health.Evidence{Members: make([]health.Member, len(members))}
	var wg sync.WaitGroup
	for i, m := range members {
		evidence.Members[i] = health.Member{Name: m.Name, ID: m.ID, Offline: m.Offline}
		if !m.Offline {
			wg.Go(func() { evidence.Members[i].Report = shortReport(ctx, store, view, m) })
		}
	}
	wg.Wait()
	for _, s := range health.Slow(evidence) {
		seen = append(seen, state.Sighting{Type: state.WarnSlow, Member: s.Member, Entity: s.Cause, Severity: api.WarningModerate, Message: s.Text})
	}
	return seen
}

// shortReport returns as much of a member's report as health.Slow needs; nil if the member does not answer.
func shortReport(ctx context.Context, store *raftstore.Store, view *raftstore.View, m *state.Member) *api.MemberReport {
	h, err := store.HealthOf(ctx, m.ID)
	if err != nil {
		return nil
	}
	report := &api.MemberReport{}
	for id := range h.Answers {
		if other, ok := view.Member(id); ok && !other.Offline {
			report.Peers = append(report.Peers, api.PeerReach{Name: other.Name, ID: id})
		}
	}
	describe(report, view, h)
	return report
}

// warnedSlow returns what the warnings say about slow members that the leader still hears, by member ID.
func warnedSlow(view *raftstore.View) map[string][]health.Slowness {
	slow := make(map[string][]health.Slowness)
	for _, w := range view.OpenWarnings(state.WarnSlow) {
		if _, silent := view.Silent[w.Member]; view.Stale == nil && !silent {
			slow[w.Member] = append(slow[w.Member], health.Slowness{Member: w.Member, Cause: w.Entity, Text: w.Message})
		}
	}
	return slow
}
