package evacuation

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"incusd/api"
	"incusd/internal/base/wait"
	"incusd/internal/state"
	"incusd/internal/workload/instances"
)

const (
	// protectionTimeout is how long a maintenance waits for first rounds, which continue without it.
	protectionTimeout = 5 * time.Minute
	// settleTime is how long it waits for an instance without such a round. The choice of a holder, the check of its host and
	// the arming of a lease each take seconds at most.
	settleTime = 15 * time.Second
	// protectionPoll is the time between two checks.
	protectionPoll = 200 * time.Millisecond
)

// Affected returns the IDs of the replicated instances that a member owns or holds, or that were evacuated from it.
func Affected(view *state.View, member string) (ids []string) {
	for _, r := range view.ReplicationsOn(member) {
		ids = append(ids, r.Instance)
	}
	for _, i := range evacuatedFrom(view, member) {
		if _, replicated := view.Replication(i.ID); replicated {
			ids = append(ids, i.ID)
		}
	}
	return ids
}

// AwaitProtection follows an evacuation or a restoration. It waits until the affected instances have a complete replica and,
// with automatic failover, are protected. The notes name the others with their reasons. before is the result of Affected before
// the maintenance.
func (s *Service) AwaitProtection(ctx context.Context, req Request, before []string) (notes []string) {
	ctx, cancel := context.WithTimeout(ctx, protectionTimeout)
	defer cancel()
	view := s.cfg.Store.Local().View
	ids := slices.Compact(slices.Sorted(slices.Values(slices.Concat(before, Affected(view, req.Member)))))
	var held []*state.Replication
	for _, id := range ids {
		if r, ok := view.Replication(id); ok && needsSuccessor(view, r) && isInMaintenance(view, r.Holder) {
			held = append(held, r)
		}
	}
	w := protectionWait{noSuccessor: s.cfg.Replicas.WhyNoSuccessor(ctx, view, held), stalled: map[string]time.Time{}}
	for shown := ""; ; wait.Sleep(ctx, protectionPoll) {
		awaited, notes := w.review(s.cfg.Store.Local().View, ids, s.cfg.Now())
		if len(awaited) == 0 || ctx.Err() != nil {
			for _, note := range notes { // Incus's client shows nothing else
				req.Progress(note)
			}
			return notes
		}
		if text := "Waiting for the replica of " + instances.Summarize(awaited); text != shown {
			shown = text
			req.Progress(text)
		}
	}
}

// A protectionWait is the memory of AwaitProtection. Its maps are by instance ID.
type protectionWait struct {
	// noSuccessor has the reason why a replica cannot leave an evacuated holder.
	noSuccessor map[string]string
	// stalled is since when an instance has been unprotected without a first round in progress.
	stalled map[string]time.Time
}

// review returns the instances that are worth waiting for, and a note for each that is not protected.
func (w protectionWait) review(view *state.View, ids []string, now time.Time) (awaited []*state.Instance, notes []string) {
	for _, id := range ids {
		r, ok := view.Replication(id)
		if !ok {
			continue
		}
		reason, final := w.assess(view, r, now)
		if reason == "" && !expectsOtherHolder(view, r, now) {
			continue
		}
		if _, known := w.stalled[id]; !known || awaitsRound(view, r, now) {
			w.stalled[id] = time.Now()
		}
		i, _ := view.Instance(id)
		if !final && time.Since(w.stalled[id]) < settleTime {
			awaited = append(awaited, i)
		}
		if reason != "" {
			notes = append(notes, fmt.Sprintf("Not protected: %s: %s", describe(i), reason))
		}
	}
	slices.Sort(notes)
	return awaited, truncate(notes)
}

// assess returns why an instance is not protected as configured, or "". final says that waiting would not change that.
func (w protectionWait) assess(view *state.View, r *state.Replication, now time.Time) (reason string, final bool) {
	failover, reason := view.FailoverState(r, now)
	isComplete := r.Last != nil
	switch {
	case failover == api.FailoverProtected, isComplete && (failover == api.FailoverManual || failover == api.FailoverInactive):
		return "", false
	case awaitsRound(view, r, now):
		return fmt.Sprintf("the round to %q is not complete yet; see incus replica list", view.MemberName(r.Receiver())), false
	case r.Failure != "" && (!isComplete || r.NextHolder != ""):
		return r.Failure, r.Holder == ""
	case failover == api.FailoverPaused:
		return state.FailoverPaused + " is set", true
	case w.noSuccessor[r.Instance] != "" && isInMaintenance(view, r.Holder):
		return staysOn(view, r.Holder, w.noSuccessor[r.Instance]), true
	case failover == api.FailoverArming:
		return "failover is not armed yet", false
	case failover == api.FailoverClaimed:
		return "its holder is taking it over", false
	}
	return cmp.Or(reason, "there is no complete replica"), false
}

