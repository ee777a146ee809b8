package metrics

import (
	"cmp"
	"context"
	"time"

	"incusd/api"
	"incusd/internal/doctor/findings"
	"incusd/internal/membership"
	"incusd/internal/raftstore"
	"incusd/internal/state"
)

// addQuorum adds what every client can see in the list of members, too.
func (s *samples) addQuorum(scrape Scrape, own string) {
	view := scrape.View
	hasQuorum := view.HasQuorum() || scrape.Writable // on a slow network, the read of the view gives up first
	s.gauge("incus_cluster_quorum", "1 if the cluster has a reachable leader, otherwise 0.", one(hasQuorum))
	s.gauge("incus_cluster_leader", "1 if this member is the leader.", one(view.Leader == own))
	counts := map[string]float64{"online": 0, "offline": 0}
	for _, m := range view.Members() {
		counts[liveness(view, m)]++
	}
	for status, n := range counts {
		s.gauge("incus_cluster_members", "Number of cluster members by status.", n, "status", status)
	}
}

func liveness(view *raftstore.View, m *state.Member) string {
	if membership.Online(view, m) {
		return "online"
	}
	return "offline"
}

// statusOf returns the status that the list of members shows, in lower case.
func statusOf(view *raftstore.View, m *state.Member) string {
	return cmp.Or(string(m.Maintenance), liveness(view, m))
}

// addCluster adds the rest of the replicated state, and on the leader what it knows about each member.
func (m *Metrics) addCluster(ctx context.Context, s *samples, view *raftstore.View) {
	s.addRoles(view)
	s.addTokens(view)
	s.addWarnings(view)
	s.addReplicas(view, time.Now())
	if view.Leader != m.cfg.ID() {
		return
	}
	s.addMembers(view)
	s.addPools(view)
	if known, err := m.cfg.Health(ctx, view); err == nil { // it fails only while the daemon starts
		s.addContacts(known)
	}
}

// A tally counts by the values of two labels.
type tally map[[2]string]float64

// tallyOf returns a tally with zeros for all combinations, so that these series are there before they matter.
func tallyOf(first, second []string) tally {
	t := make(tally)
	for _, a := range first {
		for _, b := range second {
			t[[2]string{a, b}] = 0
		}
	}
	return t
}

func (s *samples) addRoles(view *raftstore.View) {
	counts := tallyOf([]string{state.RoleVoter, state.RoleStandby, state.RoleSpare}, []string{"online", "offline"})
	for _, m := range view.Members() {
		counts[[2]string{membership.RoleOf(view, m), statusOf(view, m)}]++
	}
	for by, n := range counts {
		s.gauge("incus_cluster_roles", "Number of cluster members by database role and status.", n, "role", by[0], "status", by[1])
	}
}

func (s *samples) addTokens(view *raftstore.View) {
	counts := tallyOf([]string{"join", "client"}, []string{"open", state.TokenUsed, state.TokenRevoked, state.TokenExpired})
	for _, t := range view.Tokens() {
		kind := "join"
		if t.Client != nil {
			kind = "client"
		}
		counts[[2]string{kind, cmp.Or(t.Ended, "open")}]++
	}
	for by, n := range counts {
		s.gauge("incus_cluster_tokens", "Number of tokens that are valid or became invalid within the last week.", n,
			"kind", by[0], "status", by[1])
	}
	s.gauge("incus_cluster_joining", "Number of servers that are admitted but have not finished joining.", float64(len(view.Joining())))
}

func (s *samples) addWarnings(view *raftstore.View) {
	active, unseen := 0.0, map[string]float64{state.WarnPool: 0, state.WarnNetwork: 0, state.WarnInstance: 0}
	for _, w := range view.Warnings() {
		active += one(w.Status != api.WarningResolved)
		unseen[w.Type] += one(w.Status == api.WarningNew)
	}
	s.counter("incus_warnings_total", "The number of active warnings.", active)
	for kind, n := range unseen {
		s.gauge("incus_warnings_new", "Number of warnings that are neither acknowledged nor resolved.", n, "warning", kind)
	}
}

func (s *samples) addMembers(view *raftstore.View) {
	slow := view.OpenWarnings(state.WarnSlow)
	for _, m := range view.Members() {
		s.gauge("incus_cluster_member_info", "Always 1; the labels describe the member's state.", 1,
			"member", m.Name, "role", membership.RoleOf(view, m), "status", statusOf(view, m))
		causes := map[string]float64{findings.CauseDisk: 0, findings.CauseCPU: 0, findings.CauseNetwork: 0}
		for _, w := range slow {
			if w.Member == m.ID {
				causes[w.Entity] = 1
			}
		}
		for cause, is := range causes {
			s.gauge("incus_cluster_member_slow", "1 if the member is slow for the given cause.", is, "member", m.Name, "cause", cause)
		}
	}
}

func (s *samples) addPools(view *raftstore.View) {
	members := view.Members()
	for _, pool := range view.Entities(state.EntityPool) {
		for _, m := range members {
			if part, ok := pool.Members[m.ID]; ok && !pool.Deleting {
				s.gauge("incus_storage_pool_failed", "1 if the disk of the storage pool has failed on the member.", one(part.Failed),
					"pool", pool.Name, "member", m.Name)
			}
		}
	}
}

func (s *samples) addContacts(known api.ClusterHealth) {
	for _, m := range known.Members {
		if m.Lag != nil {
			s.gauge("incus_cluster_member_lag_entries", "Number of Raft log entries by which the member lags.", float64(*m.Lag), "member", m.Name)
		}
		if m.LastContactMS != nil {
			s.gauge("incus_cluster_member_last_contact_seconds",
				"Seconds since the member last responded to the leader.", float64(*m.LastContactMS)/1000, "member", m.Name)
		}
	}
}
