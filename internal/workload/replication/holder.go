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

// isReviewDue reports whether a review would change the row, or ask a candidate.
func (s *Service) isReviewDue(view *state.View, r *state.Replication, a assignment, g *grouping) bool {
	if view.CheckNotMoving(r.Instance) != nil {
		return false
	}
	holder, why := s.chooseHolder(view, r, a.lost, g)
	return holder != r.Receiver() || holder == "" && state.TruncateReason(why) != r.Failure
}

// assignHolders reviews one instance after the other, so that each choice counts the earlier ones.
func (s *Service) assignHolders(ctx context.Context, all []assignment) error {
	if _, err := s.cfg.Store.Read(ctx); err != nil {
		return err
	}
	var failures []error
	var unassigned state.ReplicaReport
	silent, g := map[string]bool{}, newGrouping(s.cfg.Store.Local().View, s.cfg.Store.ID())
	for _, a := range all {
		view := s.cfg.Store.Local().View
		r, ok := view.Replication(a.instance)
		if !ok || r.Owner != s.cfg.Store.ID() || !s.isReviewDue(view, r, a, g) {
			continue
		}
		switch holder, why := s.chooseReadyHolder(ctx, view, r, a.lost && !isFit(view, r), g, silent); {
		case holder == "" && r.Holder == "":
			unassigned.Results = append(unassigned.Results, state.RoundResult{Instance: r.Instance, Epoch: r.Epoch, Rounds: r.Rounds, Failure: why})
		case holder != r.Receiver():
			if view.MemberObstacle(r, r.Receiver()) != "" {
				s.refusals.penalize(candidate{r.Instance, r.Receiver()})
			}
			g.mayRegroup = false
			body := state.ReplicaAssign{Instance: r.Instance, Epoch: r.Epoch, Holder: holder}
			failures = append(failures, s.cfg.Propose(ctx, state.KindReplicaAssign, body, nil))
		}
	}
	for results := range slices.Chunk(unassigned.Results, maxBatch) {
		failures = append(failures, s.cfg.Propose(ctx, state.KindReplicaReport, state.ReplicaReport{Results: results}, nil))
	}
	return errors.Join(failures...)
}

// chooseReadyHolder is chooseHolder, but asks each new candidate whether it is ready. silent has the members that have not
// answered during this review, and are not asked again.
func (s *Service) chooseReadyHolder(
	ctx context.Context, view *state.View, r *state.Replication, lost bool, g *grouping, silent map[string]bool,
) (holder, why string) {
	for {
		holder, why = s.chooseHolder(view, r, lost, g)
		m, ok := view.Member(holder)
		if !ok || holder == r.Holder || holder == r.NextHolder || s.refusals.has(candidate{r.Instance, holder}) {
			return holder, why
		}
		if !silent[holder] {
			obstacle, err := s.askObstacle(ctx, view, r, m)
			if err == nil && obstacle == "" {
				return holder, why
			}
			silent[holder] = err != nil
		}
		s.refusals.add(candidate{r.Instance, holder})
	}
}

// isFit reports whether the receiver of the rounds can keep its role. An evacuated member is expected back, even if it is
// offline, but automatic failover cannot wait for that.
func isFit(view *state.View, r *state.Replication) bool {
	m, ok := view.Member(r.Receiver())
	switch {
	case ok && m.Maintenance != "" && !r.Protection.Auto:
		return true
	case !ok || !isUsable(view, r, m):
		return false
	case r.Last == nil && r.Rounds > 0 && (m.Maintenance != "" || r.FailedTakeover.Member == m.ID):
		// After a switchover or an undone takeover the holder has the only other copy, and needs only the changes. Without a
		// complete round, that copy would be deleted before a successor has one. So it stays unless its own fault fails the rounds.
		return r.Failure == "" || r.Obstacles[m.ID] == ""
	}
	return m.Maintenance == "" && view.MemberObstacle(r, m.ID) == ""
}

// isUsable reports whether a member can receive the rounds now.
func isUsable(view *state.View, r *state.Replication, m *state.Member) bool {
	return isOnline(view, m.ID) && view.CheckHolder(r, m.ID) == nil
}

