package state

import (
	"slices"

	"incusd/api"
	"incusd/internal/state/lease"
)

// Verbs of a LeaseChange besides those of package lease.
const (
	// LeaseDisarm forbids claims, after which the owner lifts its deadline.
	LeaseDisarm lease.Verb = "disarm"
	// LeaseDrained clears Protection.Draining, and LeaseConfirm Protection.Unconfirmed.
	LeaseDrained lease.Verb = "drained"
	LeaseConfirm lease.Verb = "confirm"
	// LeaseAwait is lease.Cancel that sets Protection.Awaiting. Only the holder may propose it.
	LeaseAwait lease.Verb = "await"
	// LeaseRelease sets Protection.Released on a disarmed lease, and keeps its sequence number. Only the owner may propose it.
	LeaseRelease lease.Verb = "release"
	// LeaseAdopt promotes the replica of a released instance. Only the holder may propose it.
	LeaseAdopt lease.Verb = "adopt"
)

const KindLeaseChange = "lease.change"

var failoverLeaseCommands = []command{
	declare(KindLeaseChange, applyLeaseChanges, requireAdmin),
	declare(KindFailoverSuspend, applyFailoverSuspend, requireAdmin).needs(FeatureSuspensions),
}

// LeaseChanges is the body of "lease.change". Changes that do not apply are ignored.
type LeaseChanges struct {
	// Member is the ID of the proposer.
	Member  string        `json:"member"`
	Changes []LeaseChange `json:"changes"`
}

// A LeaseChange applies only to the lease with its sequence number.
type LeaseChange struct {
	Instance string `json:"instance"`
	lease.Command
	// Problem is that of the owner, for LeaseDisarm.
	Problem string `json:"problem,omitempty"`
}

func (b *LeaseChanges) requires() Feature {
	isHandover := func(c LeaseChange) bool { return c.Verb == LeaseRelease || c.Verb == LeaseAdopt }
	return requiredIf(slices.ContainsFunc(b.Changes, isHandover), FeatureCleanShutdown)
}

func applyLeaseChanges(tx *transaction, b *LeaseChanges) (any, error) {
	if tx.cmd.Origin != "" && tx.cmd.Origin != b.Member {
		return nil, refuse(api.NotOwner)
	}
	for _, c := range b.Changes {
		if r, ok := replicationTable.get(tx.Txn, primary, c.Instance); ok && r.Protection.Seq == c.Seq {
			if err := tx.changeLease(r, b.Member, c); err != nil {
				return nil, err
			}
		}
	}
	return nil, nil
}

func (tx *transaction) changeLease(r *Replication, member string, c LeaseChange) error {
	view, next := tx.view(), *r
	row, accepted := r.Lease().Apply(c.Command)
	var event string
	switch c.Verb {
	case lease.Arm:
		accepted = accepted && member == r.Owner && view.FailoverObstacle(r) == ""
		event, next.Protection.Problem, next.Protection.Unconfirmed = "failover-armed", "", ""
		if tx.has(FeatureSuspensions) && r.IsTooOld(tx.now) { // the container may have run all that time; a round ends a false alarm
			next.Protection.Suspended = SuspendedByAge
		}
	case lease.Shorten:
		accepted = accepted && member == r.Owner
	case lease.Extend:
		accepted = accepted && member == r.Holder && c.Timeout == view.FailoverTimeout()
	case LeaseAwait:
		row, _ = r.Lease().Apply(lease.Command{Verb: lease.Cancel, Seq: c.Seq})
		accepted = member == r.Holder && r.Protection.Armed
		event = keyIf(r.Protection.Claimed, "failover-cancelled")
	case lease.Claim:
		accepted = accepted && member == r.Holder && view.checkTakeOver(r) == nil
		event = "failover-claimed"
	case lease.Cancel:
		event = keyIf(r.Protection.Claimed, "failover-cancelled")
	case lease.TakeOver:
		if accepted && member == r.Holder && view.checkTakeOver(r) == nil {
			return tx.promoteReplica(r, PromotedByFailover)
		}
		return nil
	case LeaseRelease:
		accepted = tx.has(FeatureCleanShutdown) && member == r.Owner && !r.Protection.Armed && view.FailoverObstacle(r) == ""
		event, next.Protection.Released, next.Protection.Problem = "failover-released", true, ""
	case LeaseAdopt:
		if r.Protection.Released && member == r.Holder && view.checkTakeOver(r) == nil {
			return tx.promoteReplica(r, PromotedByShutdown)
		}
		return nil
	case LeaseDisarm:
		row = r.Lease().Assign(r.Owner, r.Holder)
		accepted = true
		event = keyIf(r.Protection.Armed, "failover-disarmed")
		next.Protection.Problem = TruncateReason(c.Problem)
	case LeaseDrained:
		accepted, next.Protection.Draining = member == r.Owner, false
	case LeaseConfirm:
		accepted, next.Protection.Unconfirmed = member == r.Owner || member == r.Protection.Unconfirmed, ""
	}
	if !accepted {
		return nil
	}
	next.setLease(row)
	if c.Verb == LeaseAwait {
		next.Protection.Awaiting = true
	}
	if next.Protection.Released != r.Protection.Released { // floating addresses follow that
		tx.topics |= topicEntities
	}
	replicationTable.put(tx, &next)
	if event != "" {
		i, _ := view.Instance(r.Instance)
		tx.emitInstance(i, event, map[string]any{"owner": view.MemberName(r.Owner), "holder": view.MemberName(r.Holder)})
	}
	return nil
}