// AwaitedReplicas returns the instances whose replica awaits a first round that can be expected, or is being promoted.
func AwaitedReplicas(view *state.View, now time.Time) (awaited []*state.Instance) {
	for _, r := range view.Replications() {
		if r.LacksFirstRound() && awaitsRound(view, r, now) || r.Phase() == state.PhaseActivating && r.Failure == "" {
			i, _ := view.Instance(r.Instance)
			awaited = append(awaited, i)
		}
	}
	return awaited
}

// awaitsRound reports whether the receiver lacks a usable round, and one can be expected.
func awaitsRound(view *state.View, r *state.Replication, now time.Time) bool {
	for _, id := range []string{r.Owner, r.Receiver()} {
		if m, ok := view.Member(id); !ok || m.Offline {
			return false
		}
	}
	age, _ := r.Age(now)
	lacksRound := r.LacksFirstRound() || r.Protection.Auto && age > r.Protection.MaxAge
	return lacksRound && r.Failure == "" && view.CheckRound(r) == nil
}

// expectsOtherHolder reports whether the replica of a protected instance is about to pass to another member, as to its
// replication.target after a restoration. That suspends the protection for a moment.
func expectsOtherHolder(view *state.View, r *state.Replication, now time.Time) bool {
	if !r.Protection.Auto || r.NextHolder != "" {
		return r.Protection.Auto && awaitsRound(view, r, now)
	}
	target := view.ReplicaTarget(r)
	holder, ok := view.Member(r.Holder)
	return ok && !holder.MatchesTarget(target) && slices.ContainsFunc(view.Hosts(), func(m *state.Member) bool {
		return m.ID != r.Owner && m.MatchesTarget(target) && !m.Offline && m.Maintenance == ""
	})
}

// needsSuccessor reports whether an instance would be unprotected as long as its holder is evacuated and not replaced.
func needsSuccessor(view *state.View, r *state.Replication) bool {
	i, _ := view.Instance(r.Instance)
	return r.Protection.Auto && i.Running && r.Holder != "" && r.NextHolder == ""
}

func isInMaintenance(view *state.View, member string) bool {
	m, ok := view.Member(member)
	return ok && m.Maintenance != ""
}

func staysOn(view *state.View, holder, why string) string {
	return fmt.Sprintf("its replica stays on the evacuated member %q, because %s", view.MemberName(holder), why)
}

// planProtection adds a step for each replica with automatic failover that a member holds, and says in all steps why a container
// that keeps running would be unprotected after the evacuation.
func (s *Service) planProtection(ctx context.Context, view *state.View, member string, steps []step) []step {
	var held []*state.Replication // as they are when the instances have moved
	for n, st := range steps {
		r, ok := view.Replication(st.instance.ID)
		if !ok || st.target == nil || !r.Protection.Auto || !st.instance.Running {
			continue
		}
		if st.target.ID == r.Holder {
			reversed := *r
			reversed.Owner, reversed.Holder, reversed.NextHolder = r.Holder, member, ""
			held = append(held, &reversed)
		} else if failover, reason := view.FailoverState(r, s.cfg.Now()); failover == api.FailoverUnprotected {
			steps[n].unprotected = reason
		}
	}
	for _, r := range view.ReplicationsOn(member) {
		if i, _ := view.Instance(r.Instance); r.Holder == member && needsSuccessor(view, r) {
			held = append(held, r)
			steps = append(steps, step{instance: i, action: api.EvacuationMoveReplica, reason: "this member holds its replica"})
		}
	}
	noSuccessor := s.cfg.Replicas.WhyNoSuccessor(ctx, view, held)
	for n, st := range steps {
		if why := noSuccessor[st.instance.ID]; why != "" {
			steps[n].unprotected = staysOn(view, member, why)
			if st.action == api.EvacuationMoveReplica {
				steps[n].action = api.EvacuationKeepReplica
			}
		}
	}
	return steps
}