// chooseHolder returns the member that should receive the rounds, or why there is none. A holder is replaced only by a better
// one: if it is lost, is not the replication.target, is not that of the instance's group, or shares the owner's failure domain. One
// that qualifies again before its successor has a complete round keeps its role. One that is leaving the cluster loses it even
// without a successor. A member that is not ready to start the container is chosen only if the rounds could otherwise go nowhere.
func (s *Service) chooseHolder(view *state.View, r *state.Replication, lost bool, g *grouping) (holder, why string) {
	owner, ok := view.Member(r.Owner)
	if !ok {
		return r.Holder, ""
	}
	c := choice{view: view, r: r, owner: owner, target: view.ReplicaTarget(r), refusals: &s.refusals, grouping: g}
	next, hasNext := view.Member(r.NextHolder)
	if joinsGroup := hasNext && c.isGroupsChoice(next) && c.isReady(next); !joinsGroup && c.holderQualifiesAgain() {
		return r.Holder, ""
	}
	receiver, ok := view.Member(r.Receiver())
	mayStay := ok && !receiver.IsHandingOver() && receiver.MatchesTarget(c.target)
	if mayStay && !lost {
		if m := c.holderOfGroup(); m != nil {
			return m.ID, ""
		}
		if c.rank(receiver) == sameDomain && receiver.Maintenance == "" {
			if best, _ := c.best(otherDomain); best != nil && c.isReady(best) && !c.isGroupsChoice(receiver) {
				return best.ID, ""
			}
		}
		return receiver.ID, ""
	}
	best, reasons := c.best(sameDomain)
	staysUsable := mayStay && (receiver.Maintenance != "" || isUsable(view, r, receiver))
	if best != nil && (c.isReady(best) || !staysUsable) {
		return best.ID, ""
	}
	if staysUsable && r.NextHolder != "" { // the holder is no better, or it would have qualified again
		return receiver.ID, ""
	}
	if m, ok := view.Member(r.Holder); ok && m.IsHandingOver() {
		return "", noHolder(c.target, reasons)
	}
	return r.Holder, noHolder(c.target, reasons)
}

// A choice compares members as holders of one replication.
type choice struct {
	view     *state.View
	r        *state.Replication
	owner    *state.Member
	target   string
	refusals *refusals
	*grouping
}

// isReady reports whether a member has no known obstacle.
func (c choice) isReady(m *state.Member) bool {
	return c.view.MemberObstacle(c.r, m.ID) == "" && !c.refusals.has(candidate{c.r.Instance, m.ID})
}

// Ranks of a member's failure domain relative to the owner's. Lower is better.
const (
	otherDomain = iota
	sameDomain
)

func (c choice) rank(m *state.Member) int {
	if m.FailureDomain == c.owner.FailureDomain {
		return sameDomain
	}
	return otherDomain
}

// holderQualifiesAgain reports whether the holder is as good as the next holder that is replacing it.
func (c choice) holderQualifiesAgain() bool {
	m, hasHolder := c.view.Member(c.r.Holder)
	next, hasNext := c.view.Member(c.r.NextHolder)
	return hasHolder && hasNext && !m.IsHandingOver() && isUsable(c.view, c.r, m) && c.view.MemberObstacle(c.r, m.ID) == "" &&
		(m.Maintenance == "" || !c.r.Protection.Auto) && m.MatchesTarget(c.target) && c.rank(m) <= c.rank(next)
}

// best returns the best successor of the receiver, or nil, and why the other members that match the target are excluded.
func (c choice) best(maxRank int) (best *state.Member, reasons []string) {
	load := func(m *state.Member) int { return len(c.view.ReplicationsOn(m.ID)) }
	unready := func(m *state.Member) int { return one(!c.isReady(m)) }
	i, _ := c.view.Instance(c.r.Instance)
	position := func(m *state.Member) int {
		if order := c.order(); order != nil {
			return slices.Index(order, m.ID)
		}
		return one(c.bridges.LosesUplink(i, m.ID))
	}
	for _, m := range c.view.Hosts() {
		if m.ID == c.owner.ID || m.ID == c.r.Receiver() || !m.MatchesTarget(c.target) || c.rank(m) > maxRank {
			continue
		}
		if reason := exclusion(c.view, c.r, m); reason != "" {
			reasons = append(reasons, reason)
		} else if best == nil || cmp.Or(unready(m)-unready(best), position(m)-position(best), c.rank(m)-c.rank(best),
			load(m)-load(best), m.Number-best.Number) < 0 {
			best = m
		}
	}
	return best, reasons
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
