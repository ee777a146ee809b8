package state

import (
	"fmt"
	"time"

	"incusd/api"
)

// FailoverObstacle returns why the lease of an instance must not be armed, or "".
func (v *View) FailoverObstacle(r *Replication) string {
	i, _ := v.Instance(r.Instance)
	switch p := r.Protection; {
	case !p.Auto:
		return "failover is manual"
	case v.Unconfirmed(r) != "":
		return fmt.Sprintf("member %q may have taken over before the cluster was recovered", v.Unconfirmed(r))
	case v.FailoverIsPaused():
		return FailoverPaused + " is set"
	case v.Ineligibility(r) != "":
		return v.Ineligibility(r)
	case !v.shouldRun(r, i):
		return "the instance is stopped"
	case r.Last == nil || r.Holder == "":
		return "there is no complete replica"
	case r.Verification.Damaged:
		return "the replica is damaged"
	case r.Last.Obstacle != "":
		return holderCannotStart + r.Last.Obstacle
	case p.Draining || r.Phase() == PhaseActivating:
		return "the instance is being promoted"
	}
	return ""
}

// Ineligibility returns the obstacle to automatic failover that lasts until the instance's devices or the members change, or "".
func (v *View) Ineligibility(r *Replication) string {
	if r.Protection.Auto && r.Protection.Escape == "" && len(v.Members()) < minFailoverMembers {
		return "the cluster needs three members, of which one may be a witness"
	}
	return r.Protection.Escape
}

// MayArm reports whether the owner of an instance should keep its lease armed. A holder that is not ready is a reason for the
// owner to disarm, so that a partition does not fence the only usable copy. The lease of a silent owner stays armed, and the
// takeover follows when the holder is ready again.
func (v *View) MayArm(r *Replication) bool {
	return !v.OwnerIsEvacuated(r) && v.FailoverObstacle(r) == "" && v.HolderObstacle(r) == "" && !v.awaitsReadiness(r)
}

// IsReleased reports whether the owner of an instance has left it to the holder; see Protection.Released.
func (v *View) IsReleased(instance string) bool {
	r, ok := v.Replication(instance)
	return ok && r.Phase() == PhaseReleased
}

// OwnerIsEvacuated reports whether an instance's member runs no instances. That is a reason for the owner to disarm, but no
// obstacle to a claim, because healing evacuates a member that has failed.
func (v *View) OwnerIsEvacuated(r *Replication) bool {
	owner, ok := v.Member(r.Owner)
	return ok && !owner.RunsInstances()
}

// CheckClaim reports why the holder must not begin to take over an instance whose owner has failed at a time. That time counts
// only before FeatureSuspensions. The holder's clock has dated the replica, so Apply does not compare it: a leader with a wrong
// clock must not prevent a takeover.
func (v *View) CheckClaim(r *Replication, failedAt time.Time) error {
	if err := v.checkTakeOver(r); err != nil {
		return err
	}
	if !v.Has(featureReadiness) { // Apply does not enforce this yet, so checkTakeOver has skipped it
		if obstacle := v.HolderObstacle(r); obstacle != "" {
			return api.Errorf(api.Conflict, "%s", obstacle)
		}
	}
	if !v.Has(FeatureSuspensions) && r.IsTooOld(failedAt) && r.Phase() != PhaseClaimed && r.Phase() != PhaseAwaiting {
		return api.Errorf(api.Conflict, "%s", SuspendedByAge.describe(r))
	}
	return nil
}

// IsTooOld reports whether the replica of an instance with automatic failover exceeds replication.max_age at a time.
func (r *Replication) IsTooOld(now time.Time) bool {
	age, _ := r.Age(now)
	return r.Protection.Auto && age > r.Protection.MaxAge
}

func (v *View) checkTakeOver(r *Replication) error {
	obstacle := v.FailoverObstacle(r)
	if obstacle == "" && v.Has(featureReadiness) {
		obstacle = v.HolderObstacle(r)
	}
	if obstacle == "" && r.Protection.Suspended != "" {
		obstacle = r.Protection.Suspended.describe(r)
	}
	if obstacle != "" {
		return api.Errorf(api.Conflict, "%s", obstacle)
	}
	return v.CheckPromotable(r)
}
