package state

import (
	"time"

	"incusd/api"
)

// FailoverState returns the field Failover of an api.Replica, and the reason if that is api.FailoverUnprotected.
func (v *View) FailoverState(r *Replication, now time.Time) (state, reason string) {
	i, _ := v.Instance(r.Instance)
	p, unconfirmed := r.Protection, v.Unconfirmed(r) != ""
	switch {
	case !p.Auto:
		return api.FailoverManual, ""
	case p.Claimed:
		return api.FailoverClaimed, ""
	case v.FailoverIsPaused() && !unconfirmed:
		return api.FailoverPaused, ""
	case (!i.Running || v.OwnerIsEvacuated(r)) && !unconfirmed && len(v.Members()) >= minFailoverMembers:
		return api.FailoverInactive, ""
	}
	if err := v.CheckClaim(r, now); err != nil {
		return api.FailoverUnprotected, api.AsError(err).Message
	}
	switch holder, _ := v.Member(r.Holder); {
	case p.Problem != "":
		return api.FailoverUnprotected, p.Problem
	case holder.unavailable():
		return api.FailoverUnprotected, "the holder of the replica is offline"
	case !p.Armed:
		return api.FailoverArming, ""
	}
	return api.FailoverProtected, ""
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
	return all
}
