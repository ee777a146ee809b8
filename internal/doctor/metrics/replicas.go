package metrics

import (
	"time"

	"incusd/api"
	"incusd/internal/raftstore"
	"incusd/internal/state"
	"incusd/internal/workload/replication"
)

// addReplicas adds the replications of the whole cluster. Every member reports them, so they outlive a failed owner.
func (s *samples) addReplicas(view *raftstore.View, now time.Time) {
	degraded, diverged := map[string]bool{}, 0.0
	for _, p := range view.ReplicaProblems(now) {
		degraded[p.Entity] = degraded[p.Entity] || p.Type == state.WarnReplica
		diverged += one(p.Type == state.WarnDiverged)
	}
	s.gauge("incus_replica_diverged_copies", "Number of diverged copies that have been neither recovered nor discarded.", diverged)
	bridges := view.OwnBridges()
	for _, r := range view.Replications() {
		i, _ := view.Instance(r.Instance)
		labels := []string{"project", i.Project, "name", i.Name}
		if age, ok := r.Age(now); ok {
			s.gauge("incus_replica_age_seconds", "Age of the last complete round of an instance's replica.", age.Seconds(), labels...)
		}
		s.gauge("incus_replica_interval_seconds", "The instance's replication.interval, or its default.",
			r.Interval.Seconds(), labels...)
		s.gauge("incus_replica_degraded", "1 if an instance is not replicated as configured.", one(degraded[i.ID]), labels...)
		failover := replication.Render(view, bridges, r, now).Failover
		if failover != api.FailoverManual && failover != api.FailoverInactive {
			s.gauge("incus_replica_protected", "1 if an instance with automatic failover would fail over.",
				one(failover == api.FailoverProtected || failover == api.FailoverClaimed), labels...)
		}
		promotions := 0
		if r.Promotion != nil {
			promotions = r.Promotion.Count
		}
		s.counter("incus_replica_promotions_total", "Number of takeovers by the holder of an instance's replica.", float64(promotions), labels...)
	}
}
