package state

import (
	"time"

	"incusd/api"
)

// FailoverState returns the field Failover of an api.Replica, and the reason if that is api.FailoverUnprotected.
func (v *View) FailoverState(r *Replication, now time.Time) (state, reason string) {
	i, _ := v.Instance(r.Instance)
	p, phase, unconfirmed := r.Protection, r.Phase(), v.Unconfirmed(r) != ""
	switch {
	case !p.Auto:
		return api.FailoverManual, ""
	case r.TakeoverFailure() != "":
		return api.FailoverUnprotected, "it has not started after its takeover: " + r.TakeoverFailure()
	case phase == PhaseClaimed:
		return api.FailoverClaimed, ""
	case v.FailoverIsPaused() && !unconfirmed:
		return api.FailoverPaused, ""
	case (!i.Running || v.OwnerIsEvacuated(r) && phase != PhaseReleased) && !unconfirmed && len(v.Members()) >= minFailoverMembers:
		return api.FailoverInactive, ""
	}
	if err := v.CheckClaim(r, now); err != nil {
		return api.FailoverUnprotected, v.describeRefusedClaim(r, err)
	}
	switch holder, _ := v.Member(r.Holder); {
	case p.Problem != "":
		return api.FailoverUnprotected, p.Problem
	case holder.unavailable():
		return api.FailoverUnprotected, "the holder of the replica is offline"
	case holder.ShutDown: // long before it counts as offline
		return api.FailoverUnprotected, "the holder of the replica is shutting down"
	case !v.keepsQuorumWithout(r.Owner):
		return api.FailoverUnprotected, "the cluster would have no quorum without the owner"
	case phase != PhaseReleased && v.hasUntestedKeys(i):
		return api.FailoverUnprotected, "low-level keys have changed since its start, so a takeover may fail; " +
			"restore them, or test them with incus restart " + i.Name + api.ProjectFlag(i.Project)
	}
	switch phase {
	case PhaseArmed:
		return api.FailoverProtected, ""
	case PhaseAwaiting:
		return api.FailoverProtected, "the holder waits up to " + v.FailoverGrace().String() +
			" for the owner to boot; incus replica promote takes over now"
	case PhaseReleased:
		return api.FailoverClaimed, "the owner has shut down after its last round; the holder takes over unless it is back within a minute"
	}
	if owner, ok := v.Member(r.Owner); !ok || owner.unavailable() {
		return api.FailoverUnprotected, "the owner went offline while failover was not armed; use incus replica promote"
	}
	return api.FailoverArming, ""
}

// keepsQuorumWithout reports whether a majority of the voters is online without a member.
func (v *View) keepsQuorumWithout(id string) bool {
	voters, remaining := 0, 0
	for _, m := range v.Members() {
		if m.Role != RoleVoter {
			continue
		}
		voters++
		if m.ID != id && !m.unavailable() && !m.ShutDown {
			remaining++
		}
	}
	return remaining > voters/2
}

// FailoverProblems returns the problems of the type WarnFailover: instances that would not fail over as configured.
func (v *View) FailoverProblems(now time.Time) (all []Problem) {
	for _, r := range v.Replications() {
		i, _ := v.Instance(r.Instance)
		problem := Problem{Type: WarnFailover, Member: r.Owner, Project: i.Project, Entity: i.ID, Severity: api.WarningModerate}
		switch state, reason := v.FailoverState(r, now); {
		case state == api.FailoverPaused && i.Running:
			problem.Severity, problem.Message = api.WarningLow, i.Name+": "+FailoverPaused+" is set"
		case state == api.FailoverUnprotected && now.Sub(r.Since) > replicaSlack:
			problem.Message = i.Name + ": " + reason
		default:
			continue
		}
		all = append(all, problem)
	}
	for _, i := range instanceTable.list(v.txn, primary) {
		if !i.Running || i.Ephemeral { // an ephemeral instance is not meant to outlast its host
			continue
		}
		if why := v.WhyUnreplicated(i); why != "" {
			all = append(all, Problem{
				Type: WarnFailover, Member: i.MemberID, Project: i.Project, Entity: i.ID, Severity: api.WarningModerate,
				Message: i.Name + ": " + why,
			})
		}
	}
	return all
}
