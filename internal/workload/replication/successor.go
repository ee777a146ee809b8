package replication

import (
	"context"
	"strings"

	"incusd/internal/state"
)

// WhyNoSuccessor returns, by instance ID, why no member could replace the holder of a replication. It omits the replications
// whose holder can be replaced. The rows may describe a future state. It blocks while it asks the candidates, and has no effect
// on the choice of a holder.
func (s *Service) WhyNoSuccessor(ctx context.Context, view *state.View, all []*state.Replication) map[string]string {
	reasons, silent := map[string]string{}, map[string]bool{}
	for _, r := range all {
		if why := s.whyNoSuccessor(ctx, view, r, silent); why != "" {
			reasons[r.Instance] = why
		}
	}
	return reasons
}

func (s *Service) whyNoSuccessor(ctx context.Context, view *state.View, r *state.Replication, silent map[string]bool) string {
	var reasons []string
	target := view.ReplicaTarget(r)
	for _, m := range view.Hosts() {
		if m.ID == r.Owner || m.ID == r.Holder || !m.MatchesTarget(target) {
			continue
		}
		reason := s.whyNotReady(ctx, view, r, m, silent)
		if reason == "" {
			return ""
		}
		reasons = append(reasons, reason)
	}
	switch {
	case len(reasons) > 0:
		return strings.Join(reasons, "; ")
	case target != "":
		return "no other member matches " + state.ReplicationTarget + "=" + target
	}
	return "the cluster has no third member for instances"
}

// whyNotReady returns why a candidate could not protect an instance, or "". silent has the members that are not asked again.
func (s *Service) whyNotReady(ctx context.Context, view *state.View, r *state.Replication, m *state.Member, silent map[string]bool) string {
	if reason := exclusion(view, r, m); reason != "" {
		return reason
	}
	obstacle := view.MemberObstacle(r, m.ID)
	if obstacle == "" && !silent[m.ID] {
		var err error
		obstacle, err = s.askObstacle(ctx, view, r, m)
		silent[m.ID] = err != nil
	}
	switch {
	case obstacle != "":
		return m.Name + " could not start it: " + obstacle
	case silent[m.ID]:
		return m.Name + " does not answer"
	}
	return ""
}
