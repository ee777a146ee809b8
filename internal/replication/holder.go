package replication

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"strings"

	"incusd/api"
	"incusd/internal/state"
)

// An assignment is the review of an instance's holder. lost says that the holder has been unfit for too long.
type assignment struct {
	instance string
	lost     bool
}

// isDue reports whether the review would change the row.
func (a assignment) isDue(view *state.View, r *state.Replication) bool {
	if view.CheckNotMoving(r.Instance) != nil {
		return false
	}
	holder, why := chooseHolder(view, r, a.lost)
	return holder != r.Receiver() || holder == "" && state.TruncateReason(why) != r.Failure
}

// assignHolders reviews one instance after the other, so that each choice counts the earlier ones.
func (s *Service) assignHolders(ctx context.Context, all []assignment) error {
	if _, err := s.cfg.Store.Read(ctx); err != nil {
		return err
	}
	var failures []error
	var unassigned state.ReplicaReport
	for _, a := range all {
		view := s.cfg.Store.Local().View
		r, ok := view.Replication(a.instance)
		if !ok || r.Owner != s.cfg.Store.ID() || !a.isDue(view, r) {
			continue
		}
		if holder, why := chooseHolder(view, r, a.lost && !isFit(view, r)); holder == "" && r.Holder == "" {
			unassigned.Results = append(unassigned.Results, state.RoundResult{Instance: r.Instance, Epoch: r.Epoch, Rounds: r.Rounds, Failure: why})
		} else {
			failures = append(failures, s.propose(ctx, state.KindReplicaAssign, state.ReplicaAssign{Instance: r.Instance, Epoch: r.Epoch, Holder: holder}, nil))
		}
	}
	for results := range slices.Chunk(unassigned.Results, maxBatch) {
		failures = append(failures, s.propose(ctx, state.KindReplicaReport, state.ReplicaReport{Results: results}, nil))
	}
	return errors.Join(failures...)
}

// isFit reports whether the receiver of the rounds can keep its role. An evacuated member is expected back, even if it is offline.
func isFit(view *state.View, r *state.Replication) bool {
	m, ok := view.Member(r.Receiver())
	return ok && (m.Maintenance != "" || isOnline(view, m.ID) && view.CheckHolder(r, m.ID) == nil)
}

// chooseHolder returns the member that should receive the rounds, or why there is none. A holder is replaced only by a better
// one: if it is lost, is not the replication.target, or shares the owner's failure domain. One that qualifies again before its
// successor has a complete round keeps its role. One that is leaving the cluster loses it even without a successor.
func chooseHolder(view *state.View, r *state.Replication, lost bool) (holder, why string) {
	owner, ok := view.Member(r.Owner)
	if !ok {
		return r.Holder, ""
	}
	target := view.ReplicaTarget(r)
	sharesDomain := func(m *state.Member) int { return map[bool]int{true: 1}[m.FailureDomain == owner.FailureDomain] }
	current, hasHolder := view.Member(r.Receiver())
	m, ok := view.Member(r.Holder)
	leaves := ok && m.IsHandingOver()
	if ok && hasHolder && m.ID != current.ID && !leaves &&
		isOnline(view, m.ID) && view.CheckHolder(r, m.ID) == nil && m.MatchesTarget(target) && sharesDomain(m) <= sharesDomain(current) {
		return r.Holder, ""
	}
	acceptable := hasHolder && !lost && !current.IsHandingOver() && current.MatchesTarget(target)
	if acceptable && (sharesDomain(current) == 0 || current.Maintenance != "") {
		return current.ID, ""
	}
	var candidates []*state.Member
	var reasons []string
	for _, m := range view.Hosts() {
		if m.ID == owner.ID || m.ID == r.Receiver() || !m.MatchesTarget(target) || acceptable && sharesDomain(m) > 0 {
			continue
		}
		if reason := exclusion(view, r, m); reason != "" {
			reasons = append(reasons, reason)
		} else {
			candidates = append(candidates, m)
		}
	}
	switch {
	case len(candidates) == 0 && acceptable:
		return current.ID, ""
	case len(candidates) == 0 && leaves:
		return "", noHolder(target, reasons)
	case len(candidates) == 0:
		return r.Holder, noHolder(target, reasons)
	}
	return slices.MinFunc(candidates, func(a, b *state.Member) int {
		return cmp.Or(sharesDomain(a)-sharesDomain(b), len(view.ReplicationsOn(a.ID))-len(view.ReplicationsOn(b.ID)), a.Number-b.Number)
	}).ID, ""
}

// exclusion returns why a member cannot become the holder; "" if it can.
func exclusion(view *state.View, r *state.Replication, m *state.Member) string {
	switch scheduler := m.Config["scheduler.instance"]; {
	case !isOnline(view, m.ID):
		return m.Name + " is offline"
	case m.Maintenance != "":
		return m.Name + " is evacuated"
	case m.Removal != nil:
		return m.Name + " is being removed"
	case scheduler == "manual" && r.Target != m.Name, scheduler == "group" && r.Target != m.Name && !strings.HasPrefix(r.Target, "@"):
		return m.Name + " has scheduler.instance=" + scheduler
	}
	if err := view.CheckHolder(r, m.ID); err != nil {
		return api.AsError(err).Message
	}
	return ""
}

func noHolder(target string, reasons []string) string {
	const prefix = "No member can hold the replica: "
	switch {
	case len(reasons) > 0:
		return prefix + strings.Join(reasons, "; ")
	case target != "":
		return prefix + "no other member matches " + state.ReplicationTarget + "=" + target
	}
	return prefix + "the cluster has no other member"
}
